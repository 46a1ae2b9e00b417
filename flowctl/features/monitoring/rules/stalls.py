"""Decides whether the work of a processor has stalled.

That is so if it is due, and does not complete in its usual time.

Workers report each call that has run for some seconds as a long call. For example, a task without a
timeout has taken 40 s at most. Its call stalls after 120 s (`FACTOR`) if it blocks others, and
otherwise after `ALONE`. Without a long call, a processor stalls if calls wait and none ends for
`NO_CALL`. Before that, a long call that takes unusually long causes only a notice.

The text of a stall is stored in its alert, and `named_call` reads the ID of the call from there.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from math import inf

from msgspec import Struct

from flowctl.base.text.formatting import age, duration, plural
from flowctl.model.addresses import address_prefix, short_name_of
from flowctl.model.cluster.fleet import LongCall, Worker
from flowctl.model.networks.flow import Processor, SocketSpec, Track
from flowctl.model.states import AgentStatus

FACTOR = 3
"""How many times longer than the longest of its task a call may run."""
BLOCKING = 60.0
"""Least seconds for a call while others wait and none ends."""
ALONE = 900.0
"""Least seconds for a call that delays no other."""
UNKNOWN = 600.0
"""Seconds for a call that blocks others.

This applies if its task has neither a successful call on record nor a timeout.
"""
NO_CALL = 300.0
"""Seconds for which calls may wait while none runs."""
UNUSUAL, NEVER_ENDED = 30.0, 60.0
"""Least seconds for the notice about a long call, with and without a successful one on record."""
SHORT_ID = 12
REPORTING = frozenset({AgentStatus.STARTING, AgentStatus.RUNNING, AgentStatus.DRAINING})
"""The states of agents whose reports about workers are up to date."""

Longest = Callable[[LongCall], float | None]
"""Returns the seconds of the longest successful call or batch of the same task.

The result is None if there is none.
"""


class DueWork(Struct, frozen=True, kw_only=True):
    """The calls of a processor that wait or run."""

    processor: Processor
    workers: Sequence[Worker]
    waiting: int
    """Calls that need nothing but an executor."""
    limited: int = 0
    """Calls that wait for a limit, whose place a running call may hold."""
    still: float = 0.0
    """Seconds for which calls have waited and none has ended."""
    recorded: Sequence[LongCall] = ()
    """Running calls that only their records show.

    They began before a renaming or a move, in a former worker.
    """


class Stall(Struct, frozen=True):
    """Work that does not complete."""

    seconds: float
    text: str


def long_calls(workers: Sequence[Worker]) -> list[LongCall]:
    """Return the long calls that workers report, oldest first."""
    reports = filter(None, (worker.call_report for worker in workers))
    calls = [call for report in reports for call in report.long_calls]
    return sorted(calls, key=lambda call: call.since)


def find_stall(work: DueWork, longest: Longest, now: datetime) -> Stall | None:
    """Return the stall of a processor that should run; None if its work moves, or still may."""
    processor = work.processor
    calls = long_calls(work.workers) or work.recorded
    title = f"{processor.address} is stalled"
    blocked = work.waiting + work.limited if work.still >= BLOCKING else 0

    for call in calls:
        seconds = (now - call.since).total_seconds()
        if seconds < BLOCKING:
            break

        usual = longest(call)
        timeout = _timeout(processor, call)
        if seconds >= _allowed(usual, timeout, blocks=blocked > 0):
            notes = [f"{blocked:,} waiting"] if blocked else []
            notes.append(f"its limit is {duration(timeout)}" if timeout else _usual_text(usual))
            return Stall(seconds, f"{title} ({', '.join(notes)}): {describe(call, now)}")

    if calls or not work.waiting or work.still < NO_CALL + longest_pause(processor):
        return None

    text = (
        f"{title}: none of {plural(work.waiting, 'waiting call')} has ended for "
        f"{duration(work.still)}"
    )
    reason = next((worker.reason for worker in work.workers if worker.reason), "")
    return Stall(work.still, f"{text}: {reason.splitlines()[0]}" if reason else text)


def find_unusual(
    processor: Processor, workers: Sequence[Worker], longest: Longest, now: datetime
) -> Iterator[tuple[LongCall, str]]:
    """Yield the oldest call of each task with a text, if no successful call took nearly as long.

    Such a call is worth a notice long before it has stalled, whatever its timeout is.
    """
    has_ended_any = any(worker.call_report and worker.call_report.ended for worker in workers)
    for call in {call.socket: call for call in reversed(long_calls(workers))}.values():
        seconds = (now - call.since).total_seconds()
        if seconds < UNUSUAL:
            continue
        usual = longest(call)
        text = f"{address_prefix(processor.network)}{call.socket}"
        if usual is not None and seconds >= FACTOR * usual:
            yield call, f"{text} takes unusually long ({_usual_text(usual)}): {describe(call, now)}"
        # Without records of successes, only the workers know whether calls end.
        is_known = processor.spec.track is Track.ALL or not has_ended_any
        if usual is None and is_known and seconds >= NEVER_ENDED:
            yield call, f"{text} has no successful call on record: {describe(call, now)}"


def describe(call: LongCall, now: datetime) -> str:
    """Return how long a call has not moved, and where it is."""
    state = "has yielded nothing" if call.is_stream else "has been running"
    text = f"call {call.id[:SHORT_ID]} of {call.socket} {state} for {age(call.since, now)}"
    return f"{text}, at {call.line}" if call.line else text


def named_call(text: str) -> str:
    """Return the beginning of the ID of the call in the text of a stall; empty if it names none."""
    _, separator, description = text.partition("): call ")
    return description.partition(" ")[0] if separator else ""


def _allowed(usual: float | None, timeout: float, *, blocks: bool) -> float:
    """Return the seconds after which a call has stalled."""
    if timeout:
        return timeout + BLOCKING
    if usual is not None:
        return max(FACTOR * usual, BLOCKING if blocks else ALONE)
    return UNKNOWN if blocks else inf


def _usual_text(usual: float | None) -> str:
    if usual is None:
        return "usual duration unknown"
    return f"usually up to {duration(usual)}" if usual else "usually seconds at most"


def _timeout(processor: Processor, call: LongCall) -> float:
    """Return the time limit of a call; records, and workers one release older, report none."""
    socket = socket_of(processor, call)
    declared = (
        processor.spec.timeout if socket is None or socket.timeout is None else socket.timeout
    )
    return max(declared, call.timeout)


def socket_of(processor: Processor, call: LongCall) -> SocketSpec | None:
    """Return the socket of a call; None if it was removed or renamed."""
    name = short_name_of(call.socket)
    return next((socket for socket in processor.spec.sockets if socket.name == name), None)


def longest_pause(processor: Processor) -> float:
    """Return the seconds for which rate limits and batches may delay all calls."""
    sockets = processor.spec.sockets
    limits = (socket.limit.rate for socket in sockets if socket.limit)
    rates = filter(None, (processor.spec.rate, *(socket.rate for socket in sockets), *limits))
    gaps = [rate.per / min(1.0, rate.calls) for rate in rates]
    waits = [socket.batch.wait for socket in sockets if socket.batch]
    return max(gaps, default=0.0) + max(waits, default=0.0)


def is_excused(worker: Worker) -> bool:
    """Return whether a worker only waits for a full queue, or is busy and has named no calls."""
    report = worker.call_report
    return report.waits_for_queue and not report.long_calls if report else worker.busy > 0
