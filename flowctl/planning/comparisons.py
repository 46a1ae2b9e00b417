"""Compares the calls and runs of both versions of a rollout, and so collects its evidence.

Each of the `MEASURES` tests two hypotheses: that the new version is worse, and that it is good
enough. `verdict.py` decides from their odds.

Each value of one version is compared with the values of the other that ended next to it at the same
socket, so an outage or a change of the load affects both alike. A comparison gives a score of
-1 or more, and the odds of a hypothesis are multiplied by `1 + stake * score`; `stake` is the part
of the odds that one comparison risks. If the hypothesis is false, the mean score is not positive,
and the odds ever reach `n` with a probability of at most `1/n` (Ville's inequality), however often
they are looked at.

In a burst, each version ends a streak of calls before the other has its turn. The values of the new
version then wait, and each is paired with one of the next values of the old version, until a pair
differs. So a streak without faults counts in full. An outage that hits only one streak counts once,
and for either version with the same probability. The durations of a streak are compared together.

The run decides the side, and calls of a run tend to fail together, so a run counts once in each
measure of a socket. The measures of its first call there show a broken version early. The measures
of the whole run follow when it has ended, and show a fault in the last round of a loop or in one
item of a map.

The new version may repair calls that fail at once in the old one, and need time for them. So each
measure of durations counts a failure as slower than any call that succeeds.
"""

from collections.abc import Callable, Container, Iterable
from hashlib import blake2b
from math import log1p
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

WARM_UP = 10.0
"""Seconds after the first call of the new version in which durations are not compared."""
_STAKES = (0.05, 0.2, 0.5, 0.85)
"""The odds are the mean of those with each stake: small ones suit noisy values, large ones clear
differences.
"""
TIMES_AS_OFTEN = (2, 5, 20, 200)
"""The stakes on more failures are the best ones for a version that fails so many times as often."""
_PAIRS = 50
"""The number of values that wait for one comparison."""
_STREAK = 200
"""The number of values of the new version that wait for a comparison each."""
_RUNS = 200
"""The number of runs that a socket remembers."""
_MOST_OPEN = 1000
"""The number of open runs that are followed."""
_ORDER_TIMEOUT = 20.0
"""Seconds for which an open run delays the comparison of later ones.

Failures end runs early, so in the order of their ends they would meet the successes of other runs.
"""
USUAL_CALLS = 50
"""Successful calls of the old version that show its usual durations."""
_FAILED = 1e9
"""The duration of a failure in seconds; stored JSON has no infinity."""


_Gains = tuple[list[float], list[float]]
"""Each stake times the score, for the hypotheses that the new version is worse, and that it is
good
enough.
"""


def staked(score: float) -> list[float]:
    """Return each stake times a score."""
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
    worse = [excess * (times - 1) / (times + peers) for times in TIMES_AS_OFTEN]
    # Beside a version that fails often itself, a small difference would take hours to exclude.
    refused = min(max(0.02, 0.8 * test.usual), 0.05)
    test.usual += 0.01 * (1 - old - test.usual)
    return worse, staked(new - (1 - refused) * old)


def _slow_call_gains(test: SequentialTests) -> _Gains:
    """Score values that are 0 for an unusually slow call, and for a failure.

    3 % more of them are tolerated, and 6 % refused.
    """
    old = _mean(test.old)
    new = _mean(test.new)
    return staked(0.97 * old - new), staked(new - 0.94 * old)


def _duration_gains(test: SequentialTests) -> _Gains:
    """Score durations: up to 1.5 times is tolerated, twice refused, and a millisecond is noise."""
    worse = good = 0
    for old in test.old:
        for new in test.new:
            if old == new == _FAILED:  # an outage shows neither
                continue
            worse += 1 if new > 1.5 * old and new > old + 0.001 else -1
            good += -1 if new > 2 * old and new > old + 0.0015 else 1
    pairs = len(test.old) * len(test.new)
    return staked(worse / pairs), staked(good / pairs)


FIRST_ATTEMPTS, OUTCOMES, DURATIONS, SLOW_CALLS = "attempts", "outcomes", "durations", "slow"
RUN_ATTEMPTS, RUN_OUTCOMES, RUN_DURATIONS = "run attempts", "run outcomes", "run durations"
MEASURES: dict[str, Callable[[SequentialTests], _Gains]] = {
    FIRST_ATTEMPTS: _failure_gains,
    OUTCOMES: _failure_gains,
    DURATIONS: _duration_gains,
    SLOW_CALLS: _slow_call_gains,
    RUN_OUTCOMES: _failure_gains,
    RUN_ATTEMPTS: _failure_gains,
    RUN_DURATIONS: _duration_gains,
}


def observe(evidence: Evidence, attempt: Attempt, *, is_new: bool) -> None:
    """Add an attempt to the evidence, in the order in which attempts ended.

    A caught or expected failure counts, since a version that has nothing else is still broken.
    """
    attempt = _as_compared(attempt)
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
    if succeeded or is_first:
        _compare_duration(socket, attempt, is_new)


def observe_new_socket(evidence: Evidence, attempt: Attempt) -> None:
    """Add an attempt of a new socket; only the last one of a call counts.

    An expected failure counts as a success, because no old version shows how many are usual.
    """
    if attempt.status == CallStatus.RETRYING or not is_judged(attempt):
        return
    if attempt.is_expected:
        attempt = structs.replace(attempt, status=CallStatus.FINISHED)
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
    has_more = attempt.outputs or attempt.links or attempt.is_step
    is_alone = attempt.call == attempt.run and not has_more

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
    if attempt.status == CallStatus.FINISHED and _is_warm(socket, attempt.started):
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
        is_in_turn &= run.has_ended or run.has_failure or now - run.seen >= _ORDER_TIMEOUT
        if is_in_turn:
            _compare_run(evidence, run)
            if run.has_ended:
                del evidence.open_runs[id_]
    # Runs that join the sample lack their earlier calls, so it grows only when few are open.
    if evidence.one_in > 1 and len(evidence.open_runs) < _MOST_OPEN // 20:
        evidence.one_in //= 2


def observe_failed_runs(evidence: Evidence, failed: Iterable[str]) -> None:
    """Add that open runs have failed, also if no attempt of the rollout's processors has.

    A missed deadline, an expired step or a failure at another processor counts at the first socket
    of the run. The attempts of these runs so far must have been observed.
    """
    for run in filter(None, map(evidence.open_runs.get, failed)):
        if not any(calls.has_failed_call for calls in run.sockets.values()):
            first = next(iter(run.sockets.values()))
            first.has_failed_attempt = first.has_failed_call = True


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
            # At once, since retries may take hours. If they succeed, the real mean follows.
            if calls.has_failed_attempt and _is_warm(socket, run.seen * 1e6):
                _compare(socket, RUN_DURATIONS, _FAILED, run.is_new)

        if run.has_ended:
            _compare(socket, RUN_OUTCOMES, not calls.has_failed_call, run.is_new)
            if calls.timed and not calls.has_failed_call:
                _compare(socket, RUN_DURATIONS, calls.seconds / calls.timed, run.is_new)
            processor = processor_of(SocketName(name))
            failed[processor] = failed.get(processor, False) or calls.has_failed_call

    for processor, has_failed_call in failed.items():
        _add(_tests(evidence.processors, processor), RUN_OUTCOMES, not has_failed_call, run.is_new)


def _is_warm(socket: SocketEvidence, microseconds: float) -> bool:
    return bool(socket.first_start) and microseconds >= socket.first_start + WARM_UP * 1e6


def _as_compared(attempt: Attempt) -> Attempt:
    """Return a first attempt that polls as a success, and an expected failure as a plain one."""
    if attempt.is_expected:
        return structs.replace(attempt, is_expected=False)
    is_first_poll = attempt.is_poll and attempt.attempt <= 1
    return structs.replace(attempt, status=CallStatus.FINISHED) if is_first_poll else attempt


def _compare_duration(socket: SocketEvidence, attempt: Attempt, is_new: bool) -> None:
    if _is_warm(socket, attempt.started):
        seconds = _FAILED if has_failed(attempt) else attempt.duration
        _compare(socket, DURATIONS, seconds, is_new)
        if socket.slow_above:
            _compare(socket, SLOW_CALLS, seconds <= socket.slow_above, is_new)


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
    if not is_new and (side.calls - side.failed) % USUAL_CALLS == 0:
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
    """Add a value, and compare it if values of the other version wait."""
    # One slow moment can change all durations of a streak, and no single pair would show that.
    is_paired = MEASURES[measure] is not _duration_gains
    is_burst = test.streak > 1

    if is_new:
        test.streak = test.streak + 1 if test.new else 1
        # One failure after many successes of the old version is unlikely only in a random order.
        if is_burst and is_paired:
            test.old = []

    waiting = test.new if is_new else test.old
    waiting.append(float(value))
    if not (test.old and test.new):
        del waiting[: -(_STREAK if is_new and is_paired else _PAIRS)]
        return

    rest: list[float] = []
    if is_paired:
        test.new, rest = test.new[:1], test.new[1:]

    # A streak of durations is in two comparisons, at its beginning and its end: each counts half.
    weight = 0.5 if is_burst and not is_paired else 1.0
    worse, good = MEASURES[measure](test)
    for index in range(len(_STAKES)):
        test.worse[index] += weight * log1p(worse[index])
        test.good[index] += weight * log1p(good[index])

    # After a difference, the rest could repeat it for the same reason, such as an outage.
    test.new = rest if test.new == test.old else []
    test.old = []
