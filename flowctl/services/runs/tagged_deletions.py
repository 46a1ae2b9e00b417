"""Deletes the records of the ended runs that have some tags, as for a customer who has left.

A run is deleted as a whole if its first call or all its steps have the tags, and no call has
another value of them. Any other run is *shared*: only its tagged calls are deleted, with their
descendants and later steps. A shared run keeps the tags of the selector, because its other calls
may still contain the data.
"""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec import Struct

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import plural
from flowctl.errors import Denied, StateDenied, Unavailable
from flowctl.model.addresses import has_socket, queue_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.tag_requests import TagAction, check_selector, digest
from flowctl.model.calls.tags import Match, Selector, Tag, split_term
from flowctl.model.cluster.access import Right
from flowctl.model.ids import RunId
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.portable.tasks.runs import DeletedCalls
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.planning import passed_tags, tagged_calls
lazy from flowctl.planning.descent import OF_TAGS
lazy from flowctl.services import change_log
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import backlog, stored_calls
lazy from flowctl.services.records import call_changes, call_descent, send_warnings, tags
lazy from flowctl.services.repairs import removed_failures, retry_checks
lazy from flowctl.services.runs import queued_item_tags, related_calls, tag_requests, unstarted_runs
lazy from flowctl.services.values import collection

SETTLING_TIMEOUT = 5.0
"""Seconds for which a deletion waits for the last calls of the runs that were just cancelled."""
SCHEDULER_TIMEOUT = 20.0
"""Seconds for which an application waits until the scheduler has erased the ended runs."""
_SETTLING_PAUSE = 0.1
_COMMAND = "flowctl delete calls --tag"


class EndedWork(Struct, frozen=True):
    """The calls to delete from one run."""

    run_id: RunId
    calls: Sequence[Call]
    is_whole_run: bool
    events: Sequence[Call]
    """The events that these calls have received; each is in the run of its sender."""


class TaggedDeletion(Struct, frozen=True):
    """What a deletion by tags will do."""

    selector: Selector
    ended: Sequence[EndedWork]
    open_runs: tuple[str, ...]
    shared_runs: tuple[str, ...]
    """Also those that `force` deletes as a whole."""
    is_forced: bool

    @property
    def count(self) -> int:
        """The number of records to delete."""
        return len(_ids_of(self.ended))


def delete(control: Control, selector: Selector, *, force: bool = False) -> DeletedCalls:
    """`prepare` a deletion, and carry it out."""
    return carry_out(control, prepare(control, selector, force=force))


def prepare(control: Control, selector: Selector, *, force: bool = False) -> TaggedDeletion:
    """Return what would be deleted; with `force`, that includes all calls of shared runs.

    Raises:
        InvalidInput: a tag has no name.
        Denied: the account may not delete records, or cannot see all tags.
    """
    _check(control, selector)
    queued_item_tags.record(control, selector)
    matches = tags.all_matches(control, selector)
    _await_cancelled(control, matches)
    return plan(control, selector, matches, force=force)


def plan(
    control: Control, selector: Selector, matches: Sequence[Match], *, force: bool
) -> TaggedDeletion:
    """Return what can be deleted now of some matching runs."""
    ended = []
    open_runs = []
    shared_runs = []
    for portion in tags.portions(matches):
        open_ids = {match.run_id for match in _open_among(control, portion)}
        open_runs += [match.run_id for match in portion if match.run_id in open_ids]
        ids = [match.run_id for match in portion if match.run_id not in open_ids]

        recorded = control.store.traffic.calls.of_runs(ids)
        by_run = tagged_calls.by_run(recorded)
        receivers = control.store.tags.receivers_in(ids)
        events_by_wait = related_calls.received_events(control, recorded)

        for run_id in ids:
            run_calls = by_run[run_id]
            own = _own_calls(control, selector, run_id, run_calls, receivers[run_id])
            is_whole_run = force or len(own) == len(run_calls)
            calls = run_calls if is_whole_run else own
            events = [events_by_wait[call.id] for call in calls if call.id in events_by_wait]

            is_delivering = any(event.status not in TERMINAL for event in events)
            if is_delivering or (not is_whole_run and _awaits_repair(control, own)):
                open_runs.append(run_id)
                continue
            if len(own) < len(run_calls):
                shared_runs.append(run_id)
            ended.append(EndedWork(run_id, calls, is_whole_run, events))
    return TaggedDeletion(selector, ended, tuple(open_runs), tuple(shared_runs), force)


def _check(control: Control, selector: Selector) -> None:
    check_selector(TagAction.DELETE, selector)
    network = scope(control)
    right = Right.SEND if control.is_application else Right.OPERATE
    control.may_write(right, *([network] if network else control.limits()))
    account = control.store.accounts.cached
    if account and account.hides_payloads:
        raise Denied(
            f"nothing was deleted: {account.name} cannot see the tags that come from inputs",
            remedy="use an account whose payloads are not hidden",
        )


def _await_cancelled(control: Control, matches: Sequence[Match]) -> None:
    """Give the runs that are cancelled some time to end."""
    cancels = control.store.traffic.cancels
    for _ in poll(_SETTLING_PAUSE, timeout=SETTLING_TIMEOUT):
        matches = [one for some in tags.portions(matches) for one in _open_among(control, some)]
        if not cancels.find_cancelled([Cancellable(match.run_id) for match in matches]):
            break


def _open_among(control: Control, matches: Sequence[Match]) -> list[Match]:
    states = control.store.traffic.runs.states([match.run_id for match in matches])
    return [match for match in matches if _is_open(control, match, states.get(match.run_id))]


def _is_open(control: Control, match: Match, state: RunState | None) -> bool:
    """Return whether a run has a message left; even a cancelled one would get a new record."""
    traffic = control.store.traffic
    run_id = match.run_id
    if state is None:
        first = unstarted_runs.read(control, [run_id], {run_id: match})[run_id].state
        return first is not None and first.status is not RunStatus.DONE
    if not state.has_ended or state.unrecorded:
        return True
    if state.status is RunStatus.DONE and not state.cancelled:
        return False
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
    control: Control,
    selector: Selector,
    run_id: RunId,
    run_calls: Sequence[Call],
    receivers: Sequence[tuple[Tag, str]],
) -> list[Call]:
    """Return the calls that have the tags or follow from these, and have no other value of them."""
    others = tagged_calls.other_tags({tag for tag, _ in receivers}, selector)
    of_first = [tag for tag, call_id in receivers if call_id == run_id]
    if not others and all(
        any(tagged_calls.matches(tag, term) for tag in of_first) for term in selector
    ):
        return list(run_calls)

    no_keys = {term: set[str]() for term in selector}
    later_steps = passed_tags.certain(
        passed_tags.passed(run_calls, receivers, _canvases(control, run_calls))
    )
    with_steps = [*receivers, *later_steps]
    tagged = call_descent.find_tagged(control, run_calls, with_steps, no_keys) or frozenset()
    if run_id in tagged and not others:
        return list(run_calls)

    descent = call_descent.of_calls(control, run_calls)
    of_others = descent.followers(tagged_calls.other_receivers(receivers, selector), OF_TAGS)
    handlers = related_calls.handlers_of(run_calls, tagged - of_others)
    own = (tagged | descent.followers(handlers, OF_TAGS)) - of_others

    # The call of a sent composition has no tag, but has the arguments of its steps.
    if own and not others and all(call.id in own for call in run_calls if has_socket(call.socket)):
        return list(run_calls)
    return [call for call in run_calls if call.id in own]


def _canvases(control: Control, run_calls: Sequence[Call]) -> list[Canvas]:
    """Return the stored compositions of an ended run; they have the steps that were never sent."""
    ids = [call.id for call in run_calls if call.outputs and call.status is not CallStatus.FINISHED]
    with suppress(StateDenied):
        return control.store.traffic.canvases.find(ids) if ids else []
    return []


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
    call_changes.check_locks(control, all_calls)
    _warn_of_schedules(control, deletion.selector)

    if control.is_application:
        count, reopened = _erase_by_scheduler(control, deletion)
    else:
        control.may_write(Right.OPERATE, *{call.network for call in all_calls} or control.limits())
        count, reopened = _erase_now(control, deletion)

    shared_runs = tuple(work.run_id for work in deletion.ended if not work.is_whole_run)
    return DeletedCalls(count, (*deletion.open_runs, *reopened), shared_runs)


def _erase_now(control: Control, deletion: TaggedDeletion) -> tuple[int, list[RunId]]:
    selector = deletion.selector
    request = tag_requests.stored(control, TagAction.DELETE, selector, force=deletion.is_forced)
    erase_expired(control, selector, control.clock.now())
    if not deletion.ended:
        with request:
            return 0, []

    number = change_log.note(control, "remove", _COMMAND, (), "")
    with collection.deleting_released(control), request:
        count, reopened = erase(control, selector, deletion.ended)
    control.store.journal.record_result(number, f"{plural(count, 'recorded call')} deleted")
    return count, reopened


def _erase_by_scheduler(control: Control, deletion: TaggedDeletion) -> tuple[int, list[RunId]]:
    """Do the same as `erase` by a request; the runs that are not erased in time count as open."""
    traffic = control.store.traffic
    ids = tag_requests.store(control, TagAction.DELETE, deletion.selector, force=deletion.is_forced)
    change_log.note(control, "remove", _COMMAND, (), "requested")
    if not deletion.ended:
        return 0, []

    for _ in poll(_SETTLING_PAUSE, timeout=SCHEDULER_TIMEOUT):
        if not traffic.tag_requests.await_first_pass(ids):
            break

    planned = _ids_of(deletion.ended)
    left = {call.id for call in traffic.calls.find(planned)}
    runs = [work.run_id for work in deletion.ended if not left.isdisjoint(_ids_of([work]))]
    return len(planned) - len(left), runs


def _ids_of(works: Sequence[EndedWork]) -> list[str]:
    return list({call.id for work in works for call in (*work.calls, *work.events)})


def erase(
    control: Control, selector: Selector, works: Sequence[EndedWork]
) -> tuple[int, list[RunId]]:
    """Delete ended work; return the number of its records, and the runs that are open again."""
    traffic = control.store.traffic
    count = 0
    reopened = []
    for portion in tags.portions(works):
        states = traffic.runs.states([work.run_id for work in portion])
        retried = {state.id for state in states.values() if not state.has_ended}
        reopened += sorted(retried)

        ended = [work for work in portion if work.run_id not in retried]
        _delete_work(control, selector, ended)
        # Not the rows that this process has deleted: the scheduler may have been faster.
        planned = _ids_of(ended)
        count += len(planned) - len(traffic.calls.find(planned))
    return count, reopened


def erase_expired(control: Control, selector: Selector, before: datetime) -> None:
    """Erase what the records of due times have kept of earlier runs whose calls have expired."""
    digests = [digest(*split_term(term)) for term in selector]
    for network in [scope(control)] if scope(control) else control.limits() or [""]:
        control.store.due_records.erase_tagged(network, digests, before)


def _warn_of_schedules(control: Control, selector: Selector) -> None:
    schedule_filter = ScheduleFilter(network=scope(control), tags=selector)
    if count := control.store.schedules.count(schedule_filter):
        send_warnings.warn(
            f"the deletion leaves {plural(count, 'run-time schedule')} with these tags, whose"
            " arguments stay stored and start new runs; see `flowctl ls schedules --tag`"
        )


def _delete_work(control: Control, selector: Selector, works: Sequence[EndedWork]) -> None:
    traffic = control.store.traffic
    _end_failures(control, works)

    # The tags go last: by them, a deletion that was interrupted finds the rest.
    for event in (event for work in works for event in work.events):
        traffic.calls.delete(CallFilter(call_id=event.id))

    if whole := [work.run_id for work in works if work.is_whole_run]:
        traffic.calls.delete_runs(whole)
        control.store.tags.forget(whole)  # a run without records may have tags

    kept_names = [split_term(term)[0] for term in selector]
    for work in (work for work in works if not work.is_whole_run):
        ids = [call.id for call in work.calls]
        for id_ in reversed(ids):  # a call is found through its ancestors
            traffic.calls.delete(CallFilter(call_id=id_))
        control.store.tags.forget_received(work.run_id, ids, kept_names)


def _end_failures(control: Control, works: Sequence[EndedWork]) -> None:
    """Delete the dead letters of work, and free its keys."""
    failed: list[Call] = []
    unsuccessful: list[Call] = []
    for work in works:
        own = [call for call in work.calls if call.status is CallStatus.FAILED]
        # The other failures of a shared run have no dead letters.
        failed += own if work.is_whole_run else retry_checks.by_dropped_retry(control, own)[1]
        if any(call.status is not CallStatus.FINISHED for call in work.calls):
            unsuccessful += work.calls
    removed_failures.cancel(control, [call for call in failed if not call.is_caught])

    # Workers still drop the cancelled IDs, so a later send with a key needs another one.
    present = renamed_queues.present_sockets(control, unsuccessful)
    for network in {network for network, _ in present.values()}:
        in_network = [call for call in unsuccessful if present[call.id][0] == network]
        control.store.traffic.keys.release(network, in_network)
