"""Cancels by tags: the whole runs that have them, or only the calls that received them.

One run may have several values of a tag: a task sends one call with `order=11` and one with
`order=12`. To cancel that run for `order=12` would also end the work of `order=11`, so the user
must choose between the whole run and only the tagged calls. `planning/tagged_calls.py` has the
rules.
"""

import logging
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from contextlib import suppress

from msgspec import Struct

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import NotFound, Refused, StateDenied
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tag_requests import TagAction, TagRequest, check_selector
from flowctl.model.calls.tags import Selector
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.records.call_changes import MOST_NAMED
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.calls import calls, cancellations, confirmations
lazy from flowctl.services.records import call_descent, send_warnings, tags
lazy from flowctl.services.repairs import failed_calls, removed_failures
lazy from flowctl.services.runs import (
    later_steps,
    own_work,
    queued_item_tags,
    run_cancellations,
    sibling_steps,
    tag_requests,
)

log = logging.getLogger("flowctl")

_NOTHING_CANCELLED = "nothing was cancelled: "


class OpenRun(Struct, frozen=True, kw_only=True):
    """A run that may have calls left: one that a selector has matched, or that continues one."""

    id: RunId
    calls: Sequence[Call]
    tagged: frozenset[str] | None
    """The calls that received the tags or have the key, with their descendants and later steps.

    None if that is not recorded.
    """
    others: Sequence[str]
    """Other work that ends with the run, such as `order=11` if the selector is `order=12`."""
    other_receivers: frozenset[str]
    """The calls that received other values of the tags."""

    @property
    def is_all_tagged(self) -> bool:
        """Whether its first call is tagged, so that all its calls are."""
        return self.id in (self.tagged or ())

    @property
    def has_others_in_tagged(self) -> bool:
        """Whether a call with another value follows from a tagged one, and so counts as tagged."""
        return not self.other_receivers.isdisjoint(self.tagged or ())


def cancel(
    control: Control, selector: Selector, *, only_tagged: bool = False, force: bool = False
) -> list[Cancelled]:
    """Cancel the `open_runs` of a selector, or only their tagged calls, and return the outcomes.

    The request is stored even if no run is open, because a call may get the tags later.

    Raises:
        Refused: a run also contains other work, and neither option is set.
    """
    is_forced = force and not only_tagged
    runs = open_runs(control, selector)
    if (others := other_work(runs)) and not (only_tagged or force):
        remedy = "set `force` to cancel the whole runs"
        if can_spare(control, runs):
            remedy = (
                "set `only_tagged` to cancel only the tagged calls, or `force` for the whole runs"
            )
        raise Refused(f"nothing was cancelled: that would also end {others}", remedy=remedy)

    # Before the request is stored, which a refusal must not leave behind.
    requested = request_tagged(control, runs) if only_tagged else []
    with tag_requests.stored(control, TagAction.CANCEL, selector, force=is_forced):
        if not only_tagged:
            requested = _request_whole(control, runs)
    silent = await_workers(control, requested)
    return run_cancellations.run_outcomes(control, requested, silent)


def cancel_own_work(
    control: Control, selector: Selector, *, force: bool = False
) -> list[Cancelled]:
    """Cancel the tagged calls of each open run, or with `force` the whole runs; maybe none.

    Raises:
        Refused: other work of a run would end too. The calls of the other runs are cancelled.
    """
    # First, so that the result has the runs that a worker then ends by the request.
    runs = open_runs(control, selector)
    spared = {} if force else _with_other_work(control, runs)

    with tag_requests.stored(control, TagAction.CANCEL, selector, force=force, spared=spared):
        requested, refusals = _request_each(control, runs, spared, force=force)
        silent = await_workers(control, requested)
        outcomes = _in_time(control, run_cancellations.run_outcomes(control, requested, silent))
        if refusals:
            message = first_of([refusal.message for refusal in refusals])
            cancelled = f"; the work in {plural(len(outcomes), 'other run')} was cancelled"
            raise Refused(message + cancelled * bool(outcomes), remedy=refusals[0].remedy)
    return outcomes


def cancel_stored(
    control: Control, request: TagRequest, run_ids: Sequence[RunId], spared: Container[str]
) -> None:
    """Apply a stored request to some of its runs, without waiting for the workers."""
    runs = [run for run in _open_among(control, request.selector, run_ids) if run.id not in spared]
    whole = [Cancellable(run.id, run_id=run.id, cleans_up=False) for run in runs]
    cancelled = control.store.traffic.cancels.find_cancelled(whole)

    left = [run for run in runs if run.id not in cancelled]
    refused = {} if request.is_forced else _with_other_work(control, left)
    # No program learns of a refusal here, so the tagged work must not continue.
    mixed = (run for run in left if run.id in refused)
    withheld = {id_ for run in mixed for id_ in _calls_to_withhold(control, request.selector, run)}
    if withheld:
        control.store.traffic.tag_requests.withhold(withheld)

    requested, refusals = _request_each(control, left, refused, force=request.is_forced)
    cancellations.cancel_late_waits(control, requested)
    # Also those cancelled earlier: their program may have ended, or lack the right.
    removed_failures.cancel_in_runs(control, [run.id for run in runs])

    for refusal in refusals:
        log.warning("a cancellation by tags stops only the tagged calls: %s", refusal.message)


def _calls_to_withhold(control: Control, selector: Selector, run: OpenRun) -> set[str]:
    """Return the tagged calls that may still run, without the work of others among them."""
    if run.tagged is None:
        return set()

    finished = {call.id for call in run.calls if call.status is CallStatus.FINISHED}
    if run.has_others_in_tagged:
        return (
            own_work.find(control, selector, run.calls, run.tagged, run.other_receivers) - finished
        )

    sent = control.store.traffic.runs.unrecorded(run.id)
    return {*(run.tagged - finished), *(call.id for call in sent if call.parent in run.tagged)}


def _with_other_work(control: Control, runs: Sequence[OpenRun]) -> dict[str, Refused]:
    """Return the runs in which other work would end with the tagged calls, with the refusals."""
    refusals: dict[str, Refused] = {}
    for run in runs:
        try:
            _refuse_mixed(run)
            refuse_tagged(control, [run])
        except Refused as refusal:
            refusals[run.id] = _continuing(run, refusal)
    return refusals


def _request_each(
    control: Control, runs: Sequence[OpenRun], spared: Mapping[str, Refused], *, force: bool
) -> tuple[list[Cancelled], list[Refused]]:
    """Request the cancellation in each run that is not spared; with `force`, of the whole run."""
    requested: list[Cancelled] = []
    refusals = list(spared.values())
    chosen = [run for run in runs if run.id not in spared]
    together = _request_together(control, [run for run in chosen if force or run.is_all_tagged])
    run_of = _runs_by_call(runs)

    for run in chosen:
        try:
            if force or run.is_all_tagged:
                requested.append(together.get(run.id) or cancellations.request_run(control, run.id))
            else:
                requested.append(_request_calls(control, run, run_of))
        except Refused as refusal:
            refusals.append(_continuing(run, refusal))
    return [outcome for outcome in requested if _has_effect(outcome)], refusals


def _request_whole(control: Control, runs: Sequence[OpenRun]) -> list[Cancelled]:
    portions = tags.portions([run.id for run in runs])
    return [one for portion in portions for one in cancellations.request_runs(control, portion)]


def _request_together(control: Control, runs: Sequence[OpenRun]) -> dict[RunId, Cancelled]:
    """Request the cancellation of many whole runs, except in a portion that has a refusal."""
    requested: list[Cancelled] = []
    for portion in tags.portions(runs):
        if len(portion) > MOST_NAMED:
            with suppress(Refused):
                requested += _request_whole(control, portion)
    return {one.run_id: one for one in requested}


def _runs_by_call(runs: Sequence[OpenRun]) -> dict[str, RunId]:
    return {call.id: run.id for run in runs for call in run.calls}


def _continuing(run: OpenRun, refusal: Refused) -> Refused:
    reason = refusal.message.removeprefix(_NOTHING_CANCELLED)
    return Refused(f"run {run.id} continues: {reason}", remedy=refusal.remedy)


def await_workers(control: Control, requested: Sequence[Cancelled]) -> tuple[str, ...]:
    """Wait until the workers know a stored request; return those that did not confirm its runs."""
    if requested:
        return cancellations.await_workers(control, requested)

    # A step may get the tags at any moment.
    confirmations.await_network(control, scope(control), cancellations.CONFIRM_TIMEOUT)
    return ()


def _in_time(control: Control, outcomes: Sequence[Cancelled]) -> list[Cancelled]:
    """Return the cancellations that have stopped work, and warn of the others."""
    traffic = control.store.traffic
    states = traffic.runs.states(outcome.run_id for outcome in outcomes if outcome.only is None)
    late = {id_ for id_, state in states.items() if state.status is RunStatus.DONE}
    finished = traffic.retries.find_finished([id_ for one in outcomes for id_ in one.only or ()])
    late |= {one.run_id for one in outcomes if one.only and finished.issuperset(one.only)}
    if late:
        send_warnings.warn(
            f"the work in {plural(len(late), 'run')} finished before its cancellation took effect: "
            + first_of(sorted(late))
        )
    return [outcome for outcome in outcomes if outcome.run_id not in late]


def _refuse_mixed(run: OpenRun) -> None:
    if run.has_others_in_tagged:
        raise Refused(
            f"its tagged calls also have the work of {other_work([run])}",
            remedy="set `force` to cancel the whole run",
        )


def other_work(runs: Sequence[OpenRun]) -> str:
    """Return what the selector does not name, but ends with these runs; empty if nothing."""
    others = list(dict.fromkeys(text for run in runs for text in run.others))
    return first_of(others) if others else ""


def can_spare(control: Control, runs: Sequence[OpenRun]) -> bool:
    """Return whether `request_tagged` would be accepted, and leave all `other_work` running."""
    try:
        refuse_tagged(control, runs)
    except Refused:
        return False
    return not any(run.has_others_in_tagged for run in runs)


def refuse_tagged(control: Control, runs: Sequence[OpenRun]) -> None:
    """Refuse to cancel only the tagged calls of runs, if other calls would end with them.

    Raises:
        Refused: other calls would end, or it is not known which calls are tagged or would end.
    """
    for run in runs:
        if run.tagged is None:
            raise Refused(
                f"{_NOTHING_CANCELLED}an earlier release has tagged run {run.id}, "
                "without its calls",
                remedy=f"cancel them by their IDs: flowctl trace {run.id}",
            )
        if run.is_all_tagged and not run.other_receivers:
            continue
        if reason := _effect_on_steps(control, run, run.tagged):
            raise Refused(
                f"{_NOTHING_CANCELLED}a tagged call is a step of a composition, and {reason}",
                remedy=f"cancel the whole run: flowctl cancel --run {run.id}; an item ends alone "
                'only in a map with omit_cancelled=True, or with on_failure="keep" or "omit"',
            )


def _effect_on_steps(control: Control, run: OpenRun, tagged: frozenset[str]) -> str:
    try:
        layout = sibling_steps.read_layout(control, run.calls, tagged)
    except StateDenied:
        pointers = (read_pointer(call.canvas) for call in run.calls if call.id in tagged)
        is_step = any(pointer and pointer.canvas not in tagged for pointer in pointers)
        return "this account may not read which other steps would end with it" if is_step else ""

    ended = layout.ended_with(tagged, run.other_receivers)
    return f"{plural(len(ended), 'other step')} would end with it" if ended else ""


def open_runs(control: Control, selector: Selector) -> list[OpenRun]:
    """Return the runs that match a selector and may have calls left, newest first.

    If a join by a field continues a run in another one, that counts, too.

    Raises:
        InvalidInput: the selector is empty.
    """
    control.refuse_readonly()
    check_selector(TagAction.CANCEL, selector)
    queued_item_tags.record(control, selector)
    return _open_among(control, selector, tags.runs(control, selector, tags.ALL))


def _open_among(control: Control, selector: Selector, run_ids: Sequence[RunId]) -> list[OpenRun]:
    """Return the `open_runs` that follow from these matching runs."""
    keyed_calls = {
        term: {call.id for call in control.store.tags.keyed_calls(term)} for term in selector
    }
    open_by_id: dict[RunId, OpenRun] = {}
    matching = set(run_ids)
    for portion in tags.portions(run_ids):
        calls_by_run = _without_ended(control, portion)
        plain = _plain_runs(control, keyed_calls, calls_by_run)
        for run_id in calls_by_run:
            for run in plain.get(run_id) or _open_runs_from(control, run_id, keyed_calls, matching):
                known = open_by_id.get(run.id)
                open_by_id[run.id] = _combined(known, run) if known else run
    return list(open_by_id.values())


def _without_ended(control: Control, run_ids: Sequence[RunId]) -> dict[RunId, list[Call]]:
    """Return the calls of the runs that are open or continue in another, in a few queries."""
    traffic = control.store.traffic
    states = traffic.runs.states(run_ids)
    # Those with failures need a cancellation also if they are not open.
    with_failures = {id_ for id_, state in states.items() if state.failed}
    open_ids = traffic.open_runs.among(set(run_ids) - with_failures, states)
    by_run = tagged_calls.by_run(traffic.calls.of_runs(run_ids))
    return {
        id_: by_run[id_]
        for id_ in run_ids
        if tagged_calls.needs_cancellation(states.get(id_), by_run[id_], is_open=id_ in open_ids)
        or any(call.status is CallStatus.JOINED for call in by_run[id_])
    }


def _plain_runs(
    control: Control, keyed_calls: dict[str, set[CallId]], calls_by_run: dict[RunId, list[Call]]
) -> dict[RunId, list[OpenRun]]:
    """Return `_open_runs_from` for the usual runs, without a query for each.

    Their first calls have received the tags, and they contain no other work.
    """
    selector = tuple(keyed_calls)
    keyed = set[str]().union(*keyed_calls.values())
    plain = {}
    for run_id, receivers in control.store.tags.receivers_in(calls_by_run).items():
        run_calls = calls_by_run[RunId(run_id)]
        ids = frozenset(call.id for call in run_calls)
        of_first = [tag for tag, call_id in receivers if call_id == run_id]
        is_tagged = run_id in ids and all(
            any(tagged_calls.matches(tag, term) for tag in of_first) for term in selector
        )
        may_have_others = (
            not keyed.isdisjoint(ids)
            or any(call.status is CallStatus.JOINED for call in run_calls)
            or (len(receivers) > 1 and tagged_calls.other_receivers(receivers, selector))
        )
        if is_tagged and not may_have_others:
            run = OpenRun(
                id=RunId(run_id),
                calls=run_calls,
                tagged=ids,
                others=(),
                other_receivers=frozenset(),
            )
            plain[run.id] = [run]
    return plain


def _combined(first: OpenRun, second: OpenRun) -> OpenRun:
    """Merge two results for one run, in which two matching runs continue."""
    tagged = None if first.tagged is None or second.tagged is None else first.tagged | second.tagged
    return OpenRun(
        id=first.id,
        calls=first.calls,
        tagged=tagged,
        others=[*first.others, *second.others],
        other_receivers=first.other_receivers | second.other_receivers,
    )


def _open_runs_from(
    control: Control, run_id: RunId, keyed_calls: dict[str, set[CallId]], matching: set[RunId]
) -> list[OpenRun]:
    """Return a run and those that continue it, if they are open.

    `keyed_calls` has, for each term, the calls that were sent with it as their key.
    """
    traced: list[Call] = []
    with suppress(NotFound):
        traced = calls.with_continuing(control, calls.run(control, run_id))
    runs: dict[RunId, list[Call]] = {run_id: []}
    for call in traced:
        runs.setdefault(call.run_id, []).append(call)
    states = control.store.traffic.runs.states(runs)
    open_ids = control.store.traffic.open_runs.among(runs, states)
    open_calls = {
        id_: own
        for id_, own in runs.items()
        if tagged_calls.needs_cancellation(states.get(id_), own, is_open=id_ in open_ids)
    }
    if not open_calls:
        return []

    receivers = [row for id_ in runs for row in control.store.tags.receivers(id_)]
    with_key = {run_id, *(call.id for call in traced)} & set[str]().union(*keyed_calls.values())
    keyed_in_run = {term: with_key & ids for term, ids in keyed_calls.items()}
    tagged = call_descent.find_tagged(control, traced, receivers, keyed_in_run)

    if tagged is not None and run_id not in tagged:
        tagged |= later_steps.find(control, traced, receivers, keyed_in_run, tagged)

    others = tagged_calls.other_tags({tag for tag, _ in receivers}, tuple(keyed_calls))
    other_receivers = tagged_calls.other_receivers(receivers, tuple(keyed_calls))
    if tagged:
        tagged |= _unrecorded_others(control, open_calls.values(), tagged, other_receivers)
    if with_key:
        others += tagged_calls.other_keys(traced, tagged or with_key)
    for id_ in sorted(open_calls.keys() - matching):
        sent = control.store.traffic.runs.unrecorded(id_)
        others += tagged_calls.other_calls(open_calls[id_], sent, tagged or ())
    return [
        OpenRun(
            id=id_,
            calls=run_calls,
            tagged=tagged,
            others=others,
            other_receivers=other_receivers,
        )
        for id_, run_calls in open_calls.items()
    ]


def _unrecorded_others(
    control: Control, runs: Iterable[Sequence[Call]], tagged: Set[str], other_receivers: Set[str]
) -> set[str]:
    """Return the queued and future calls with other values that tagged calls have caused."""
    ids: set[str] = set()
    if other_receivers - tagged:
        with suppress(StateDenied):  # `_effect_on_steps` refuses such an account
            for run_calls in filter(None, runs):
                ids.update(id_ for id_, _ in own_work.unrecorded(control, run_calls, tagged))
    return ids & other_receivers


def request_tagged(control: Control, runs: Sequence[OpenRun]) -> list[Cancelled]:
    """Request the cancellation of the tagged calls of runs.

    If the first call of a run is tagged, the whole run is cancelled.

    Raises:
        Refused: `refuse_tagged` applies.
    """
    refuse_tagged(control, runs)
    whole = _request_whole(control, [run for run in runs if run.is_all_tagged])
    by_run = {outcome.run_id: outcome for outcome in whole}
    run_of = _runs_by_call(runs)
    requested = [by_run.get(run.id) or _request_calls(control, run, run_of) for run in runs]
    return [outcome for outcome in requested if _has_effect(outcome)]


def _has_effect(outcome: Cancelled) -> bool:
    is_whole_run = outcome.only is None
    return is_whole_run or bool(outcome.only or outcome.left)


def _request_calls(control: Control, run: OpenRun, run_of: Mapping[str, RunId]) -> Cancelled:
    tagged = run.tagged or frozenset()
    ended = {call.id for call in run.calls if not tagged_calls.may_run(call)}

    uncaught = [call for call in run.calls if call.id in tagged and not call.is_caught]
    failed = [call for call in uncaught if call.status is CallStatus.FAILED]
    if control.is_application:  # it may not delete dead letters, so the scheduler gives them up
        ids = [call.id for call in failed_calls.not_retried(control, failed)]
    else:
        ids = removed_failures.cancel(control, failed) if failed else []

    # A failure may have been given up while its retry was queued.
    with_failure = [call for call in run.calls if call.id in tagged and call.failure]
    tagged = tagged.union(*control.store.traffic.retries.find_retries(with_failure).values())
    sent = control.store.traffic.runs.unrecorded(run.id)
    uncancelled = sum(call.parent in tagged and call.id not in tagged for call in sent)

    cleaning_up = control.store.traffic.cancels.find_cleaning_up(run.calls)
    cleaning_up |= {call.id for call in sent if call.cleans_up}
    queued = {call.id for call in sent}
    unfinished = [call for call in run.calls if call.status is not CallStatus.FINISHED]

    elsewhere = {id_ for id_ in tagged if run_of.get(id_, run.id) != run.id}

    for id_ in sorted(tagged - ended - elsewhere - cleaning_up):
        try:
            awaited_by = () if id_ in queued else unfinished
            ids.append(cancellations.request(control, id_, awaited_by=awaited_by))
        except Refused:  # it has just ended, only its clean-up is left, or it waits in a join
            cancellations.check_locks(control, id_)
            record = control.store.traffic.calls.get(id_)
            if record.status is CallStatus.CANCELLED:  # by a worker that has read the request
                ids.append(record.id)
            uncancelled += record.status not in TERMINAL and not record.started_at

    return Cancelled(
        run_id=run.id, calls=len(ids), values=0, canvases=0, only=tuple(ids), left=uncancelled
    )
