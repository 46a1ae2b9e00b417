"""Waits until the workers that can receive cancelled calls know of their cancellation.

Workers usually confirm within milliseconds. Only if one is late is it worth finding out where the
calls are, which may need a search of the queues.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from flowctl.base.clock import SystemClock
from flowctl.errors import FlowError, NotFound, StateDenied, TimedOut
from flowctl.model.addresses import network_of
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import ANYWHERE, Recipient
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL
from flowctl.services.control import Control
from flowctl.services.waiting import ConditionState
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import queued

Request = CallId | Cancelled
"""The cancellation of a call, or that of a run or of its tagged calls."""

_LATE_AFTER = 0.5
"""Seconds for which all workers are awaited."""


def await_unconfirmed(control: Control, requested: Sequence[Request], until: float) -> set[str]:
    """Wait for the workers until a monotonic time; return those that may still start a call."""
    position = control.store.traffic.cancels.last_cancellation()
    late_at = min(SystemClock.monotonic() + _LATE_AFTER, until)
    recipients = Recipients(control, search_until=until)
    unended = list(requested)
    silent: set[str] = set()

    def look(*, is_late: bool) -> ConditionState:
        nonlocal silent
        silent = set(control.store.worker_reports.unconfirmed_workers(position))
        while silent and unended and _has_ended(control, unended[-1]):
            unended.pop()
        silent = silent if unended else set()
        if is_late:  # after the confirmations: until then, calls may send others to further places
            silent = recipients.concerned(silent, unended)
        return ConditionState(not silent, "")

    for end, is_late in ((late_at, False), (until, True)):
        with suppress(TimedOut):
            seconds = max(end - SystemClock.monotonic(), 0.001)  # 0 would wait without an end
            waiting.until(partial(look, is_late=is_late), SystemClock(), timeout=seconds)
            break
    return silent


def await_network(control: Control, network: str, timeout: float) -> None:
    """Wait until the workers of a network know all cancellations, for at most `timeout` seconds."""
    reports = control.store.worker_reports
    position = control.store.traffic.cancels.last_cancellation()

    def look() -> ConditionState:
        confirmed = reports.confirmed_positions([Recipient(network)])
        return ConditionState(min(confirmed.values()) >= position, "")

    with suppress(TimedOut, StateDenied):  # a caller does not see the workers
        waiting.until(look, SystemClock(), timeout=timeout)


def _has_ended(control: Control, requested: Request) -> bool:
    """Return whether a worker recorded the end of a call, so that no other can start it."""
    if isinstance(requested, Cancelled):
        return requested.was_done  # otherwise, calls of the run may be queued
    with suppress(NotFound):
        return is_over(control, control.store.traffic.calls.get(requested))
    return False


def is_over(control: Control, call: Call) -> bool:
    """Return whether a worker ended the call.

    The record of a canvas is cancelled at once, while its steps may still be queued.
    """
    has_ended = call.status in TERMINAL and bool(call.worker)
    return has_ended and not control.store.traffic.canvases.find([call.id])


class Recipients:
    """Finds where the calls of cancellations can run."""

    def __init__(self, control: Control, *, search_until: float = -inf) -> None:
        """Queues are searched until a monotonic time; after it, a queued call may be anywhere."""
        self._control = control
        self._search_until = search_until
        self._queued: dict[str, Call | None] = {}

    def concerned(self, workers: Iterable[str], requested: Sequence[Request]) -> set[str]:
        """Return those of these workers that can receive one of the cancelled calls."""
        if not (names := set(workers)):
            return names
        recipients: set[Recipient] = set()
        for request in requested:
            recipients |= self._of_request(request)
            if ANYWHERE in recipients:
                return names
        return names - self._control.store.worker_reports.unconcerned_workers(recipients)

    def _of_request(self, request: Request) -> set[Recipient]:
        if not isinstance(request, Cancelled):
            return self._of_call(request)
        if request.only is not None:
            return {recipient for id_ in request.only for recipient in self._of_call(id_)}
        first = self._find(request.run_id)
        return self._of_run(first) if first else {ANYWHERE}

    def _of_call(self, call_id: CallId) -> set[Recipient]:
        call = self._find(call_id)
        if call is None:
            return {ANYWHERE}
        if self._control.store.traffic.canvases.find([call.id]):
            return self._of_run(call)
        return {Recipient(call.network, call.socket)}

    def _of_run(self, call: Call) -> set[Recipient]:
        """Return the network of a call, and those in which its run has open calls."""
        state = self._control.store.traffic.runs.state(call.run_id)
        networks = {network_of(calls.queue) for calls in state.waits} if state else set()
        return set(map(Recipient, {call.network, *networks}))

    def _find(self, call_id: str) -> Call | None:
        """Return the record of a call, or what its message shows."""
        if recorded := self._control.store.traffic.calls.find([call_id]):
            return recorded[0]
        if call_id not in self._queued and SystemClock.monotonic() < self._search_until:
            self._queued[call_id] = None
            with suppress(FlowError):
                self._queued[call_id] = queued.find_first(self._control, call_id).call
        return self._queued.get(call_id)
