"""Decides from the evidence of both versions whether a canary is promoted or withdrawn.

`comparisons.py` collects the evidence, and explains measures, hypotheses and odds. The canary is
withdrawn if the odds of "worse" reach `WITHDRAWAL_ODDS` in any measure, and promoted if those of
"good enough" reach `PROMOTION_ODDS` in all that `progress` reads. A promotion also needs whole runs
that succeed at all sockets of a processor.

In a burst, one side can end all its calls before the other, which leaves few comparisons; so the
total failures are compared as well, whenever all calls have ended.

A socket that only the canary has is called new. It has no calls to be compared with, so its
outcomes are judged by fixed shares.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from math import exp, log, log1p
from typing import NamedTuple

from flowctl.base.text.formatting import duration, plural
from flowctl.model.cluster.evidence import (
    Evidence,
    SequentialTests,
    SideTotals,
    SocketEvidence,
    sum_of,
)
from flowctl.planning.comparisons import (
    DURATIONS,
    FIRST_ATTEMPTS,
    MEASURES,
    OUTCOMES,
    RUN_ATTEMPTS,
    RUN_DURATIONS,
    RUN_OUTCOMES,
    SLOW_CALLS,
    TIMES_AS_OFTEN,
    USUAL_CALLS,
    staked,
)

WITHDRAWAL_ODDS = 2000.0
"""Multiplied by the number of sockets, since each is a chance of a false alarm."""
PROMOTION_ODDS = 100.0
SHORTEST = 30.0
"""Seconds for which the new version runs before it can be promoted."""
QUIET = 5.0
"""Seconds after the last call of a socket from which the totals of both sides are complete."""
OVERDUE, HUNG = (5.0, 3), (60.0, 10)
"""A running call of the new version delays a promotion, or withdraws it, after these seconds and
this multiple of the longest call of the old version.
"""
LONGEST_REPAIR = 600.0
"""Seconds for which rare failures of the old version may explain a long call of the new one."""

TOLERATED_FAILURES, FATAL_FAILURES = 0.02, 0.5
"""The shares of the runs of a new socket that may fail after all retries: with more than the first
it is not promoted, and with certainly more than the second it is withdrawn.
"""

_FIRST_RUNS = 300
"""The runs of the new version that must end before a promotion, except `TOLERATED_FAILURES`."""
_RunCount = tuple[int, int]
"""Runs, and those of them that have failed."""


class RunningCall(NamedTuple):
    """A call of a rollout that has not ended."""

    socket: str
    is_new: bool
    seconds: float


class Action(Enum):
    """What to do with a canary."""

    WAIT = auto()
    PROMOTE = auto()
    WITHDRAW = auto()


class Decision(NamedTuple):
    """An action with its reason; for `WAIT`, what is missing."""

    action: Action
    reason: str


def _log_odds(*parts: Sequence[float]) -> float:
    """Return the logarithm of the odds from the evidence of one or more sockets."""
    logs: list[float] = [sum(values) for values in zip(*parts, strict=True)] or [0.0]
    top = max(logs)
    return top + log(sum(exp(value - top) for value in logs) / len(logs))


def decide(
    evidence: Evidence,
    processors: Sequence[str],
    running: Sequence[RunningCall],
    now: float,
    new_sockets: Sequence[str] = (),
) -> Decision:
    """Return what follows for a rollout of these processors; `now` is in seconds since 1970.

    Any socket that is worse withdraws the version, and each of these processors must be good enough
    for a promotion.
    """
    if fault := next(_faults(evidence, running, now), ""):
        return Decision(Action.WITHDRAW, fault)
    if decision := _judge_new_sockets(evidence, new_sockets):
        return decision
    # Only the new version shows how long the calls take that it adds or repairs.
    repaired = (name for name, socket in evidence.sockets.items() if _fails_less(socket))
    for call in _overdue(evidence, running, *OVERDUE, {*new_sockets, *repaired}):
        return Decision(Action.WAIT, f"a call of {call.socket} runs unusually long")
    for name in processors:
        if doubt := _doubt(evidence, name, new_sockets, now):
            return Decision(Action.WAIT, doubt)
    compared = {name: one for name, one in evidence.sockets.items() if name not in new_sockets}
    if doubt := _suspicion(compared):  # also in processors whose calls a promotion does not need
        return Decision(Action.WAIT, doubt)

    calls = sum(socket.new.calls for socket in evidence.sockets.values())
    reason = f"as reliable and about as fast as the old version in {plural(calls, 'call')}"
    return Decision(Action.PROMOTE, reason)


def _judge_new_sockets(evidence: Evidence, names: Sequence[str]) -> Decision | None:
    """Return a decision if new sockets fail too often for a promotion."""
    decision = None
    for name in filter(evidence.sockets.__contains__, names):
        side = evidence.sockets[name].new
        for runs, failed in _run_counts(side):
            reason = f"{name} is new, and failed in {failed:,} of {plural(runs, 'run')}"
            if _log_odds_of_fatal(runs, failed) >= log(WITHDRAWAL_ODDS * len(evidence.sockets)):
                return Decision(Action.WITHDRAW, reason)
            if failed > TOLERATED_FAILURES * runs:
                decision = Decision(Action.WAIT, reason)
    return decision


def _run_counts(side: SideTotals) -> tuple[_RunCount, _RunCount]:
    """Return the counts by the first call of each run, and by all its calls."""
    return (side.runs, side.failed_runs), (side.whole_runs, side.failed_whole_runs)


def _log_odds_of_fatal(runs: int, failed: int) -> float:
    """Return the logarithm of the odds that more runs fail than `FATAL_FAILURES`."""
    passed = runs - failed
    failure, success = (staked(score) for score in (1 / FATAL_FAILURES - 1, -1))
    return _log_odds(
        [failed * log1p(gain) for gain in failure],
        [passed * log1p(loss) for loss in success],
    )


def _faults(evidence: Evidence, running: Sequence[RunningCall], now: float) -> Iterator[str]:
    limit = log(WITHDRAWAL_ODDS * max(1, len(evidence.sockets)))
    for name, socket in evidence.sockets.items():
        for measure in MEASURES:
            if (test := socket.comparisons.get(measure)) and _log_odds(test.worse) >= limit:
                yield f"{name} {_difference(measure, socket.old, socket.new)}"

        is_busy = now - socket.last_end / 1e6 < QUIET or any(
            call.socket == name for call in running
        )
        totals = map(
            _total_log_odds, _run_counts(socket.old), _run_counts(socket.new), strict=False
        )
        for measure, odds in zip((FIRST_ATTEMPTS, RUN_ATTEMPTS), totals, strict=True):
            if not is_busy and odds >= limit and _are_totals_complete(evidence, measure):
                yield f"{name} {_difference(measure, socket.old, socket.new)}"

    yield from _hangs(evidence, running)


def _hangs(evidence: Evidence, running: Sequence[RunningCall]) -> Iterator[str]:
    hanging = list(_overdue(evidence, running, *HUNG))
    counts = Counter(call.socket for call in hanging)
    for call in hanging:
        of_call = evidence.sockets.get(call.socket)
        if of_call is None or _may_be_repaired(of_call, counts[call.socket], call.seconds):
            continue

        # In an outage, calls of the old version are blocked as well.
        peers = (other for other in running if other.socket == call.socket and not other.is_new)
        is_known = of_call.old.calls - of_call.old.failed >= USUAL_CALLS
        if is_known and all(other.seconds * HUNG[1] < call.seconds for other in peers):
            yield (
                f"{call.socket} hangs: a call has run for {duration(int(call.seconds))}, "
                f"the longest of the old version took {duration(of_call.old.percentile(100))}"
            )


def _fails_less(socket: SocketEvidence) -> bool:
    """Return whether a smaller share of the calls fails on the new version than on the old."""
    old, new = socket.old, socket.new
    return new.failed * old.calls < old.failed * max(1, new.calls)


def _may_be_repaired(socket: SocketEvidence, hanging: int, seconds: float) -> bool:
    """Return whether so many long calls may be those that the old version would have failed."""
    # Most versions fail now and then, and a deadlock of its only executor would never end a canary.
    if socket.old.failed <= TOLERATED_FAILURES * socket.old.calls and seconds > LONGEST_REPAIR:
        return False

    old = socket.old.calls, socket.old.failed
    new = socket.new.calls + hanging, socket.new.failed + hanging
    return _fails_less(socket) and _total_log_odds(old, new) < log(PROMOTION_ODDS)


def _are_totals_complete(evidence: Evidence, measure: str) -> bool:
    """Return false if the totals lack runs that succeed, but count those that have failed."""
    return measure == FIRST_ATTEMPTS or all(run.has_failure for run in evidence.open_runs.values())


def _total_log_odds(old: _RunCount, new: _RunCount) -> float:
    """Return the logarithm of the odds that the new version fails more often, from all runs so far.

    With equal versions, a failure falls on the new side as often as a run does, also in an outage.
    """
    (old_runs, old_failed), (new_runs, new_failed) = old, new
    share = new_runs / max(1, old_runs + new_runs)
    failed = old_failed + new_failed
    return _log_odds(
        [new_failed * log(times) - failed * log1p(share * (times - 1)) for times in TIMES_AS_OFTEN]
    )


def _overdue(
    evidence: Evidence,
    running: Iterable[RunningCall],
    seconds: float,
    factor: int,
    with_new_calls: Container[str] = (),
) -> Iterator[RunningCall]:
    """Yield the calls of the new version that run much longer than any of the old one.

    At the sockets `with_new_calls`, the ended calls of the new version count as usual too.
    """
    for call in running:
        if call.is_new and call.seconds > seconds:
            usual = []
            if socket := evidence.sockets.get(call.socket):
                usual = [socket.old, socket.new] if call.socket in with_new_calls else [socket.old]
            if call.seconds > factor * (sum_of(usual).percentile(100) or 0.0):
                yield call


def _difference(measure: str, old: SideTotals, new: SideTotals) -> str:
    if measure in (DURATIONS, SLOW_CALLS, RUN_DURATIONS):
        # Failures count as slow calls, and may be all that differs.
        texts = [_slowness(measure, old, new)]
        if new.failed * old.calls > old.failed * new.calls or not texts[0]:
            texts.append(_difference(FIRST_ATTEMPTS, old, new))
        return "; it ".join(filter(None, texts))
    if measure == FIRST_ATTEMPTS:
        return (
            f"failed in {new.failed:,} of {plural(new.calls, 'call')}, "
            f"the old version in {old.failed:,} of {old.calls:,}"
        )
    if measure == RUN_ATTEMPTS or (measure == RUN_OUTCOMES and not old.failed_whole_runs):
        return (
            f"failed in {new.failed_whole_runs:,} of {plural(new.whole_runs, 'run')}, "
            f"the old version in {old.failed_whole_runs:,} of {old.whole_runs:,}"
        )
    return "fails more often than the old version after all retries"


def _slowness(measure: str, old: SideTotals, new: SideTotals) -> str:
    """Return how much slower the successful calls of the new version are; empty if they are not."""
    if measure == RUN_DURATIONS:
        name = "mean"
        before, after = old.mean, new.mean
    else:
        rank, name = (50, "median") if measure == DURATIONS else (95, "95th percentile")
        before, after = old.percentile(rank), new.percentile(rank)

    if before is None or after is None or (after <= before and new.failed):
        return ""
    return f"is slower: its {name} is {duration(after)}, that of the old version {duration(before)}"


def _doubt(evidence: Evidence, processor: str, new_sockets: Sequence[str], now: float) -> str:
    """Return why a processor cannot be promoted yet; empty if it can."""
    all_sockets = evidence.of_processor(processor)
    sockets = {name: socket for name, socket in all_sockets.items() if name not in new_sockets}
    first = min(
        (socket.first_start for socket in sockets.values() if socket.first_start), default=0
    )

    if not first:
        return f"no call has ended on the new version of {processor}"
    if progress(evidence, processor) < 1:
        if all(
            2 * socket.new.failed > socket.new.calls
            for socket in sockets.values()
            if socket.new.calls
        ):
            return f"most calls of the new version of {processor} fail"
        return _open_runs(evidence) or f"too few runs of {processor} to compare the versions"

    if doubt := _suspicion(sockets):
        return doubt
    if now - first / 1e6 < SHORTEST:
        return f"the new version of {processor} has run for less than {duration(SHORTEST)}"
    return _open_runs(evidence)


def _suspicion(sockets: Mapping[str, SocketEvidence]) -> str:
    """Return a reason to wait if one of these sockets looks worse."""
    for name, socket in sockets.items():
        if _is_suspicious(socket) and _progress([socket], *_run_tests(socket)) < 1:
            return f"{name} may be worse, but has too few runs to be certain"
    return ""


def _open_runs(evidence: Evidence) -> str:
    """Return a reason to wait if the first runs of the new version may still fail."""
    first = [run for run in evidence.open_runs.values() if run.is_new and run.number < _FIRST_RUNS]
    # A run with a failure has been compared, and its retries may take hours.
    count = sum(not (run.has_ended or run.has_failure) for run in first)
    if count > TOLERATED_FAILURES * min(_FIRST_RUNS, evidence.new_runs):
        return f"waiting for the end of {plural(count, 'run')} of the new version"
    return ""


def _run_tests(socket: SocketEvidence) -> list[SequentialTests]:
    names = (RUN_ATTEMPTS, RUN_OUTCOMES)
    return [socket.comparisons[name] for name in names if name in socket.comparisons]


def _is_suspicious(socket: SocketEvidence) -> bool:
    """Return whether a socket looks worse, even if its few calls do not prove it."""
    old, new = (side.failed / max(1, side.calls) for side in (socket.old, socket.new))
    tests = socket.comparisons.values()
    return new > old + 0.2 or any(_log_odds(test.worse) > log(20) for test in tests)


def progress(evidence: Evidence, processor: str) -> float:
    """Return how much of the evidence for a promotion a processor has, from 0 to 1.

    Failed attempts of whole runs do not count: in long runs, both versions may always have one.
    """
    sockets = [socket for socket in evidence.of_processor(processor).values() if socket.old.calls]
    if whole_runs := evidence.processors.get(processor):
        return _progress(sockets, whole_runs)
    return 0.0 if evidence.new_runs else _progress(sockets)  # the evidence of 0.7.0 has no runs


def _progress(sockets: Sequence[SocketEvidence], *further: SequentialTests) -> float:
    """Return the same for the measures that some sockets have together, and further tests."""
    # A version that repairs a broken one has no durations to be compared with.
    is_repair = 2 * sum(socket.old.failed for socket in sockets) > sum(
        socket.old.calls for socket in sockets
    )
    names = [FIRST_ATTEMPTS, OUTCOMES, *(() if is_repair else (DURATIONS, SLOW_CALLS))]
    odds = [
        _log_odds(
            *(socket.comparisons[name].good for socket in sockets if name in socket.comparisons)
        )
        for name in names
    ]
    least = min(*odds, *(_log_odds(test.good) for test in further))
    return min(1.0, max(0.0, least / log(PROMOTION_ODDS)))
