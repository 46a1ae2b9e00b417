"""The verdict on a canary, with simulated traffic: 50 runs a second, of which a tenth takes the new version."""

import json
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import count, islice
from math import exp, log
from random import Random

import msgspec
import pytest
from msgspec import structs

from flowctl.model.calls.call_events import Attempt
from flowctl.model.cluster.evidence import Evidence, SequentialTests, evidence_of
from flowctl.planning.comparisons import DURATIONS, OUTCOMES, observe, observe_new_socket
from flowctl.planning.verdict import Action, RunningCall, decide
from tests.support.releases import START, Code, Version, attempt, release, traffic

SOUND = Code(failures=0)


def actions(old: Version, new: Version, limit: float, seeds: int = 2) -> Counter[Action]:
    return Counter(release(traffic(seed, old, new), limit)[0].action for seed in range(seeds))


def observed(runs: int, old: Version = SOUND, new: Version = SOUND) -> Evidence:
    evidence = Evidence()
    for _, is_new, attempts in islice(traffic(1, old, new), runs):
        for one in attempts:
            observe(evidence, one, is_new=is_new)
    return evidence


@pytest.mark.slow
def test_equal_code_is_promoted_within_ten_minutes() -> None:
    assert actions(Code(), Code(), 600, seeds=15) == {Action.PROMOTE: 15}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "limit", "words"),
    [
        (Code(), Code(failures=1), 10, "price.total failed in"),
        (Code(), Code(failures=0.05), 300, "price.total failed in"),
        (SOUND, Code(failures=0.05), 300, "the old version in 0 of"),
        (Code(), Code(median=0.15), 120, "is slower: its median is"),
        (Code(median=0.002, sigma=0.1), Code(median=0.006, sigma=0.1), 120, "is slower"),
    ],
)
def test_worse_code_is_withdrawn_in_time(old: Code, new: Code, limit: int, words: str) -> None:
    for seed in range(5):
        decision, _ = release(traffic(seed, old, new), limit)
        assert decision.action is Action.WITHDRAW
        assert words in decision.reason


def test_a_repair_of_a_version_that_always_fails_is_promoted() -> None:
    assert actions(Code(failures=1), SOUND, 40) == {Action.PROMOTE: 2}


def documents(large: float, *, is_repaired: bool, slowdown: float = 1) -> Version:
    """Return code that needs 20 times as long for a share of the documents, or fails on these at once."""

    def version(random: Random, run: str, at: float) -> list[Attempt]:
        is_large = random.random() < large
        if is_large and not is_repaired:
            return [structs.replace(attempt(run, at, "failed"), duration=0.001)]
        seconds = slowdown * (0.4 if is_large else 0.02)
        return [structs.replace(attempt(run, at, "finished"), duration=seconds)]

    return version


@pytest.mark.slow
@pytest.mark.parametrize("large", [0.05, 0.2, 0.7])
def test_a_repair_is_promoted_although_the_repaired_calls_are_slow(large: float) -> None:
    old, new = (documents(large, is_repaired=value) for value in (False, True))
    assert actions(old, new, 600) == {Action.PROMOTE: 2}


@pytest.mark.slow
def test_a_repair_that_slows_all_calls_down_is_withdrawn() -> None:
    old, new = documents(0.2, is_repaired=False), documents(0.2, is_repaired=True, slowdown=4)
    decision, _ = release(traffic(1, old, new), 300)
    assert decision.action is Action.WITHDRAW
    assert "is slower" in decision.reason


@pytest.mark.parametrize(("hanging", "action"), [(1, Action.WAIT), (150, Action.WITHDRAW)])
def test_long_calls_withdraw_a_repair_only_if_its_fewer_failures_do_not_explain_them(
    hanging: int, action: Action
) -> None:
    evidence = observed(500, Code(failures=0.2))
    running = [RunningCall("price.total", True, 90)] * hanging
    assert decide(evidence, ["price"], running, START + 100).action is action


@pytest.mark.parametrize(("failures", "action"), [(0.01, Action.WITHDRAW), (0.2, Action.WAIT)])
def test_rare_failures_of_the_old_version_do_not_explain_a_call_that_never_ends(
    failures: float, action: Action
) -> None:
    evidence = observed(500, Code(failures=failures))
    assert evidence.sockets["price.total"].old.failed

    for seconds, expected in ((90, Action.WAIT), (700, action)):
        running = [RunningCall("price.total", True, seconds)]
        assert decide(evidence, ["price"], running, START + 1000).action is expected


@pytest.mark.slow
def test_three_times_some_microseconds_is_noise() -> None:
    assert actions(Code(0, 20e-6), Code(0, 60e-6), 120) == {Action.PROMOTE: 2}


def test_little_traffic_is_never_enough() -> None:
    decision, _ = release(traffic(1, SOUND, SOUND, rate=1), 900)
    assert decision == (Action.WAIT, "too few runs of price to compare the versions")


@pytest.mark.slow
def test_much_traffic_is_watched_for_half_a_minute() -> None:
    decision, seconds = release(traffic(1, SOUND, SOUND, rate=400))
    assert (decision.action, seconds) == (Action.PROMOTE, 32)


def flaky(first: float, second: float) -> Version:
    def version(random: Random, run: str, at: float) -> list[Attempt]:
        if random.random() >= first:
            return [attempt(run, at, "finished")]
        last = "failed" if random.random() < second else "finished"
        return [attempt(run, at, "retrying"), attempt(run, at, last, nth=2)]

    return version


def test_retries_hide_no_failures() -> None:
    assert actions(flaky(0, 0), flaky(0.05, 0), 300) == {Action.WITHDRAW: 2}
    decision, _ = release(traffic(1, flaky(0.1, 0), flaky(0.1, 1)))
    assert decision.reason == "price.total fails more often than the old version after all retries"


def test_a_poll_is_no_failure_but_a_caught_failure_is() -> None:
    evidence = Evidence()
    observe(evidence, structs.replace(attempt("a", 0, "retrying"), is_poll=True), is_new=True)
    assert evidence.sockets["price.total"].new.failed == 0
    observe(evidence, structs.replace(attempt("b", 0, "failed"), is_caught=True), is_new=True)
    assert evidence.sockets["price.total"].new.failed == 1


def test_an_expected_failure_counts_only_beside_an_old_version() -> None:
    evidence = Evidence()
    for socket, add in (("price.total", partial(observe, is_new=True)), ("price.tax", observe_new_socket)):  # fmt: skip
        add(evidence, structs.replace(attempt(socket, 0, "failed", 1, socket), is_expected=True))
    assert [socket.new.failed_runs for socket in evidence.sockets.values()] == [1, 0]


def test_a_run_with_many_calls_counts_once() -> None:
    evidence = Evidence()
    for number in range(100):
        observe(evidence, attempt("bad input", 0, "failed"), is_new=True)
        observe(evidence, attempt(str(number), 0, "finished"), is_new=False)
    assert decide(evidence, ["price"], (), START).action is Action.WAIT
    assert evidence.sockets["price.total"].new.failed == 100


def test_three_calls_that_fail_slowly_are_enough() -> None:
    evidence = Evidence()
    for number in range(1, 301):
        is_new = number % 100 == 0
        observe(
            evidence, attempt(str(number), 0, "failed" if is_new else "finished"), is_new=is_new
        )
        assert (decide(evidence, ["price"], (), START).action is Action.WITHDRAW) == (number == 300)


def burst(seed: int, old: float, new: float, *, is_new_first: bool) -> Evidence:
    """Return the evidence of 100 runs with these parts of failures, of which one side ends before the other."""
    random, evidence = Random(seed), Evidence()
    sides = sorted((random.random() < 0.3 for _ in range(100)), reverse=is_new_first)
    for number, is_new in enumerate(sides):
        status = "failed" if random.random() < (new if is_new else old) else "finished"
        observe(evidence, attempt(str(number), 0, status), is_new=is_new)
    return evidence


@pytest.mark.slow
@pytest.mark.parametrize("is_new_first", [False, True])
def test_one_burst_is_judged_when_all_its_calls_have_ended(is_new_first: bool) -> None:
    def action(evidence: Evidence, seconds: float, *running: RunningCall) -> Action:
        return decide(evidence, ["price"], running, START + seconds).action

    for failures in (1, 0.6):
        evidence = burst(1, 0, failures, is_new_first=is_new_first)
        assert action(evidence, 1) is Action.WAIT
        assert action(evidence, 6, RunningCall("price.total", False, 6)) is Action.WAIT
        assert action(evidence, 6) is Action.WITHDRAW
    for failures in (0.05, 0.5, 1):
        equal = (burst(seed, failures, failures, is_new_first=is_new_first) for seed in range(50))
        assert {action(evidence, 6) for evidence in equal} == {Action.WAIT}


def in_bursts(
    seed: int, new: Version = SOUND, outage: Version = SOUND, share: float = 0.3
) -> Iterator[tuple[float, bool, list[Attempt]]]:
    """Yield 100 runs every second, those of the new version first; every fourth burst has the outage."""
    random = Random(seed)
    for second in count():
        sides = sorted((random.random() < share for _ in range(100)), reverse=True)
        for number, is_new in enumerate(sides):
            version = outage if second % 4 == 3 else new if is_new else SOUND
            yield second, is_new, version(random, f"{second}-{number}", second)


@pytest.mark.slow
def test_bursts_are_judged_about_as_fast_as_single_sends() -> None:
    assert release(in_bursts(1), 40)[0].action is Action.PROMOTE
    assert release(in_bursts(1, Code(0.3)), 40)[0].action is Action.WITHDRAW
    assert release(in_bursts(1, Code(0, 0.3)), 60)[0].action is Action.WITHDRAW


def test_bursts_that_fail_on_both_sides_withdraw_nothing() -> None:
    assert release(in_bursts(1, outage=Code(1)), 24)[0].action is Action.WAIT


def streaks(*parts: tuple[bool, str, float]) -> dict[str, SequentialTests]:
    """Return the comparisons of 100 calls for each side, status and duration, after a first burst."""
    evidence = Evidence()
    observe(evidence, attempt("warms up", 0, "finished"), is_new=True)
    first = (False, "finished", 1.0), (True, "finished", 1.0)
    for part, (is_new, status, seconds) in enumerate([*first, *parts]):
        if part == len(first):
            for test in evidence.sockets["price.total"].comparisons.values():
                test.worse, test.good = [0.0] * 4, [0.0] * 4
        for number in range(100):
            observe(evidence, attempt(f"{part}-{number}", 20, status, seconds), is_new=is_new)
    return evidence.sockets["price.total"].comparisons


def test_an_outage_during_one_streak_counts_once() -> None:
    old, new = (False, "finished", 1.0), (True, "finished", 1.0)

    of_new = streaks(old, (True, "failed", 1.0), old, new)[OUTCOMES]
    assert 1.5 < exp(max(of_new.worse)) < 2

    of_old = streaks((False, "failed", 1.0), new)[OUTCOMES]
    assert 1.5 < exp(max(of_old.good)) < 2

    slow = streaks((False, "finished", 5.0), (True, "finished", 3.0))[DURATIONS]
    assert 1.5 < exp(max(slow.good)) < 2


def test_evidence_of_the_previous_release_continues() -> None:
    waiting = {"worse": [0] * 4, "good": [1] * 4, "old": [], "new": [1] * 50, "usual": 0}
    socket = {"old": {}, "new": {}, "comparisons": {OUTCOMES: waiting}}
    evidence = evidence_of(json.dumps({"sockets": {"price.total": socket}}))

    for number in range(60):
        observe(evidence, attempt(str(number), 0, "finished"), is_new=False)

    test = evidence.sockets["price.total"].comparisons[OUTCOMES]
    assert test.good[-1] == pytest.approx(1 + 50 * log(1.017))


def with_outage(code: Code, until: float) -> Version:
    return lambda random, run, at: (Code(1) if 5 < at < until else code)(random, run, at)


@pytest.mark.slow
def test_an_outage_of_both_sides_decides_nothing() -> None:
    down = with_outage(Code(), 1e9)
    assert release(traffic(1, down, down), 120)[0] == (
        Action.WAIT,
        "most calls of the new version of price fail",
    )
    good, bad = with_outage(Code(), 40), with_outage(Code(0.05), 40)
    assert actions(good, good, 600) == {Action.PROMOTE: 2}
    assert actions(good, bad, 600) == {Action.WITHDRAW: 2}


def test_slow_first_calls_of_new_executors_are_not_compared() -> None:
    def cold(random: Random, run: str, at: float) -> list[Attempt]:
        return (Code(0, 5.0, 0.1) if at < 9 else SOUND)(random, run, at)

    assert actions(SOUND, cold, 200) == {Action.PROMOTE: 2}


def test_a_slow_minority_of_calls_is_noticed() -> None:
    def uneven(random: Random, run: str, at: float) -> list[Attempt]:
        return (Code(0, 1.0) if random.random() < 0.2 else SOUND)(random, run, at)

    assert "its 95th percentile is" in release(traffic(1, SOUND, uneven))[0].reason


def with_second(socket: str, part: float, code: Code) -> Version:
    def version(random: Random, run: str, at: float) -> list[Attempt]:
        if random.random() >= part:
            return SOUND(random, run, at)
        return [msgspec.structs.replace(one, socket=socket) for one in code(random, run, at)]

    return version


@pytest.mark.slow
def test_sockets_are_compared_separately() -> None:
    slow, quick = (with_second("price.report", 0.2, Code(0, median)) for median in (3.0, 0.005))
    assert actions(slow, slow, 200) == {Action.PROMOTE: 2}
    slower = with_second("price.report", 0.2, Code(0, 0.015))
    assert release(traffic(1, quick, slower))[0].reason.startswith("price.report is slower")


@pytest.mark.slow
def test_a_busy_socket_does_not_hide_a_rare_one_that_fails() -> None:
    old, new = (with_second("price.refund", 0.01, code) for code in (SOUND, Code(1)))
    assert actions(old, new, 900) == {Action.WITHDRAW: 2}


@pytest.mark.slow
def test_many_sockets_share_their_evidence() -> None:
    def spread(random: Random, run: str, at: float) -> list[Attempt]:
        return with_second(f"price.s{random.randrange(20)}", 1, Code())(random, run, at)

    assert actions(spread, spread, 600, seeds=3) == {Action.PROMOTE: 3}


@pytest.mark.slow
def test_each_processor_needs_its_own_evidence() -> None:
    decision, _ = release(traffic(1, SOUND, SOUND), 120, ("price", "mail"))
    assert decision == (Action.WAIT, "no call has ended on the new version of mail")


def test_a_call_that_does_not_end_delays_the_promotion_and_then_withdraws() -> None:
    evidence = observed(5000)

    def action(*running: tuple[bool, float]) -> Action:
        calls = [RunningCall("price.total", *call) for call in running]
        return decide(evidence, ["price"], calls, START + 100).action

    assert action() is action((True, 2)) is action((False, 500)) is Action.PROMOTE
    assert action((True, 20)) is Action.WAIT
    assert action((True, 61), (False, 1)) is Action.WITHDRAW
    assert action((True, 61), (False, 55)) is Action.WAIT


def test_stored_evidence_continues_as_if_it_had_stayed_in_memory() -> None:
    evidence = Evidence()
    for number, (_, is_new, (one,)) in enumerate(islice(traffic(1, Code(), Code()), 1500)):
        observe(evidence, one, is_new=is_new)
        if number % 97 == 0:
            evidence = evidence_of(evidence.text())
    assert evidence == observed(1500, Code(), Code())


@pytest.mark.parametrize(
    ("statuses", "action", "words"),
    [
        ([], Action.PROMOTE, "as reliable"),
        (["retrying", "finished"] * 50, Action.PROMOTE, "as reliable"),
        (["finished"] * 99 + ["failed"], Action.PROMOTE, "as reliable"),
        (["finished"] * 90 + ["failed"] * 10, Action.WAIT, "is new, and failed in 10 of 100 runs"),
        (["failed"] * 5, Action.WAIT, "failed in 5 of 5"),
        (["failed"] * 20, Action.WITHDRAW, "failed in 20 of 20"),
    ],
)
@pytest.mark.slow
def test_a_new_socket_is_judged_by_its_outcomes(
    good_canary: str, statuses: list[str], action: Action, words: str
) -> None:
    evidence = evidence_of(good_canary)
    for number, status in enumerate(statuses):
        observe_new_socket(evidence, attempt(f"r{number}", 100, status, 20, "price.tax"))
    # It takes as long as its other calls, of which the old version has none.
    running = [RunningCall("price.tax", True, 20)] if "finished" in statuses else []
    decision = decide(evidence, ["price"], running, START + 200, ["price.tax"])
    assert decision.action is action
    assert words in decision.reason


@pytest.fixture(scope="module")
def good_canary() -> str:
    return observed(6000).text()
