"""Plans the replay of all calls that a version ran, or that runs with some tags contain.

Planning only reads; `replay_sending.py` carries a plan out. A selected call is skipped, with a
`Skip` as the reason, if it must not or cannot be repeated. For example, if `price` has called
`bill` and both are selected, `bill` is skipped: the replay of `price` calls it again.
"""

from collections.abc import Iterable, Iterator, Sequence, Set
from itertools import chain, islice

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import InvalidInput, Refused
from flowctl.model.addresses import has_socket
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.replay_plans import ReplayPlan, Skip, repeat_id
from flowctl.model.networks.flow import Processor, Track
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.descent import CAUSED, Link
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.repairs.replay_effects import (
    Followers,
    JoinEffects,
    RunBatch,
    read_runs,
    refuse_older_daemons,
    with_failed_clean_ups,
)
from flowctl.state.calls.settlements import Repair, Settlement
lazy from flowctl.services.records import call_descent, call_pages, call_selectors
lazy from flowctl.services.repairs import (
    earlier_replays,
    handled_failures,
    repeat_events,
    repeating,
    replayed_joins,
    reported_failures,
    retry_checks,
)

MOST_CALLS = 100_000
"""Calls that one plan may select."""
_STATUSES_WITH_INPUT = tuple(set(CallStatus) - {CallStatus.JOINED, CallStatus.SUPERSEDED})


def plan(control: Control, call_filter: CallFilter) -> ReplayPlan:
    """Return what followed from the calls that a filter selects, and which a replay would repeat.

    Raises:
        InvalidInput: the filter has neither tags nor a version.
        NotFound: the filter selects no call.
        Refused: the filter selects more than `MOST_CALLS`.
    """
    matching = _select(control, call_filter)
    of_others = call_descent.with_other_work(control, call_filter.tags, matching)
    selected = [call for call in matching if call.id not in of_others]
    processors = [
        processor
        for processor in control.store.flows.processors()
        if (processor.network, processor.name) in call_filter.ran_by
    ]
    # Calls that an earlier plan has sent are faulty themselves only if a replaced version ran them.
    is_replaced = bool(call_filter.version) and not _still_running(processors, call_filter)
    followers = Followers()
    joins = JoinEffects(control)
    redundant = _RedundantCalls(control, repeats_own_calls=is_replaced)
    for batch in read_runs(control, selected):
        followers.add(batch)
        joins.add(batch)
        redundant.add(batch)

    remaining = [call for call in selected if call.id not in redundant.skips]
    skips = redundant.skips | _unrepeatable(control, remaining, call_filter, joins.mispaired_ids())
    finished = [c for c in remaining if c.id not in skips and c.status is not CallStatus.FAILED]
    undoing = with_failed_clean_ups(control, followers, finished)
    skips |= {call.id: Skip.CLEAN_UP for call in finished if call.id in undoing}
    skips |= _incomplete(control, [call for call in finished if call.id not in skips], joins)
    skips |= redundant.following_replays([call for call in remaining if call.id not in skips])
    skips |= dict.fromkeys(of_others, Skip.OTHER_WORK)

    planned = ReplayPlan(
        selected=len(matching), runs=_count_runs(matching), reached=followers.by_socket
    )
    for call in matching:
        if call.id in skips:
            planned.skipped[skips[call.id]].append(call.id)
        else:
            planned.calls.append(call)

    planned.retried = {call.id for call in planned.calls if call.status is CallStatus.FAILED}
    as_new_runs = [call for call in planned.calls if call.id not in planned.retried]
    refuse_older_daemons(control, followers, as_new_runs)
    planned.join_values, _ = joins.of_replays({call.id for call in as_new_runs})
    planned.warnings = [
        *_version_warnings(processors, call_filter, planned, redundant.has_own_calls),
        *filter(None, [handled_failures.retry_warning(control, planned.calls)]),
        *_follower_warnings(followers, planned.calls),
    ]
    return planned


def _select(control: Control, call_filter: CallFilter) -> list[Call]:
    """Return the calls that a filter selects, oldest first."""
    if not (call_filter.tags or call_filter.version):
        raise InvalidInput("no tag and no version given", remedy="give one, such as shop/price@7")
    network = scope(control, call_filter.network)
    query = replace(call_filter, network=network, status=_STATUSES_WITH_INPUT, ascending=True)
    selected = list(islice(chain.from_iterable(call_pages.pages(control, query)), MOST_CALLS + 1))
    if not selected:
        raise call_selectors.no_match(control, call_filter)
    if len(selected) > MOST_CALLS:
        raise Refused(
            f"more than {MOST_CALLS:,} calls match, the limit of one replay",
            remedy="divide them by time, with --since and --before",
        )
    return selected


def _count_runs(calls: Iterable[Call]) -> int:
    return len({call.run_id for call in calls})


def _still_running(processors: Sequence[Processor], call_filter: CallFilter) -> list[str]:
    """Return the names of the processors that still have the code of the version."""
    return [
        processor.name
        for processor in processors
        if processor.network_version in call_filter.versions_of(processor.network, processor.name)
    ]


class _RedundantCalls:
    """Finds the selected calls whose work is repeated already, or by another selected call.

    The filter of a plan also selects the calls that an earlier plan has sent. These are repeated
    once more only with `repeats_own_calls`.
    """

    def __init__(self, control: Control, *, repeats_own_calls: bool) -> None:
        self._control = control
        self._repeats_own_calls = repeats_own_calls
        self.skips: dict[str, Skip] = {}
        """By the ID of the call."""
        self._senders: dict[str, str] = {}
        """For the replay of a call that followed from a selected call, that selected call."""
        self.has_own_calls = False
        """Whether a call was skipped because an earlier plan has sent it."""

    def add(self, batch: RunBatch) -> None:
        repairs = self._control.store.traffic.settlements.of_calls(batch.calls)
        for row in repairs:
            if row.kind is Repair.REPLAYED and row.call_id in batch.origins:
                self._senders[row.successor] = batch.origins[row.call_id]

        repeated = self._find_repeated(batch, repairs)
        followers_of_repeated = batch.descent.origins((call.id for call in repeated), CAUSED)
        done_ids = {call.id for call in repeated} | followers_of_repeated.keys()

        for call in batch.selected:
            is_step = bool(batch.descent.sources(call.id, {Link.STEP}))
            is_finished_step = is_step and call.status is CallStatus.FINISHED
            if call.id in done_ids:
                self.skips[call.id] = Skip.REPEATED
            elif call.id in batch.origins:
                self.skips[call.id] = Skip.FOLLOWS
            elif is_finished_step or not has_socket(call.socket):
                self.skips.setdefault(call.id, Skip.CANVAS)

    def following_replays(self, calls: Sequence[Call]) -> dict[str, Skip]:
        """Return the earlier replays whose work the new runs of some of these calls do again."""
        repeated = {call.id for call in calls if call.status is not CallStatus.FAILED}
        following = {replay for replay, sender in self._senders.items() if sender in repeated}
        return {call.id: Skip.FOLLOWS for call in calls if call.run_id in following}

    def _find_repeated(self, batch: RunBatch, repairs: Sequence[Settlement]) -> list[Call]:
        """Return the calls of a batch whose work was repeated, by a plan or by ID."""
        calls = batch.calls
        repeated_ids = {row.call_id for row in repairs if row.has_new_call}
        if not self._repeats_own_calls:
            retried_by_plan = repeat_events.retried_by_plan(self._control, list(calls))
            sent_by_plan = {
                call.id
                for call in calls.values()
                if call.status is not CallStatus.FAILED
                and (call.id in retried_by_plan or _has_id_from_plan(call))
            }
            repeated_ids |= sent_by_plan
            self.has_own_calls |= bool(sent_by_plan)
        return [call for call in calls.values() if call.id in repeated_ids]


def _has_id_from_plan(call: Call) -> bool:
    return bool(call.replays) and call.id == repeat_id(call.replays)


def _unrepeatable(
    control: Control, calls: Sequence[Call], call_filter: CallFilter, mispaired_ids: Set[str]
) -> dict[str, Skip]:
    """Return why calls cannot be repeated, by their IDs. The first reason of a call counts."""
    skips: dict[str, Skip] = {}

    def skip(reason: Skip, skipped: Iterable[Call]) -> None:
        for call in skipped:
            skips.setdefault(call.id, reason)

    failed = [call for call in calls if call.status is CallStatus.FAILED]
    not_failed = [call for call in calls if call.status is not CallStatus.FAILED]
    skip(Skip.UNFINISHED, (call for call in calls if call.status not in TERMINAL))
    if call_filter.version:  # a tag names what is to run, also after a cancellation
        skip(Skip.CANCELLED, (call for call in calls if call.status is CallStatus.CANCELLED))
    _, of_cancelled_runs = retry_checks.by_cancelled_run(control, failed)
    skip(Skip.CANCELLED, of_cancelled_runs)
    _, of_removed_sockets = retry_checks.by_removed_socket(control, calls)
    skip(Skip.REMOVED, of_removed_sockets)
    _, without_retry = reported_failures.by_cause(control, failed)
    skip(Skip.NO_RETRY, without_retry)
    steps = reported_failures.failed_steps(control, failed)
    causes = {call.id: steps.get(call.id) or [call] for call in failed}
    replayed = earlier_replays.of_calls(control, list(chain.from_iterable(causes.values())))
    skip(Skip.REPEATED, (call for call in failed if any(c.id in replayed for c in causes[call.id])))
    skip(Skip.JOIN, (call for call in not_failed if call.id in mispaired_ids))

    # The retry of a composition sends its failed steps, so their inputs count.
    sent = {call.id: causes.get(call.id, [call]) for call in calls if call.id not in skips}
    lacking = {call.id for call in _without_input(control, [*chain.from_iterable(sent.values())])}
    skip(Skip.NO_INPUT, (c for c in calls if any(one.id in lacking for one in sent.get(c.id, ()))))
    return skips


def _incomplete(control: Control, calls: Sequence[Call], joins: JoinEffects) -> dict[str, Skip]:
    """Return the calls whose new results would end at a gather or join, which keeps the old."""
    join_values, _ = joins.of_replays({call.id for call in calls})
    later_calls = [call for call in calls if str(call.id) != call.run_id]

    ending: set[str] = set()
    for (network, name), own in repeating.by_socket(control, later_calls).items():
        around = repeating.collectors_around(control, control.store.flows.socket(name, network))
        gathers = replayed_joins.gathers(around)
        ending.update(call.id for call in own if (gathers if call.id in join_values else around))

    waiting = joins.left_waiting({call.id for call in calls} - ending)
    return dict.fromkeys(ending | waiting, Skip.INCOMPLETE)


def _without_input(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the calls whose input is neither recorded nor in a dead letter."""
    missing_ids = control.store.traffic.calls.without_input([call.id for call in calls])
    if any(socket.spec.link for socket in control.store.flows.sockets()):  # else no input is read
        missing_ids |= repeating.with_hidden_links(control, calls)

    failed = [call for call in calls if call.id in missing_ids and call.status is CallStatus.FAILED]
    missing_ids -= control.store.traffic.parked.letter_queues(call.id for call in failed).keys()
    return [call for call in calls if call.id in missing_ids]


def _version_warnings(
    processors: Sequence[Processor],
    call_filter: CallFilter,
    planned: ReplayPlan,
    has_own_calls: bool,
) -> Iterator[str]:
    if names := _still_running(processors, call_filter):
        present = f"version @{call_filter.version} is still the present one of {first_of(names)}"
        if planned.calls:
            yield f"{present}, and would run the calls again"
        if has_own_calls:
            yield (
                f"{present}; the calls that it ran in a replay are repeated only "
                "after it is replaced"
            )

    untracked = [
        processor.name for processor in processors if processor.spec.track is not Track.ALL
    ]
    if untracked:
        yield (
            f"successful calls of {first_of(untracked)} are not recorded (track), "
            "and cannot be repeated"
        )


def _follower_warnings(followers: Followers, replayed: Sequence[Call]) -> Iterator[str]:
    replayed_ids = {call.id for call in replayed}
    keyed = "sent with a key, so not run again unless that changes; `flowctl replay ID` repeats one"
    unfinished = "not ended yet, so run beside the new ones; `flowctl cancel ID` stops one"
    for origins, text in ((followers.keyed, keyed), (followers.unfinished, unfinished)):
        if ids := [id_[:12] for id_, origin_id in origins.items() if origin_id in replayed_ids]:
            yield f"{plural(len(ids), 'call')} that followed ({first_of(ids)}): {text}"
