"""Decides from the calls of both versions whether a canary is promoted or withdrawn.

Each value of one version is compared with the values of the other that ended just before it at the
same socket, so an outage or a change of the load affects both alike. A comparison gives a score of
-1 or more, and the odds of a claim are multiplied by `1 + stake * score`. If the claim is false,
the mean score is not positive, and the odds ever reach `n` with a probability of at most `1/n`
(Ville's inequality), however often they are looked at. In a burst, one side can end all its calls
before the other, which leaves few comparisons; so the total failures are compared as well, whenever
all calls have ended.

The run decides the side, and calls of a run tend to fail together, so a run counts once in each
measure of a socket. The measures of its *first call* there show a broken version early. Those of
the *whole run* follow when it has ended, and show a fault in the last round of a loop or in one
item of a map. A promotion also needs whole runs that succeed at all sockets of a processor.

The *canary* is the new version, and a *side* is one of the two versions. Each of the
`_MEASURES` tests two *claims*: that the new version is worse, and that it is good enough. A *stake*
is the part of the odds that one comparison risks. The canary is withdrawn if the odds of "worse"
reach `WITHDRAWAL_ODDS` in any measure, and promoted if those of "good enough" reach
`PROMOTION_ODDS` in all that `progress` reads.

A *new socket* is one that only the canary has. It has no calls to be compared with, so its outcomes
are judged by fixed shares.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from enum import Enum, auto
from hashlib import blake2b
from math import exp, log, log1p
from typing import NamedTuple
from zlib import crc32

from msgspec import structs

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.failing_tasks import has_failed, is_judged
from flowctl.model.cluster.charts import bucket_of
from flowctl.model.cluster.evidence import (
    Evidence,
    OpenRun,
    RunCalls,
    SequentialTests,
    SideTotals,
    SocketEvidence,
)
from flowctl.model.states import CallStatus
from flowctl.text.formatting import duration, first_of, plural

WITHDRAWAL_ODDS = 2000.0
"""Multiplied by the number of sockets, since each is a chance of a false alarm."""
PROMOTION_ODDS = 100.0
SHORTEST = 30.0
"""Seconds for which the new version runs before it can be promoted."""
WARM_UP = 10.0
"""Seconds after the first call of the new version in which durations are not compared."""
QUIET = 5.0
"""Seconds after the last call of a socket from which the totals of both sides are complete."""
OVERDUE, HUNG = (5.0, 3), (60.0, 10)
"""A running call of the new version delays a promotion, or withdraws it, after these seconds and
this multiple of the longest call of the old version.
"""

TOLERATED_FAILURES, FATAL_FAILURES = 0.02, 0.5
"""The shares of the runs of a new socket that may fail after all retries: with more than the first
it is not promoted, and with certainly more than the second it is withdrawn.
"""

_STAKES = (0.05, 0.2, 0.5, 0.85)
"""The odds are the mean of those with each stake: small ones suit noisy values, large ones clear
differences.
"""
_TIMES_AS_OFTEN = (2, 5, 20, 200)
"""The stakes on more failures are the best ones for a version that fails so many times as often."""
_PAIRS = 50
"""The number of values that wait for a comparison."""
_RUNS = 200
"""The number of runs that a socket remembers."""
_MOST_OPEN = 1000
"""The number of open runs that are followed."""
_PATIENCE = 20.0
"""Seconds for which an open run delays the comparison of later ones.

Failures end runs early, so in the order of their ends they would meet the successes of other runs.
"""
_FIRST_RUNS = 300
"""The runs of the new version that must end before a promotion, except `TOLERATED_FAILURES`."""
_USUAL_CALLS = 50
"""Successful calls of the old version that show its usual durations."""


_RunCount = tuple[int, int]
"""Runs, and those of them that have failed."""
_Gains = tuple[list[float], list[float]]
"""Each stake times the score, for the claims that the new version is worse, and that it is good
enough.
"""


def _staked(score: float) -> list[float]:
    return [stake * score for stake in _STAKES]


def _mean(*parts: list[float]) -> float:
    return sum(map(sum, parts)) / sum(map(len, parts))


def _failure_gains(test: SequentialTests) -> _Gains:
    """Score values that are 1 for a success.

    No additional failures are tolerated, and 2 % more are refused.
    """
    old = _mean(test.old)
    new = _mean(test.new)
    both = _mean(test.old, test.new)
    # If the versions are equal, a failure falls on each of these calls with the same probability.
    excess = (1 - new) / (1 - both) - 1 if both < 1 else 0.0
    peers = len(test.old) / len(test.new)
    worse = [excess * (times - 1) / (times + peers) for times in _TIMES_AS_OFTEN]
    # Beside a version that fails often itself, a small difference would take hours to exclude.
    refused = min(max(0.02, 0.8 * test.usual), 0.05)
    test.usual += 0.01 * (1 - old - test.usual)
    return worse, _staked(new - (1 - refused) * old)


def _slow_call_gains(test: SequentialTests) -> _Gains:
    """Score values that are 0 for an unusually slow call.

    3 % more of them are tolerated, and 6 % refused.
    """
    old = _mean(test.old)
    new = _mean(test.new)
    return _staked(0.97 * old - new), _staked(new - 0.94 * old)


def _duration_gains(test: SequentialTests) -> _Gains:
    """Score durations: up to 1.5 times is tolerated, twice refused, and a millisecond is noise."""
    worse = good = 0
    for old in test.old:
        for new in test.new:
            worse += 1 if new > 1.5 * old and new > old + 0.001 else -1
            good += -1 if new > 2 * old and new > old + 0.0015 else 1
    pairs = len(test.old) * len(test.new)
    return _staked(worse / pairs), _staked(good / pairs)


FIRST_ATTEMPTS, OUTCOMES, DURATIONS, SLOW_CALLS = "attempts", "outcomes", "durations", "slow"
RUN_ATTEMPTS, RUN_OUTCOMES, RUN_DURATIONS = "run attempts", "run outcomes", "run durations"
_MEASURES: dict[str, Callable[[SequentialTests], _Gains]] = {
    FIRST_ATTEMPTS: _failure_gains,
    OUTCOMES: _failure_gains,
    DURATIONS: _duration_gains,
    SLOW_CALLS: _slow_call_gains,
    RUN_OUTCOMES: _failure_gains,
    RUN_ATTEMPTS: _failure_gains,
    RUN_DURATIONS: _duration_gains,
}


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


def observe(evidence: Evidence, attempt: Attempt, *, is_new: bool) -> None:
    """Add an attempt to the evidence, in the order in which attempts ended.

    A caught failure counts, since a version whose calls are all caught is still broken.
    """
    attempt = _without_first_poll(attempt)
    if not is_judged(attempt):
        return
    is_first = attempt.attempt <= 1
    has_ended = attempt.status != CallStatus.RETRYING
    succeeded = not has_failed(attempt)
    if (socket := evidence.sockets.get(attempt.socket)) is None:
        socket = evidence.sockets[attempt.socket] = SocketEvidence(SideTotals(), SideTotals())
    if is_first:
        _count(socket, attempt, is_new)
    _follow(evidence, attempt, is_new)
    # `is_first` is the start value of the checksum: a run counts once more for its retries.
    if not (is_first or has_ended) or _is_repeated(socket, crc32(attempt.run.encode(), is_first)):
        return
    if is_first:
        side = socket.new if is_new else socket.old
        side.runs += 1
        side.failed_runs += not succeeded
        _compare(socket, FIRST_ATTEMPTS, succeeded, is_new)
    if has_ended:
        _compare(socket, OUTCOMES, succeeded, is_new)
    if succeeded:
        _compare_duration(socket, attempt, is_new)


def observe_new_socket(evidence: Evidence, attempt: Attempt) -> None:
    """Add an attempt of a new socket; only the last one of a call counts."""
    if attempt.status == CallStatus.RETRYING or not is_judged(attempt):
        return
    socket = evidence.sockets.setdefault(attempt.socket, SocketEvidence(SideTotals(), SideTotals()))
    _count(socket, attempt, is_new=True)
    _follow(evidence, attempt, is_new=True)
    if not _is_repeated(socket, crc32(attempt.run.encode())):
        socket.new.runs += 1
        socket.new.failed_runs += attempt.status == CallStatus.FAILED


def _follow(evidence: Evidence, attempt: Attempt, is_new: bool) -> None:
    """Add an attempt to its open run."""
    socket = evidence.sockets[attempt.socket]
    # A first call that has sent nothing is its whole run.
    is_alone = attempt.call == attempt.run and not (attempt.outputs or attempt.is_step)
    if (run := evidence.open_runs.get(attempt.run)) is None:
        is_sent_again = is_alone and crc32(attempt.run.encode(), 1) in socket.runs
        if is_sent_again or not _is_followed(evidence, attempt.run):
            return
        run = OpenRun(is_new, evidence.new_runs, attempt.finished / 1e6)
        evidence.open_runs[attempt.run] = run
        evidence.new_runs += is_new
    calls = run.sockets.setdefault(attempt.socket, RunCalls())
    calls.has_failed_attempt |= has_failed(attempt)
    calls.has_failed_call |= attempt.status == CallStatus.FAILED
    if attempt.status == CallStatus.FINISHED and _is_warm(socket, attempt):
        calls.timed += 1
        calls.seconds += attempt.duration
    run.has_ended = is_alone and attempt.status != CallStatus.RETRYING and not attempt.is_poll
    if run.has_ended and len(evidence.open_runs) == 1:
        _compare_run(evidence, evidence.open_runs.pop(attempt.run))
    while len(evidence.open_runs) > _MOST_OPEN:
        evidence.one_in *= 2
        runs = evidence.open_runs.items()
        evidence.open_runs = {id_: run for id_, run in runs if _is_followed(evidence, id_)}


def _is_followed(evidence: Evidence, run: str) -> bool:
    """Return whether a run is in the sample, which depends on neither its side nor its outcome."""
    if evidence.one_in == 1:
        return True
    digest = blake2b(run.encode(), digest_size=8, person=b"verdict").digest()
    return int.from_bytes(digest) % evidence.one_in == 0


def compare_runs(evidence: Evidence, ended: Container[str], now: float) -> None:
    """Compare the open runs that have ended, and the attempts of those that fail but continue.

    All attempts of the `ended` runs must have been observed.
    """
    is_in_turn = True
    for id_, run in list(evidence.open_runs.items()):
        run.has_ended |= id_ in ended
        is_in_turn &= run.has_ended or _has_failure(run) or now - run.seen >= _PATIENCE
        if is_in_turn:
            _compare_run(evidence, run)
            if run.has_ended:
                del evidence.open_runs[id_]
    # Runs that join the sample lack their earlier calls, so it grows only when few are open.
    if evidence.one_in > 1 and len(evidence.open_runs) < _MOST_OPEN // 20:
        evidence.one_in //= 2


def _has_failure(run: OpenRun) -> bool:
    return any(calls.has_failed_attempt for calls in run.sockets.values())


def _compare_run(evidence: Evidence, run: OpenRun) -> None:
    """Compare what is certain of a run, and has not been compared yet."""
    failed: dict[str, bool] = {}
    for name, calls in run.sockets.items():
        socket = evidence.sockets[name]
        if not calls.are_attempts_compared and (run.has_ended or calls.has_failed_attempt):
            calls.are_attempts_compared = True
            side = socket.new if run.is_new else socket.old
            side.whole_runs += 1
            side.failed_whole_runs += calls.has_failed_attempt
            _compare(socket, RUN_ATTEMPTS, not calls.has_failed_attempt, run.is_new)
        if run.has_ended:
            _compare(socket, RUN_OUTCOMES, not calls.has_failed_call, run.is_new)
            if calls.timed:
                _compare(socket, RUN_DURATIONS, calls.seconds / calls.timed, run.is_new)
            processor = processor_of(SocketName(name))
            failed[processor] = failed.get(processor, False) or calls.has_failed_call
    for processor, has_failed_call in failed.items():
        _add(_tests(evidence.processors, processor), RUN_OUTCOMES, not has_failed_call, run.is_new)


def _is_warm(socket: SocketEvidence, attempt: Attempt) -> bool:
    return bool(socket.first_start) and attempt.started >= socket.first_start + WARM_UP * 1e6


def _without_first_poll(attempt: Attempt) -> Attempt:
    """Return a first attempt that polls as one that has succeeded."""
    is_first_poll = attempt.is_poll and attempt.attempt <= 1
    return structs.replace(attempt, status=CallStatus.FINISHED) if is_first_poll else attempt


def _compare_duration(socket: SocketEvidence, attempt: Attempt, is_new: bool) -> None:
    if _is_warm(socket, attempt):
        _compare(socket, DURATIONS, attempt.duration, is_new)
        if socket.slow_above:
            _compare(socket, SLOW_CALLS, attempt.duration <= socket.slow_above, is_new)


def _count(socket: SocketEvidence, attempt: Attempt, is_new: bool) -> None:
    side = socket.new if is_new else socket.old
    side.calls += 1
    socket.last_end = max(socket.last_end, attempt.started + int(attempt.duration * 1e6))
    if is_new and not socket.first_start:
        socket.first_start = attempt.started
    if attempt.status != CallStatus.FINISHED:
        side.failed += 1
        return
    bucket = bucket_of(attempt.duration)
    side.durations[bucket] = side.durations.get(bucket, 0) + 1
    if not is_new and (side.calls - side.failed) % _USUAL_CALLS == 0:
        usual = side.percentile(95) or 0.0
        socket.slow_above = max(2 * usual, usual + 0.01)


def _is_repeated(socket: SocketEvidence, run: int) -> bool:
    was_seen = socket.runs.pop(run, 0)
    socket.runs[run] = 1
    if len(socket.runs) > _RUNS:
        del socket.runs[next(iter(socket.runs))]
    return bool(was_seen)


def _compare(socket: SocketEvidence, name: str, value: float, is_new: bool) -> None:
    _add(_tests(socket.comparisons, name), name, value, is_new)


def _tests(by_name: dict[str, SequentialTests], name: str) -> SequentialTests:
    if name not in by_name:
        by_name[name] = SequentialTests([0.0] * len(_STAKES), [0.0] * len(_STAKES))
    return by_name[name]


def _add(test: SequentialTests, measure: str, value: float, is_new: bool) -> None:
    waiting = test.new if is_new else test.old
    waiting.append(float(value))
    if test.old and test.new:
        worse, good = _MEASURES[measure](test)
        for index in range(len(_STAKES)):
            test.worse[index] += log1p(worse[index])
            test.good[index] += log1p(good[index])
        test.old = []
        test.new = []
    elif len(waiting) > _PAIRS:
        del waiting[0]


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

    One socket that is worse withdraws all processors, and each processor must be good enough for a
    promotion.
    """
    if fault := next(_faults(evidence, running, now), ""):
        return Decision(Action.WITHDRAW, fault)
    if decision := _judge_new_sockets(evidence, new_sockets):
        return decision
    for call in _overdue(evidence, running, *OVERDUE, new_sockets):
        return Decision(Action.WAIT, f"a call of {call.socket} runs unusually long")
    for name in processors:
        if doubt := _doubt(evidence, name, new_sockets, now):
            return Decision(Action.WAIT, doubt)
    calls = sum(socket.new.calls for socket in evidence.sockets.values())
    reason = f"as reliable and about as fast as the old version in {plural(calls, 'call')}"
    tried = {name for name, socket in evidence.sockets.items() if socket.new.calls}
    if untried := sorted({*evidence.sockets, *new_sockets} - tried):
        reason += f"; no call reached {first_of(untried)}"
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
    failure, success = (_staked(score) for score in (1 / FATAL_FAILURES - 1, -1))
    return _log_odds(
        [failed * log1p(gain) for gain in failure],
        [passed * log1p(loss) for loss in success],
    )


def _faults(evidence: Evidence, running: Sequence[RunningCall], now: float) -> Iterator[str]:
    limit = log(WITHDRAWAL_ODDS * max(1, len(evidence.sockets)))
    for name, socket in evidence.sockets.items():
        for measure in _MEASURES:
            if (test := socket.comparisons.get(measure)) and _log_odds(test.worse) >= limit:
                yield f"{name} {_difference(measure, socket.old, socket.new)}"
        is_busy = now - socket.last_end / 1e6 < QUIET or any(
            call.socket == name for call in running
        )
        totals = map(_total_log_odds, _run_counts(socket.old), _run_counts(socket.new))
        for measure, odds in zip((FIRST_ATTEMPTS, RUN_ATTEMPTS), totals, strict=True):
            if not is_busy and odds >= limit and _are_totals_complete(evidence, measure):
                yield f"{name} {_difference(measure, socket.old, socket.new)}"
    for call in _overdue(evidence, running, *HUNG):
        # In an outage, calls of the old version are blocked as well.
        peers = (other for other in running if other.socket == call.socket and not other.is_new)
        of_call = evidence.sockets.get(call.socket)
        is_known = of_call and of_call.old.calls - of_call.old.failed >= _USUAL_CALLS
        if of_call and is_known and all(other.seconds * HUNG[1] < call.seconds for other in peers):
            yield (
                f"{call.socket} hangs: a call has run for {duration(int(call.seconds))}, "
                f"the longest of the old version took {duration(of_call.old.percentile(100))}"
            )


def _are_totals_complete(evidence: Evidence, measure: str) -> bool:
    """Return false if the totals lack runs that succeed, but count those that have failed."""
    return measure == FIRST_ATTEMPTS or all(map(_has_failure, evidence.open_runs.values()))


def _total_log_odds(old: _RunCount, new: _RunCount) -> float:
    """Return the logarithm of the odds that the new version fails more often, from all runs so far.

    With equal versions, a failure falls on the new side as often as a run does, also in an outage.
    """
    (old_runs, old_failed), (new_runs, new_failed) = old, new
    share = new_runs / max(1, old_runs + new_runs)
    failed = old_failed + new_failed
    return _log_odds(
        [new_failed * log(times) - failed * log1p(share * (times - 1)) for times in _TIMES_AS_OFTEN]
    )


def _overdue(
    evidence: Evidence,
    running: Iterable[RunningCall],
    seconds: float,
    factor: int,
    new_sockets: Sequence[str] = (),
) -> Iterator[RunningCall]:
    for call in running:
        if call.is_new and call.seconds > seconds:
            socket = evidence.sockets.get(call.socket)
            usual = socket and (socket.new if call.socket in new_sockets else socket.old)
            if call.seconds > factor * ((usual and usual.percentile(100)) or 0.0):
                yield call


def _difference(measure: str, old: SideTotals, new: SideTotals) -> str:
    if measure == FIRST_ATTEMPTS:
        return (
            f"failed in {new.failed:,} of {plural(new.calls, 'call')}, "
            f"the old version in {old.failed:,} of {old.calls:,}"
        )
    if measure == RUN_DURATIONS:
        before, after = (duration(side.mean) for side in (old, new))
        return f"is slower: its mean is {after}, that of the old version {before}"
    if measure == RUN_ATTEMPTS or (measure == RUN_OUTCOMES and not old.failed_whole_runs):
        return (
            f"failed in {new.failed_whole_runs:,} of {plural(new.whole_runs, 'run')}, "
            f"the old version in {old.failed_whole_runs:,} of {old.whole_runs:,}"
        )
    if measure in (OUTCOMES, RUN_OUTCOMES):
        return "fails more often than the old version after all retries"
    rank, name = (50, "median") if measure == DURATIONS else (95, "95th percentile")
    before, after = (duration(side.percentile(rank)) for side in (old, new))
    return f"is slower: its {name} is {after}, that of the old version {before}"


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
    for name, socket in sockets.items():
        if _is_suspicious(socket) and _progress([socket], *_run_tests(socket)) < 1:
            return f"{name} may be worse, but has too few runs to be certain"
    if now - first / 1e6 < SHORTEST:
        return f"the new version of {processor} has run for less than {duration(SHORTEST)}"
    return _open_runs(evidence)


def _open_runs(evidence: Evidence) -> str:
    """Return a reason to wait if the first runs of the new version may still fail."""
    first = [run for run in evidence.open_runs.values() if run.is_new and run.number < _FIRST_RUNS]
    # A run with a failure has been compared, and its retries may take hours.
    count = sum(not (run.has_ended or _has_failure(run)) for run in first)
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
