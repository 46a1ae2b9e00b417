"""Deletes the records of the ended runs that have some tags, as for a customer who has left.

A run is deleted as a whole if its first call has the tags, and no call has another value of them.
Any other run is *shared*: only its tagged calls and their descendants are deleted. A shared run
keeps the tags of the selector, because its other calls may still contain the data.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import plural
from flowctl.errors import Denied, InvalidInput, Refused, Unavailable
from flowctl.model.addresses import has_socket, queue_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Match, Selector, split_term
from flowctl.model.cluster.access import Right
from flowctl.model.ids import RunId
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.model.states import CallStatus
from flowctl.planning import tagged_calls
from flowctl.portable.tasks.runs import DeletedCalls
from flowctl.services import change_log
from flowctl.services.calls import retry_checks
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.object_names import scope
from flowctl.services.queues import backlog, stored_calls
from flowctl.services.records import call_changes, call_descent, send_warnings, tags
from flowctl.services.runs import (
    queued_item_tags,
    removed_failures,
    tagged_cancellations,
    unstarted_runs,
)
from flowctl.services.values import collection

SETTLING_TIMEOUT = 5.0
"""Seconds for which a deletion waits for the last calls of the runs that were just cancelled."""
_SETTLING_PAUSE = 0.1


class EndedWork(Struct, frozen=True):
    """The calls to delete from one run."""

    run_id: RunId
    calls: Sequence[Call]
    is_whole_run: bool


class TaggedDeletion(Struct, frozen=True):
    """What a deletion by tags will do."""

    selector: Selector
    ended: Sequence[EndedWork]
    open_runs: tuple[str, ...]
    shared_runs: tuple[str, ...]
    """Also those that `force` deletes as a whole."""

    @property
    def count(self) -> int:
        """The number of records to delete."""
        return sum(len(work.calls) for work in self.ended)


def delete(control: Control, selector: Selector, *, force: bool = False) -> DeletedCalls:
    """`prepare` a deletion, and carry it out."""
    return carry_out(control, prepare(control, selector, force=force))


def prepare(control: Control, selector: Selector, *, force: bool = False) -> TaggedDeletion:
    """Return what would be deleted; with `force`, that includes all calls of shared runs.

    Raises:
        InvalidInput: a tag has no name.
        Denied: the account may not delete records, or cannot see all tags.
        Refused: too many runs match.
    """
    _check(control, selector)
    queued_item_tags.record(control, selector)
    most = tagged_cancellations.MOST_RUNS
    matches = tags.matches(control, selector, most + 1)
    if len(matches) > most:
        raise Refused(f"more than {most:,} runs match", remedy="add another tag")
    open_runs = _await_cancelled(control, matches)
    ended = []
    shared_runs = []
    for run_id in (match.run_id for match in matches if match.run_id not in open_runs):
        run_calls = control.store.traffic.calls.run(run_id)
        own = _own_calls(control, selector, run_id, run_calls)
        is_whole_run = force or len(own) == len(run_calls)
        if not is_whole_run and _awaits_repair(control, own):
            open_runs.append(run_id)
            continue
        if len(own) < len(run_calls):
            shared_runs.append(run_id)
        ended.append(EndedWork(run_id, run_calls if is_whole_run else own, is_whole_run))
    return TaggedDeletion(selector, ended, tuple(open_runs), tuple(shared_runs))


def _check(control: Control, selector: Selector) -> None:
    if not selector or not all(split_term(term)[0] for term in selector):
        raise InvalidInput(
            "a deletion needs tags with their names", remedy="give a tag such as customer=17"
        )
    network = scope(control)
    control.may_write(Right.OPERATE, *([network] if network else control.limits()))
    account = control.store.accounts.cached
    if account and account.hides_payloads:
        raise Denied(
            f"nothing was deleted: {account.name} cannot see the tags that come from inputs",
            remedy="use an account whose payloads are not hidden",
        )


def _await_cancelled(control: Control, matches: Sequence[Match]) -> list[RunId]:
    """Return the runs that are open; those that are cancelled get some time to end."""
    cancels = control.store.traffic.cancels
    for _ in poll(_SETTLING_PAUSE, timeout=SETTLING_TIMEOUT):
        matches = [match for match in matches if _is_open(control, match)]
        if not cancels.find_cancelled([Cancellable(match.run_id) for match in matches]):
            break
    return [match.run_id for match in matches]


def _is_open(control: Control, match: Match) -> bool:
    """Return whether a run has a message left; even a cancelled one would get a new record."""
    traffic = control.store.traffic
    run_id = match.run_id
    state = traffic.runs.state(run_id)
    if state is None:
        first = unstarted_runs.read(control, [run_id], {run_id: match})[run_id].state
        return first is not None and first.status is not RunStatus.DONE
    if not state.has_ended or state.unrecorded:
        return True
    unsuccessful = traffic.calls.with_status(run_id, [CallStatus.CANCELLED])
    return any(tagged_calls.may_run(call) or _has_message(control, call) for call in unsuccessful)


def _has_message(control: Control, call: Call) -> bool:
    """Return whether a cancelled call that no worker has received is still delayed or queued."""
    if not (call.is_unrun and has_socket(call.socket)):
        return False
    if stored_calls.timer_of(control, call.id):
        return True
    queue = queue_of(*renamed_queues.present_sockets(control, [call])[call.id])
    with suppress(Denied, Unavailable):
        return backlog.locate(control, call.id, [queue]) is not None
    return False


def _own_calls(
    control: Control, selector: Selector, run_id: RunId, run_calls: Sequence[Call]
) -> list[Call]:
    """Return the calls that have the tags or follow from these, and have no other value of them."""
    receivers = control.store.tags.receivers(run_id)
    no_keys = {term: set[str]() for term in selector}
    tagged = tagged_cancellations.find_tagged(control, run_calls, receivers, no_keys) or frozenset()
    others = tagged_calls.other_tags({tag for tag, _ in receivers}, selector)
    if run_id in tagged and not others:
        return list(run_calls)
    of_others = tagged_calls.reachable(
        [call_id for tag, call_id in receivers if f"{tag.name}={tag.value}" in others],
        tagged_calls.later_calls(call_descent.links(control, run_calls)),
    )
    return [call for call in run_calls if call.id in tagged and call.id not in of_others]


def _awaits_repair(control: Control, calls: Sequence[Call]) -> bool:
    """Return whether the rest of a run may wait for the retry of one of these calls."""
    retries = control.store.traffic.retries
    failed, _ = retry_checks.by_dropped_retry(control, retries.find_pending(own_failures(calls)))
    return len(failed) > len(retries.find_omitted(failed))


def carry_out(control: Control, deletion: TaggedDeletion) -> DeletedCalls:
    """Delete the records, their dead letters, and the large values that only these have used.

    Raises:
        Refused: another person locked the processor of a call.
    """
    all_calls = [call for work in deletion.ended for call in work.calls]
    control.may_write(Right.OPERATE, *{call.network for call in all_calls} or control.limits())
    call_changes.check_locks(control, all_calls)
    _warn_of_schedules(control, deletion.selector)
    open_runs = list(deletion.open_runs)
    count = 0
    if deletion.ended:
        number = change_log.note(control, "remove", "flowctl delete calls --tag", (), "")
        with collection.deleting_released(control):
            for work in deletion.ended:
                state = control.store.traffic.runs.state(work.run_id)
                if state and not state.has_ended:  # it was retried during the confirmation
                    open_runs.append(work.run_id)
                else:
                    count += _delete_work(control, deletion.selector, work)
        control.store.journal.record_result(number, f"{plural(count, 'recorded call')} deleted")
    shared_runs = tuple(work.run_id for work in deletion.ended if not work.is_whole_run)
    return DeletedCalls(count, tuple(open_runs), shared_runs)


def _warn_of_schedules(control: Control, selector: Selector) -> None:
    schedule_filter = ScheduleFilter(network=scope(control), tags=selector)
    if count := control.store.schedules.count(schedule_filter):
        send_warnings.warn(
            f"the deletion leaves {plural(count, 'run-time schedule')} with these tags, whose"
            " arguments stay stored and start new runs; see `flowctl ls schedules --tag`"
        )


def _delete_work(control: Control, selector: Selector, work: EndedWork) -> int:
    traffic = control.store.traffic
    failed = [call for call in work.calls if call.status is CallStatus.FAILED]
    if not work.is_whole_run:  # its other failures have no dead letters
        _, failed = retry_checks.by_dropped_retry(control, failed)
    removed_failures.cancel(control, [call for call in failed if not call.is_caught])
    if any(call.status is not CallStatus.FINISHED for call in work.calls):
        # Workers still drop the cancelled IDs, so a later send with a key needs another one.
        present = renamed_queues.present_sockets(control, work.calls)
        for network in {network for network, _ in present.values()}:
            in_network = [call for call in work.calls if present[call.id][0] == network]
            traffic.keys.release(network, in_network)
    if work.is_whole_run:
        count = traffic.calls.delete(CallFilter(run_id=work.run_id))
        control.store.tags.forget(work.run_id)  # a run without records may have tags
        return count
    count = sum(traffic.calls.delete(CallFilter(call_id=call.id)) for call in work.calls)
    kept_names = [split_term(term)[0] for term in selector]
    control.store.tags.forget_received(work.run_id, [call.id for call in work.calls], kept_names)
    return count
