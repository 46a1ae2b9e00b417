"""The path of one run through its network: running time per processor, waiting time per plug."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus
from flowctl.render.calls.traces import send_times, wait
from flowctl.text.formatting import duration, plural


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
    """The id of the call that took longest."""
    longest: float = -1.0

    @property
    def brief(self) -> str:
        """The label on the graph: `3x 12ms`."""
        many = f"{self.calls}x " if self.calls > 1 else ""
        took = duration(self.seconds) if self.seconds is not None else "?"
        return f"{many}{'wait ' * self.is_plug}{took}{' !' * bool(self.failed)}"

    @property
    def words(self) -> str:
        """A description for the header."""
        took = duration(self.seconds) if self.seconds is not None else "an unknown time"
        failed = f", {self.failed:,} failed" if self.failed else ""
        if self.is_plug:
            return f"{plural(self.calls, 'message')}, waited {took}{' at most' * (self.calls > 1)}"
        return f"{plural(self.calls, 'call')}{failed}, ran {took}{' in total' * (self.calls > 1)}"


def hops(calls: Sequence[Call], *, sockets: bool) -> list[Hop]:
    """Return the hops of a run in the order of time: of processors, or of sockets."""
    found: dict[tuple[str, bool], Hop] = {}
    sent = send_times(calls)
    for call in sorted(calls, key=_moment):
        if call.plug:
            waited = wait(call, sent.get(call.id))
            before = found.get((call.plug, True), Hop(call.plug, True))
            found[call.plug, True] = _with(before, call, waited)
        name = call.socket if sockets else call.socket.partition(".")[0]
        before = found.get((name, False), Hop(name, False))
        found[name, False] = _with(before, call, call.duration)
    return list(found.values())


def _moment(call: Call) -> float:
    at = call.started_at or call.received_at or call.sent_at
    return at.timestamp() if at else float("inf")


def _with(hop: Hop, call: Call, seconds: float | None) -> Hop:
    known = [value for value in (hop.seconds, seconds) if value is not None]
    slow = seconds is not None and seconds > hop.longest
    return replace(
        hop,
        calls=hop.calls + 1,
        failed=hop.failed + (call.status is CallStatus.FAILED),
        seconds=(max(known) if hop.is_plug else sum(known)) if known else None,
        call=call.id if slow or not hop.call else hop.call,
        longest=max(hop.longest, seconds if seconds is not None else -1.0),
    )


def whole(found: Iterable[Hop]) -> str:
    """Return the totals of the path."""
    known = list(found)
    worked = sum(hop.seconds or 0.0 for hop in known if not hop.is_plug)
    calls = sum(hop.calls for hop in known if not hop.is_plug)
    failed = sum(hop.failed for hop in known if not hop.is_plug)
    suffix = f", {failed:,} failed" if failed else ""
    return f"{plural(calls, 'call')}{suffix}, ran {duration(worked)}"
