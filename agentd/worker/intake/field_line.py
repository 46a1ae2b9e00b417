"""Calls that wait before their admission until fields of their stored values are read. Pure.

A large value is stored outside of its message, which has only a reference. A limit, join, tag or
delay may name a field inside it, such as `customer.id`. The rules of the admission do no input or
output, so another thread reads these fields (`call.unread`) first.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.canvas_steps import bound_input
from agentd.worker.call.joins import is_join
from flowctl.errors import Malformed
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.calls.field_paths import StoredField, unread
from flowctl.model.calls.joining import needs
from flowctl.model.networks.flow import Argument
from flowctl.portable.formats.references import MARK, SIGN

_ARRIVING = (CallState.RECEIVED, CallState.JOINING)
_LEAST_DELAY = 1.0
"""Seconds; a message that returns before its call is released would count as a duplicate."""


class _Entry(NamedTuple):
    call: ActiveCall
    is_undelayed: bool
    """Its plug delays until a time that its sender could not see."""


class Passed(NamedTuple):
    """The calls that leave the line, and those that have entered it."""

    ready: list[ActiveCall]
    early: list[tuple[ActiveCall, float]]
    """Calls that are not due, with the seconds for which their plugs still delay them."""
    reads: list[ActiveCall]
    """Calls whose `unread` fields are to be read."""


class FieldLine:
    """Later calls of the same socket wait, too, to keep the order of limits, joins and debounce."""

    def __init__(self, arguments: Callable[[ActiveCall], Sequence[Argument]]) -> None:
        self._arguments = arguments
        self.entries: list[_Entry] = []

    def pass_on(
        self,
        calls: Iterable[ActiveCall],
        is_cancelled: Callable[[ActiveCall], object],
        now: Callable[[], datetime],
    ) -> Passed:
        """Add calls, and remove all that need not wait any longer."""
        passed = Passed([], [], [])
        entries = self.entries
        self.entries = []

        for call in calls:
            if call.state not in _ARRIVING or call.place is not None:
                passed.ready.append(call)
            else:
                entries.append(self._entry(call))
                if call.unread:
                    passed.reads.append(call)

        blocked = set()
        for entry in entries:
            call = entry.call
            if (call.unread or call.route.socket.name in blocked) and not is_cancelled(call):
                blocked.add(call.route.socket.name)
                self.entries.append(entry)
            elif entry.is_undelayed and not is_cancelled(call) and (left := _delay(call, now())):
                passed.early.append((call, max(left, _LEAST_DELAY)))
            else:
                passed.ready.append(call)

        return passed

    def withdraw(self, sockets: Collection[str] | None = None) -> list[ActiveCall]:
        """Remove and return all calls, or those of some sockets."""
        entries = self.entries
        self.entries = []
        calls = []
        for entry in entries:
            if sockets is None or entry.call.route.socket.name in sockets:
                calls.append(entry.call)
            else:
                self.entries.append(entry)
        return calls

    def _entry(self, call: ActiveCall) -> _Entry:
        """Return the entry of an arriving call, and set the fields that are to be read for it."""
        if SIGN not in call.input.body or MARK not in call.input.body:
            return _Entry(call, is_undelayed=False)
        time = _unread_time(call)
        call.unread = time + self._unread_fields(call)
        return _Entry(call, is_undelayed=bool(time))

    def _unread_fields(self, call: ActiveCall) -> list[StoredField]:
        socket = call.route.socket
        message = call.message
        spec = socket.spec
        parameters = self._arguments(call) or (socket.task.arguments if socket.task else ())
        given = bound_input(call, parameters)
        is_new = call.state is CallState.RECEIVED

        fields = []
        if is_new:
            for path in spec.tags.values():
                fields += unread(path, given, message.argument, parameters=parameters)

        if not (is_new and is_join(call, self._arguments)):
            for path in {rule.by for rule in (spec.limit, spec.fair, spec.debounce) if rule} - {""}:
                fields += unread(path, given, parameters=parameters)
        elif spec.join.field:
            plug = call.route.inbound
            names = {message.argument, *needs(parameters)}
            if plug is not None:
                names |= {plug.spec.argument, plug.name}
            for name in names:
                fields += unread(spec.join.field, message, name)

        return fields


def _unread_time(call: ActiveCall) -> list[StoredField]:
    plug = call.route.inbound
    if plug is None or not plug.spec.delay.until or call.state is not CallState.RECEIVED:
        return []
    if call.message.timed:
        return []
    return unread(plug.spec.delay.until, call.message, call.message.argument)


def _delay(call: ActiveCall, now: datetime) -> float:
    """Return the seconds until a call is due; 0 without a valid time, which admission refuses."""
    assert call.route.inbound is not None
    with suppress(Malformed):
        return seconds_left(call.route.inbound.spec.delay, call.message, now)
    return 0.0
