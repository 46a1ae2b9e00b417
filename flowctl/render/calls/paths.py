"""The path of one run through its network: running time per processor, waiting time per plug.

The graph in the cockpit shows it; a *card* is the box of a processor or socket there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from flowctl.model.addresses import QueueName, processor_of, queue_of
from flowctl.model.calls.calls import Call, count_caught
from flowctl.model.states import CallStatus
from flowctl.render.basics.lines import Span
from flowctl.render.basics.tones import Tone
from flowctl.render.calls.call_tables import failure_text
from flowctl.render.calls.traces import send_times, wait
from flowctl.text.formatting import duration, one_line, plural, printable

_OUTCOMES = {
    CallStatus.FAILED: ("✗ failed", Tone.BAD),
    CallStatus.RETRYING: ("↻ retrying", Tone.WARN),
    CallStatus.RUNNING: ("● running", Tone.WARN),
    CallStatus.RECEIVED: ("◇ waiting", Tone.WAITING),
    CallStatus.QUEUED: ("◇ waiting", Tone.WAITING),
    CallStatus.WAITING: ("◌ incomplete join", Tone.WAITING),  # unless it has a `waits_for`
    CallStatus.CANCELLED: ("■ cancelled", Tone.WARN),
    CallStatus.FINISHED: ("✓ done", Tone.GOOD),
    CallStatus.SUPERSEDED: ("■ superseded", Tone.DIM),
    CallStatus.JOINED: ("✓ joined", Tone.GOOD),
}
"""In the order of the attention that they need; a hop shows the first that one of its calls has."""
_TIMED = (CallStatus.FAILED, CallStatus.FINISHED)


@dataclass(frozen=True)
class Hop:
    """A processor, socket or plug on the path, with its calls of the run."""

    name: str
    is_plug: bool
    calls: int = 0
    failed: int = 0
    seconds: float | None = None
    """The total running time, or the longest wait; None if unknown."""
    call: str = ""
    """The ID of its first failed call, or else of the one that took longest."""
    longest: float = -1.0
    """The seconds of the call that ran or waited longest; -1 if none is known."""
    failure: str = ""
    status: CallStatus = CallStatus.FINISHED
    """That of the call that needs most attention."""
    is_partial: bool = False
    """Whether a gather or join lacks a value here."""
    caught: int = 0
    """Its calls that have failed or were dropped in a caught part of a composition."""
    waits_for: str = ""
    """What its waiting calls wait for, unless they are values in a join."""

    @property
    def brief(self) -> Span:
        """The label on the graph; its first word is enough where there is little room."""
        took = duration(self.seconds) if self.seconds is not None else ""
        if self.is_plug:
            return Span(f"{took} wait" if took else "", Tone.WAITING)
        if self.is_partial and self.status is CallStatus.CANCELLED:
            return Span("◌ partial", Tone.WARN)
        if self.waits_for and self.status is CallStatus.WAITING:
            return Span(f"◇ waiting for {self.waits_for}", Tone.WAITING)
        if self.caught and self.status is CallStatus.FINISHED:
            return Span("◌ caught", Tone.WARN)
        text, tone = _OUTCOMES[self.status]
        return Span(f"{text} in {took}" if took and self.status in _TIMED else text, tone)

    @property
    def detail(self) -> Span | None:
        """The second line of its card."""
        if self.failure:
            return Span(self.failure, Tone.BAD)
        return Span(plural(self.calls, "call"), Tone.DIM) if self.calls > 1 else None

    @property
    def words(self) -> str:
        """A description for the header."""
        took = duration(self.seconds) if self.seconds is not None else "an unknown time"
        failed = f", {self.failed:,} failed" if self.failed else ""
        caught = f", {self.caught:,} caught" if self.caught else ""
        if self.is_plug:
            at_most = " at most" if self.calls > 1 else ""
            return f"{plural(self.calls, 'message')}, waited {took}{at_most}"
        in_total = " in total" if self.calls > 1 else ""
        return f"{plural(self.calls, 'call')}{failed}{caught}, ran {took}{in_total}"


def hops(
    calls: Sequence[Call], *, sockets: bool, approvals: Collection[QueueName] = ()
) -> list[Hop]:
    """Return the hops of a run in the order of time: of processors, or of sockets.

    `approvals` are the sockets at which the run waits for a decision.
    """
    by_key: dict[tuple[str, bool], Hop] = {}
    sent = send_times(calls)
    for recorded in sorted(calls, key=_moment):
        call = _by_its_function(recorded)
        if call.plug:
            waited = wait(call, sent.get(call.id))
            before = by_key.get((call.plug, True), Hop(call.plug, True))
            by_key[call.plug, True] = _with(before, call, waited)
        name = call.socket if sockets else processor_of(call.socket)
        before = by_key.get((name, False), Hop(name, False, status=call.status))
        waits_for = _waits_for(call, approvals) or before.waits_for
        hop = _with(before, call, call.duration)
        caught = before.caught + count_caught([recorded])
        by_key[name, False] = replace(hop, waits_for=waits_for, caught=caught)
    return list(by_key.values())


def _waits_for(call: Call, approvals: Collection[QueueName]) -> str:
    if call.status is not CallStatus.WAITING:
        return ""
    if queue_of(call.network, call.socket) in approvals:
        return "a decision"
    return "its steps" if call.started_at else ""


def _by_its_function(call: Call) -> Call:
    """Return a call that is caught or fails with a step as finished: the path shows one failure."""
    if call.fails_with_step or call.is_caught:
        return structs.replace(call, status=CallStatus.FINISHED, failure=None)
    return call


def _moment(call: Call) -> float:
    at = call.started_at or call.received_at or call.sent_at
    return at.timestamp() if at else float("inf")


def _with(hop: Hop, call: Call, seconds: float | None) -> Hop:
    """Return a hop with one more call, which took or waited these seconds."""
    known = [value for value in (hop.seconds, seconds) if value is not None]
    slow = seconds is not None and seconds > hop.longest
    is_first_failure = call.status is CallStatus.FAILED and not hop.failed
    failure = hop.failure
    if is_first_failure and not hop.is_plug:
        failure = printable(one_line(failure_text(call)))
    total = None
    if known:
        total = max(known) if hop.is_plug else sum(known)
    return replace(
        hop,
        # A value that another call has used is not a call of the function.
        calls=hop.calls + (hop.is_plug or call.status is not CallStatus.JOINED),
        failure=failure,
        status=min(hop.status, call.status, key=list(_OUTCOMES).index),
        is_partial=hop.is_partial or call.is_omitted,
        failed=hop.failed + (call.status is CallStatus.FAILED),
        seconds=total,
        call=call.id if is_first_failure or (slow and not hop.failed) or not hop.call else hop.call,
        longest=max(hop.longest, seconds if seconds is not None else -1.0),
    )


def whole(path: Iterable[Hop]) -> str:
    """Return the totals of the path."""
    known = list(path)
    worked = sum(hop.seconds or 0.0 for hop in known if not hop.is_plug)
    calls = sum(hop.calls for hop in known if not hop.is_plug)
    failed = sum(hop.failed for hop in known if not hop.is_plug)
    suffix = f", {failed:,} failed" if failed else ""
    partial = ", partial" if any(hop.is_partial for hop in known) else ""
    return f"{plural(calls, 'call')}{suffix}{partial}, ran {duration(worked)}"
