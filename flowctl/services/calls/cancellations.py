"""Cancels calls and runs, and waits until no worker can start them any more.

A cancellation has two steps, so that many of them wait only once: request all, then
`await_workers`.

A request is a row in the database, which each worker confirms when it has read it. The *silent*
workers are those that have not confirmed in time, and so may still start the call.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from flowctl.clock import SystemClock
from flowctl.errors import BrokerUnavailable, NotFound, Refused, StateDenied, TimedOut
from flowctl.model.calls.call_queries import Cancelled, CancelledCall
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId, alone, is_id, steps_of
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services import change_log, waiting
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.queues import stored_calls
from flowctl.services.records import call_changes
from flowctl.services.waiting import ConditionState

T = TypeVar("T")

CONFIRM_TIMEOUT = 10.0
"""Seconds within which workers must confirm a cancellation."""

_TOO_LATE = (TERMINAL - {CallStatus.CANCELLED}) | {CallStatus.WAITING}
"""The statuses of a call that was not cancelled; a waiting one counts only if it is not held."""


def cancel(control: Control, name: str) -> CancelledCall:
    """Cancel a call or canvas, and return the outcome.

    Raises:
        NotFound: it is not even an ID.
        Refused: it has ended, or its value waits in a join.
    """
    call_id = request(control, name)
    return outcome(control, call_id, await_workers(control, [call_id]))


def request(control: Control, name: str, *, interrupts: bool = True) -> CallId:
    """Request the cancellation of a call or canvas, and return its ID.

    Of a queued call there may be no record yet. Unless it `interrupts`, an attempt that runs may
    finish.

    Raises:
        NotFound: it is not even an ID.
        Refused: it has ended, or its value waits in a join.
    """
    control.refuse_readonly()
    call: Call | None = None
    with suppress(*_ignorable_errors(name)):
        call = calls.find(control, name)
    call_id = call.id if call else CallId(name)
    traffic = control.store.traffic
    # A held call or a value in a join waits too; for these, `cancel_canvas` returns False.
    is_canvas = call is not None and call.status is CallStatus.WAITING

    def act() -> None:
        if not is_canvas or not traffic.cancels.cancel_canvas(call_id):
            traffic.cancels.cancel(call_id, interrupts=interrupts)

    _cancel_and_record(
        control, f"call/{call_id}", [call] if call else _find_queued(control, name), act
    )
    return call_id


def request_run(control: Control, name: str) -> Cancelled:
    """Request the cancellation of a run, given by its ID or that of a call.

    An ID without any record is that of a send whose message is still queued.

    Raises:
        NotFound: it is not even an ID.
    """
    control.refuse_readonly()
    recorded: list[Call] = []
    with suppress(*_ignorable_errors(name)):
        recorded = calls.run(control, name)
    run_id = recorded[0].run_id if recorded else RunId(name)
    act = partial(control.store.traffic.cancels.cancel_run, run_id)
    return _cancel_and_record(
        control, f"run/{run_id}", recorded or _find_queued(control, name), act
    )


def _find_queued(control: Control, name: str) -> list[Call]:
    """Return a call without a record, if the right to cancel it depends on where it waits."""
    if not control.networks and not control.store.flows.locks():
        return []
    from flowctl.services.calls import queued

    control.may_write(Right.SEND, *control.limits())
    try:
        return [queued.find_first(control, name).call]
    except (NotFound, BrokerUnavailable) as error:
        # The cancellation of a token applies to all networks, that of an account only to its own.
        if control.networks:
            raise
        if isinstance(error, BrokerUnavailable) or error.remedy == queued.UNSEARCHED:
            _check_all_locks(control, name)
        return []


def _check_all_locks(control: Control, name: str) -> None:
    """Refuse to cancel a call that may wait anywhere, if another person has locked anything."""
    try:
        for lock in control.store.flows.locks():
            change_log.check_locks(control, [lock.key], lock.network)
    except Refused as error:
        message = f"cannot find out where call {name} waits, and {error.message}"
        raise Refused(message, remedy=error.remedy) from error


def check_locks(control: Control, call_id: str) -> None:
    """Raise the refusal of a `request` again if a lock protects its call, which has not ended."""
    affected = control.store.traffic.calls.find([call_id]) or _find_queued(control, call_id)
    call_changes.check_locks(control, [call for call in affected if call.status not in TERMINAL])


def _cancel_and_record(
    control: Control, subject: str, affected: Sequence[Call], act: Callable[[], T]
) -> T:
    """Cancel a call or a run by `act`, and write the entry in the same transaction.

    `affected` are its calls.
    """
    control.may_write(Right.SEND, *({call.network for call in affected} or control.limits()))

    def work() -> T:
        value = act()
        result = value.outcome if isinstance(value, Cancelled) else "cancelled"
        command = f"flowctl cancel {subject}"
        call_changes.record(control, "cancel", command, affected, subject, result)
        return value

    return control.store.journal.run_locked(work)


def _ignorable_errors(name: str) -> list[type[Exception]]:
    """Return the error to ignore: a call with this ID may be queued."""
    return [NotFound] if is_id(name) else []


def await_workers(control: Control, requested: Sequence[CallId | Cancelled]) -> tuple[str, ...]:
    """Wait until no worker will start what was requested to be cancelled.

    Returns the workers that did not confirm it.
    """
    position = control.store.traffic.cancels.last_cancellation()
    unended = list(requested)
    silent: tuple[str, ...] = ()

    def look() -> ConditionState:
        nonlocal silent
        while unended and _has_ended(control, unended[-1]):
            unended.pop()
        silent = (
            tuple(control.store.worker_reports.unconfirmed_workers(position)) if unended else ()
        )
        return ConditionState(not silent, "")

    with suppress(TimedOut):
        waiting.until(look, SystemClock(), timeout=CONFIRM_TIMEOUT)
    return silent


def _has_ended(control: Control, requested: CallId | Cancelled) -> bool:
    """Return whether a worker recorded the end of a call, so that no other can start it."""
    if isinstance(requested, Cancelled):
        return requested.was_done  # otherwise, calls of the run may be queued
    with suppress(NotFound):
        return _is_over(control, control.store.traffic.calls.get(requested))
    return False


def _is_over(control: Control, call: Call) -> bool:
    """Return whether a worker ended the call.

    The record of a canvas is cancelled at once, while its steps may still be queued.
    """
    has_ended = call.status in TERMINAL and bool(call.worker)
    return has_ended and not control.store.traffic.canvases.find([call.id])


def run_outcome(control: Control, gone: Cancelled, silent: tuple[str, ...]) -> Cancelled:
    """Return what became of a run after its cancellation; `silent` is from `await_workers`."""
    if gone.was_done:
        return gone
    traffic = control.store.traffic
    if gone.only is None:
        cleans_up = _run_cleans_up(control, gone.run_id)
    else:
        cleans_up = any(_cleans_up(control, call) for call in traffic.calls.find(gone.only))
    return replace(gone, unconfirmed=silent, cleans_up=cleans_up)


def _run_cleans_up(control: Control, run_id: RunId) -> bool:
    """Return whether a cancelled run has handlers left to run, or calls that these have sent."""
    traffic = control.store.traffic
    state = traffic.runs.state(run_id)
    if state is None or state.has_ended:
        return False
    if state.compositions:  # the cancellation has ended all others
        return True
    unread = traffic.calls.find([group.call for group in state.waits])
    while unread and not any(call.is_handler for call in unread):
        unread = traffic.calls.find(sorted({call.parent for call in unread}))
    with suppress(StateDenied):  # an account that may only call
        return bool(unread) or any(sent.cleans_up for sent in traffic.runs.unrecorded(run_id))
    return bool(unread)


def outcome(control: Control, call_id: CallId, silent: tuple[str, ...] = ()) -> CancelledCall:
    """Return what became of a call after its cancellation; `silent` is from `await_workers`.

    Raises:
        Refused: it had started, and ended or stored its value in a join before its worker cancelled
            it.
    """
    call: Call | None = None
    # First: its record changes when it leaves the held calls.
    is_held = bool(stored_calls.held_queue(control, call_id))
    with suppress(NotFound):
        call = control.store.traffic.calls.get(call_id)
    cleans_up = call is not None and _cleans_up(control, call)
    awaits_release = call is not None and call.status is CallStatus.WAITING and is_held
    if call and call.status in _TOO_LATE and not (awaits_release or cleans_up):
        raise Refused(
            f"call {call_id} of {call.socket} was not cancelled in time; status: {call.status}",
            remedy=(
                f"use `flowctl cancel --run {call_id}` to cancel its whole run "
                "with all queued calls"
            ),
        )
    if call and _is_over(control, call):
        silent = ()
    elif call and not silent and _has_unconfirmed_steps(control, call_id):
        position = control.store.traffic.cancels.last_cancellation()
        silent = tuple(control.store.worker_reports.unconfirmed_workers(position))
    return CancelledCall(id=call_id, call=call, unconfirmed=silent, cleans_up=cleans_up)


def _has_unconfirmed_steps(control: Control, call_id: CallId) -> bool:
    """Return whether only a second request has stopped its composition, and is unconfirmed."""
    cancels = control.store.traffic.cancels
    keys = [alone(call_id), steps_of(call_id, "")]
    return cancels.are_dropped(keys) == set(keys) and cancels.are_confirmed(keys) != set(keys)


def _cleans_up(control: Control, call: Call) -> bool:
    """Return whether the call of a cancelled composition still waits for its handlers."""
    return call.status is CallStatus.WAITING and control.store.traffic.canvases.is_closed(call.id)
