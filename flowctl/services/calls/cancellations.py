"""Cancels calls and runs, and waits until no worker can start them any more.

A cancellation has two steps, so that many cancellations wait only once: request all, then
`await_workers`. A request is a row in the database, which each worker confirms when it has read the
row (`confirmations.py`).
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from flowctl.base.clock import SystemClock
from flowctl.base.text.formatting import plural
from flowctl.broker.base import MAX_SEARCHED
from flowctl.errors import BrokerUnavailable, Denied, NotFound, Refused, StateDenied
from flowctl.model.addresses import processor_of
from flowctl.model.calls.call_queries import Cancelled, CancelledCall
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId, is_id
from flowctl.model.networks.flow import Track
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.calls.confirmations import Recipients, Request, await_unconfirmed, is_over
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import calls, queued
lazy from flowctl.services.queues import queues, stored_calls
lazy from flowctl.services.records import call_changes

CONFIRM_TIMEOUT = 10.0
"""Seconds within which workers must confirm a cancellation."""

_TOO_LATE = (TERMINAL - {CallStatus.CANCELLED}) | {CallStatus.WAITING}
"""The statuses of a call that was not cancelled; a waiting one counts only if it is not held."""
_MAY_HAVE_STEPS = (CallStatus.WAITING, CallStatus.CANCELLED)


def cancel(control: Control, name: str) -> CancelledCall:
    """Cancel a call or canvas, and return the outcome.

    Raises:
        NotFound: the name matches no call in the account's networks, and is not a whole ID.
        Refused: the call has ended, or its value waits in a join.
    """
    call_id = request(control, name)
    return outcome(control, call_id, await_workers(control, [call_id]))


def request(
    control: Control, name: str, *, interrupts: bool = True, awaited_by: Sequence[Call] = ()
) -> CallId:
    """Request the cancellation of a call or canvas, and return its ID.

    A queued call may have no record yet. Without `interrupts`, a running attempt may finish.
    A future step is in no queue either; the calls that it is `awaited_by` decide the rights.

    Raises:
        NotFound: the name matches no call, and is not a whole ID.
        Refused: the call has ended, or its value waits in a join.
    """
    control.refuse_readonly()
    control.refuse_caller()
    call: Call | None = None
    with suppress(*_ignorable_errors(name)):
        call = calls.find(control, name)
    call_id = call.id if call else CallId(name)
    cancels = control.store.traffic.cancels

    def act(*, is_waiting: bool) -> None:
        # A held call or a value in a join waits too; for these, `cancel_canvas` returns False.
        if not (is_waiting and cancels.cancel_canvas(call_id)):
            cancels.cancel(call_id, interrupts=interrupts)

    affected = [call] if call else [*awaited_by] or _find_queued(control, name)
    record = partial(_cancel_and_record, control, f"call/{call_id}", affected)
    is_waiting = call is not None and call.status is CallStatus.WAITING
    try:
        record(partial(act, is_waiting=is_waiting))
    except Refused as refusal:
        state = call and control.store.traffic.runs.state(call.run_id)
        if call and state and state.has_ended:  # no call is queued either
            remedy = f"flowctl cancel --run {call.id} gives up its failures" if state.failed else ""
            message = f"{refusal.message}, and its run is {state.status}"
            raise Refused(message, remedy=remedy) from refusal
        if is_waiting or not _has_just_composed(control, call_id):
            raise
        record(partial(act, is_waiting=True))
    return call_id


def _has_just_composed(control: Control, call_id: CallId) -> bool:
    """Return whether the function of a call has returned a composition since the call was read."""
    return any(map(_awaits_steps, control.store.traffic.calls.find([call_id])))


def _awaits_steps(call: Call) -> bool:
    return call.status is CallStatus.WAITING and call.started_at is not None


def request_run(control: Control, name: str) -> Cancelled:
    """Request the cancellation of a run, given by its ID or that of a call.

    An ID without any record is that of a send whose message is still queued.

    Raises:
        NotFound: the name matches no call, and is not a whole ID.
    """
    control.refuse_readonly()
    control.refuse_caller()
    recorded: list[Call] = []
    with suppress(*_ignorable_errors(name)):
        recorded = calls.run(control, name)
    run_id = recorded[0].run_id if recorded else RunId(name)
    act = partial(control.store.traffic.cancels.cancel_run, run_id)
    return _cancel_and_record(
        control, f"run/{run_id}", recorded or _find_queued(control, name), act
    )


def request_runs(control: Control, run_ids: Sequence[RunId]) -> list[Cancelled]:
    """Do the same as `request_run` for some hundred runs, given by their own IDs."""
    requested = {one.run_id: one for one in request_together(control, run_ids)}
    return [requested.get(run_id) or request_run(control, run_id) for run_id in run_ids]


def request_together(control: Control, run_ids: Sequence[RunId]) -> list[Cancelled]:
    """Request the cancellation of those of many runs that have a failed or open call on record.

    They share one transaction, and one entry of the history. A few runs are left to the caller.
    """
    if len(run_ids) <= call_changes.MOST_NAMED:
        return []
    control.refuse_readonly()
    control.refuse_caller()

    recorded = control.store.traffic.calls.of_runs(run_ids)
    unfinished = {call.run_id for call in recorded if _is_open_or_failed(call)}
    return _cancel_recorded_runs(control, [call for call in recorded if call.run_id in unfinished])


def _is_open_or_failed(call: Call) -> bool:
    has_failed = call.status is CallStatus.FAILED and not call.is_caught
    return has_failed or call.status not in TERMINAL


def _cancel_recorded_runs(control: Control, recorded: Sequence[Call]) -> list[Cancelled]:
    if not recorded:
        return []
    control.may_write(Right.SEND, *{call.network for call in recorded})
    run_ids = list(dict.fromkeys(call.run_id for call in recorded))

    def work() -> list[Cancelled]:
        requested = control.store.traffic.cancels.cancel_runs(run_ids)
        result = f"{plural(len(run_ids), 'run')} cancelled"
        call_changes.record(control, "cancel", "flowctl cancel --run", recorded, "", result)
        return requested

    return control.store.journal.run_locked(work)


def _find_queued(control: Control, name: str) -> list[Call]:
    """Return a call without a record, if the right to cancel it depends on where it waits."""
    if not control.networks and not control.store.flows.locks():
        return []

    control.may_write(Right.SEND, *control.limits())
    unsearched: set[str] | None = None
    try:
        if not control.networks:  # first: a queue may shrink meanwhile
            unsearched = _networks_with_long_queues(control)
        return [queued.find_first(control, name).call]
    except (NotFound, BrokerUnavailable) as error:
        # The cancellation of a token applies to all networks, that of an account only to its own.
        if control.networks:
            raise
        was_not_searched = isinstance(error, BrokerUnavailable) or error.remedy == queued.UNSEARCHED
        _check_locks_of(control, name, None if was_not_searched else unsearched)
        return []


def _networks_with_long_queues(control: Control) -> set[str] | None:
    """Return the networks with a queue of which a search reads only the front; None if unknown."""
    if control.settings.broker.startswith("embedded:"):
        return set()
    with suppress(Denied):
        rows = queues.list_with_orphans(control)
        return {row.network for row in rows if (row.ready or 0) > MAX_SEARCHED}
    return None


def _check_locks_of(control: Control, name: str, networks: set[str] | None) -> None:
    """Refuse to cancel a call that may wait in these networks, or in any, if one has a lock."""
    try:
        for lock in control.store.flows.locks():
            locks_cluster = not lock.network
            if networks is None or lock.network in networks or (networks and locks_cluster):
                change_log.check_locks(control, [lock.key], lock.network)
    except Refused as error:
        message = f"cannot find out where call {name} waits, and {error.message}"
        raise Refused(message, remedy=error.remedy) from error


def check_locks(control: Control, call_id: str) -> None:
    """Raise the refusal of a `request` again if a lock protects its call, which has not ended."""
    affected = control.store.traffic.calls.find([call_id]) or _find_queued(control, call_id)
    call_changes.check_locks(control, [call for call in affected if call.status not in TERMINAL])


def _cancel_and_record[T](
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


def await_workers(control: Control, requested: Sequence[Request]) -> tuple[str, ...]:
    """Wait until no worker will start what was requested to be cancelled.

    Returns the workers that did not confirm it.
    """
    until = SystemClock.monotonic() + CONFIRM_TIMEOUT
    unconfirmed = await_unconfirmed(control, requested, until)
    if with_steps := cancel_late_waits(control, requested):
        unconfirmed |= await_unconfirmed(control, with_steps, until)
    return tuple(sorted(unconfirmed))


def cancel_late_waits(control: Control, requested: Sequence[Request]) -> list[CallId]:
    """End the waits that calls have begun before their workers confirmed the cancellation.

    Returns the calls that need a second confirmation: the cancellations of their steps are newer
    than the request.
    """
    ids = [id_ for request in requested for id_ in _single_calls(request)]
    records = control.store.traffic.calls.find(ids) if ids else []
    for call in records:
        if call.status is CallStatus.WAITING:
            _cancel_late_wait(control, call)
    return [call.id for call in records if call.started_at and call.status in _MAY_HAVE_STEPS]


def _single_calls(requested: Request) -> Sequence[CallId]:
    return (requested.only or ()) if isinstance(requested, Cancelled) else [requested]


def _cancel_late_wait(control: Control, call: Call) -> None:
    """End the composition or the wait in a join that a call has begun during its cancellation.

    The request for the call itself stops neither the composition nor the wait.
    """
    cancels = control.store.traffic.cancels
    with suppress(Refused):  # `outcome` reports that
        if _awaits_steps(call):
            cancels.cancel_canvas(call.id)
        elif not stored_calls.held_queue(control, call.id):
            cancels.cancel(call.id)


def run_outcome(control: Control, cancelled: Cancelled, unconfirmed: tuple[str, ...]) -> Cancelled:
    """Return what became of a run after its cancellation; `unconfirmed` is from `await_workers`."""
    if cancelled.was_done:
        return cancelled
    traffic = control.store.traffic
    if cancelled.only is None:
        cleans_up = _run_cleans_up(control, cancelled.run_id)
    else:
        cleans_up = any(_cleans_up(control, call) for call in traffic.calls.find(cancelled.only))
    return replace(
        cancelled,
        unconfirmed=_unconfirmed_for(control, cancelled, unconfirmed),
        cleans_up=cleans_up,
        may_have_run=_may_have_run(control, cancelled.run_id),
    )


def _may_have_run(control: Control, id_: str) -> bool:
    """Return whether a cancelled call or run may have succeeded earlier, without a record."""
    traffic = control.store.traffic
    if traffic.calls.find([id_]) or traffic.runs.state(id_):
        return False
    untracked = {
        (processor.network, processor.name)
        for processor in control.store.flows.processors()
        if processor.spec.track is not Track.ALL
    }
    if not untracked or stored_calls.timer_of(control, id_):
        return False
    sent = traffic.run_search.tagged_send(id_)
    return sent is None or (sent.network, processor_of(sent.socket)) in untracked


def _run_cleans_up(control: Control, run_id: RunId) -> bool:
    """Return whether a cancelled run has handlers left to run, or calls that these have sent."""
    traffic = control.store.traffic
    state = traffic.runs.state(run_id)
    if state is None or state.has_ended:
        return False
    if state.compositions:  # the cancellation has ended all others
        return True
    ancestors = traffic.calls.find([group.call for group in state.waits])
    while ancestors and not any(call.is_handler for call in ancestors):
        ancestors = traffic.calls.find(sorted({call.parent for call in ancestors}))
    with suppress(StateDenied):  # an account that may only call
        return bool(ancestors) or any(sent.cleans_up for sent in traffic.runs.unrecorded(run_id))
    return bool(ancestors)


def outcome(control: Control, call_id: CallId, unconfirmed: tuple[str, ...] = ()) -> CancelledCall:
    """Return what became of a call after its cancellation; `unconfirmed` is from `await_workers`.

    Raises:
        NotFound: it is in none of the account's networks.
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

    unconfirmed = (
        () if call and is_over(control, call) else _unconfirmed_for(control, call_id, unconfirmed)
    )
    return CancelledCall(
        id=call_id,
        call=call,
        unconfirmed=unconfirmed,
        cleans_up=cleans_up,
        only_in=() if call else check_reach(control, "call", call_id),
        may_have_run=not (call or is_held) and _may_have_run(control, call_id),
    )


def check_reach(control: Control, kind: str, id_: str) -> tuple[str, ...]:
    """Return the networks of a limited account if the cancelled call or run may be in another.

    The cancellation of such an account applies only to its networks.

    Raises:
        NotFound: a complete search has not found it in these. The cancellation stays stored.
    """
    networks = control.store.accounts.limits()
    if not networks or control.store.traffic.runs.state(id_):
        return ()

    try:
        queued.find_first(control, id_)
    except BrokerUnavailable:
        return networks
    except NotFound as error:
        if error.remedy == queued.UNSEARCHED or _networks_with_long_queues(control) != set():
            return networks
        message = f'{kind} "{id_}" not found in {", ".join(networks)}'
        raise NotFound(
            kind, id_, message=f"{message}, and this account cancels nothing elsewhere"
        ) from error
    return ()


def _unconfirmed_for(
    control: Control, requested: Request, unconfirmed: Sequence[str]
) -> tuple[str, ...]:
    """Return the unconfirmed workers, without those that only other requests concern."""
    return tuple(sorted(Recipients(control).concerned(unconfirmed, [requested])))


def _cleans_up(control: Control, call: Call) -> bool:
    """Return whether the call of a cancelled composition still waits for its handlers."""
    return call.status is CallStatus.WAITING and control.store.traffic.canvases.is_closed(call.id)
