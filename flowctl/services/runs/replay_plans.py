"""Replays all calls that a version ran, or that runs with some tags contain.

`plan` only reads. It selects the calls, counts those that *followed* from them in their runs, and
skips each call that must not be repeated, with a `Skip` as the reason: for example one that follows
from another selected call, whose replay runs it again anyway. `carry_out` then retries the failed
calls in their runs, and sends the others as new runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice

from msgspec import Raw
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, InvalidInput, Refused
from flowctl.model.addresses import (
    address_of,
    dead_queue,
    has_socket,
    processor_of,
    queue_of,
)
from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.calls.messages import Message, Outgoing, Payload
from flowctl.model.calls.replay_plans import JoinValue, ReplayPlan, Skip, repeat_id
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, child_call_id
from flowctl.model.networks.flow import Socket, Track
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.lineage import Lineage
from flowctl.planning.replay_joins import Lack, join_sockets
from flowctl.services.calls import (
    handled_failures,
    publishing,
    replays,
    reported_failures,
    schedules,
)
from flowctl.services.calls.replays import Repeat
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.object_names import scope
from flowctl.services.queues import queues
from flowctl.services.records import call_changes, call_descent, call_pages, call_selectors

MOST_CALLS = 100_000
"""Calls that one plan may select."""
_RUNS = 200
"""Runs that are read at once."""
_BATCH = 200
"""Messages that are sent at once, unless they are large."""
_IN_RUN = "in its run"
"""The note of the event of a call that a plan has retried from its dead letter."""
_WITH_INPUT = tuple(set(CallStatus) - {CallStatus.JOINED, CallStatus.SUPERSEDED})


def plan(control: Control, call_filter: CallFilter) -> ReplayPlan:
    """Return what followed from the calls that a filter selects, and which a replay would repeat.

    Raises:
        InvalidInput: it has neither tags nor a version.
        NotFound: it selects no call.
        Refused: it selects more than `MOST_CALLS`.
    """
    if not (call_filter.tags or call_filter.version):
        raise InvalidInput("no tag and no version given", remedy="give one, such as shop/price@7")
    network = scope(control, call_filter.network)
    which = replace(call_filter, network=network, status=_WITH_INPUT, ascending=True)
    selected = list(islice(chain.from_iterable(call_pages.pages(control, which)), MOST_CALLS + 1))
    if not selected:
        raise call_selectors.no_match(control, call_filter)
    if len(selected) > MOST_CALLS:
        raise Refused(
            f"more than {MOST_CALLS:,} calls match, the limit of one replay",
            remedy="divide them by time, with --since and --before",
        )
    planned = _Planner(control, call_filter, selected).plan()
    if others := call_descent.other_tags(control, call_filter.tags, planned.calls):
        planned.warnings.append(
            f"this also repeats the work of {first_of(others)}, which is in the same run; "
            "to repeat only one call, give its ID"
        )
    return planned


class _Planner:
    """Reads the runs of the selected calls, some at a time."""

    def __init__(self, control: Control, call_filter: CallFilter, selected: Sequence[Call]) -> None:
        self._control = control
        self._filter = call_filter
        self._selected = selected
        self._calls = control.store.traffic.calls
        self._ids = {call.id for call in selected}
        processors = control.store.flows.processors()
        self._without_keys = {
            (processor.network, processor.name)
            for processor in processors
            if processor.spec.canvas or processor.spec.source.application
        }
        """Processors whose calls have derived IDs that are no keys."""
        self._join_sockets = join_sockets(
            control.store.flows.sockets(), control.store.flows.plugs()
        )
        named = [
            processor
            for processor in processors
            if (processor.network, processor.name) in call_filter.ran_by
        ]
        self._still_serving = [
            processor.name
            for processor in named
            if processor.network_version == call_filter.version
        ]
        self._untracked = [
            processor.name for processor in named if processor.spec.track is not Track.ALL
        ]
        self._plan = ReplayPlan(selected=len(selected))
        self._skips: dict[str, Skip] = {}
        self._followers: set[str] = set()
        self._reached_runs: set[tuple[str, str]] = set()
        self._join_effects: dict[tuple[str, str], Lack | list[JoinValue]] = {}
        """By selected call and socket."""
        self._has_repeats = False
        self._keyed: dict[str, str] = {}
        """Calls that functions sent with a key, each with the selected call it followed from."""
        self._unfinished: dict[str, str] = {}
        """The same for those that have not ended."""

    def plan(self) -> ReplayPlan:
        planned = self._plan
        runs = list(dict.fromkeys(call.run_id for call in self._selected))
        planned.runs = len(runs)
        for begin in range(0, len(runs), _RUNS):
            self._follow_selected(self._read_lineage(runs[begin : begin + _RUNS]))
        for skip, calls in self._obstacles():
            self._skips = dict.fromkeys((call.id for call in calls), skip) | self._skips
        for call in self._selected:
            if call.id in self._skips:
                planned.skipped[self._skips[call.id]].append(call.id)
            else:
                planned.calls.append(call)
        self._add_joins()
        planned.warnings += self._warnings()
        return planned

    def _warnings(self) -> Iterator[str]:
        serving = first_of(self._still_serving)
        present = f"version @{self._filter.version} is still the present one of {serving}"
        if self._still_serving and self._plan.calls:
            yield f"{present}, and would run the calls again"
        if self._still_serving and self._has_repeats:
            yield (
                f"{present}; the calls that it ran in a replay are repeated only "
                "after it is replaced"
            )
        if self._untracked:
            yield (
                f"successful calls of {first_of(self._untracked)} are not recorded (track), "
                "and cannot be repeated"
            )
        if handled := handled_failures.retry_warning(self._control, self._plan.calls):
            yield handled
        chosen = {call.id for call in self._plan.calls}
        keyed = (
            "sent with a key, so not run again unless that changes; `flowctl replay ID` repeats one"
        )
        unfinished = "not ended yet, so run beside the new ones; `flowctl cancel ID` stops one"
        for calls, text in ((self._keyed, keyed), (self._unfinished, unfinished)):
            if ids := [id_[:12] for id_, source in calls.items() if source in chosen]:
                yield f"{plural(len(ids), 'call')} that followed ({first_of(ids)}): {text}"

    def _read_lineage(self, runs: Sequence[str]) -> Lineage:
        """Read runs, and those in which their values continue after a join by a field."""
        calls = list[Call]()
        links = dict[str, str]()
        known = set(runs)
        while runs:
            run_calls = self._calls.of_runs(runs)
            calls += run_calls
            values = [call.id for call in run_calls if call.status is CallStatus.JOINED]
            new_links = dict(self._control.store.traffic.joins.links(values, JOINED_BY))
            links |= new_links
            runs = sorted(self._calls.runs_of(list(new_links.values())) - known)
            known.update(runs)
        return Lineage(calls, links)

    def _follow_selected(self, lineage: Lineage) -> None:
        """Count what followed from the selected calls, and note which of these are skipped."""
        selected = [call for call in lineage.calls.values() if call.id in self._ids]
        origins = lineage.origins(selected)
        for call in (call for call in lineage.calls.values() if call.id in origins):
            if call.id not in self._followers and has_socket(call.socket):
                self._count_follower(call, origins[call.id], lineage)
        if self._join_sockets:
            self._follow_into_joins(list(lineage.arrivals(selected, origins)))
        repeated = self._already_repeated(lineage)
        redone = lineage.origins(repeated).keys() | {call.id for call in repeated}
        for call in selected:
            if call.id in redone:
                self._skips[call.id] = Skip.REPEATED
            elif call.id in origins:
                self._skips[call.id] = Skip.FOLLOWS
            elif not has_socket(call.socket) or (
                lineage.pattern_of(call) and call.status is CallStatus.FINISHED
            ):
                self._skips.setdefault(call.id, Skip.CANVAS)

    def _follow_into_joins(self, arrivals: Sequence[tuple[Call, Mapping[str, list[Call]]]]) -> None:
        present = renamed_queues.present_sockets(self._control, [call for call, _ in arrivals])
        for call, by_source in arrivals:
            place = present[call.id]
            if join := self._join_sockets.get(place):
                for source, effect in join.effects(by_source):
                    self._join_effects[source, address_of(*place)] = effect

    def _add_joins(self) -> None:
        """Add the values that complete the joins of new runs; count those that stay incomplete."""
        planned = self._plan
        new_runs = {call.id for call in planned.calls if call.status is not CallStatus.FAILED}
        joins = {key: effect for key, effect in self._join_effects.items() if key[0] in new_runs}
        values = [effect[0] for effect in joins.values() if isinstance(effect, list)]
        lost = self._calls.without_input([value.recorded_in for value in values])
        for (source, socket), effect in joins.items():
            if isinstance(effect, list) and effect[0].recorded_in not in lost:
                planned.join_values[source] += effect
            else:
                planned.joins[socket] += 1

    def _count_follower(self, call: Call, source: str, lineage: Lineage) -> None:
        self._followers.add(call.id)
        processor = call.network, processor_of(call.socket)
        if processor not in self._without_keys and lineage.has_key(call):
            self._keyed[call.id] = source
        elif call.status not in TERMINAL:
            self._unfinished[call.id] = source
        socket = address_of(call.network, call.socket)
        reached = self._plan.reached[socket]
        reached.calls += 1
        is_own = not (call.fails_with_step or call.is_caught)
        reached.failed += call.status is CallStatus.FAILED and is_own
        reached.runs += (socket, call.run_id) not in self._reached_runs
        self._reached_runs.add((socket, call.run_id))

    def _already_repeated(self, lineage: Lineage) -> list[Call]:
        """Return the calls whose work was repeated, by a plan or by ID.

        A queued replay has only an event.
        """
        ids = list(lineage.calls)
        notes = self._calls.replay_notes(ids)
        repeated_ids = {call.replays for call in self._calls.replays(ids)}
        repeated_ids |= {id_ for id_, note in notes if note.startswith(AS_NEW_CALL)}
        # What an earlier plan sent is selected too. It is faulty only if a replaced version ran it.
        retried = {id_ for id_, note in notes if note == _IN_RUN}
        repeats = [
            call
            for call in lineage.calls.values()
            if call.status is not CallStatus.FAILED
            and (call.id in retried or (call.replays and call.id == repeat_id(call.replays)))
        ]
        if repeats and (self._still_serving or not self._filter.version):
            repeated_ids |= {call.id for call in repeats}
            self._has_repeats = True
        return [call for call in lineage.calls.values() if call.id in repeated_ids]

    def _obstacles(self) -> Iterator[tuple[Skip, Sequence[Call]]]:
        """Yield the selected calls that cannot be repeated, by reason; the first reason counts."""
        control = self._control
        left = [call for call in self._selected if call.id not in self._skips]
        yield Skip.UNFINISHED, [call for call in left if call.status not in TERMINAL]
        if self._filter.version:  # a tag names what is to run, also after a cancellation
            yield Skip.CANCELLED, [call for call in left if call.status is CallStatus.CANCELLED]
        failed = [call for call in left if call.status is CallStatus.FAILED]
        yield Skip.CANCELLED, replays.by_cancelled_run(control, failed)[1]
        yield Skip.REMOVED, replays.by_removed_socket(control, left)[1]
        unpaired = {
            key[0] for key, effect in self._join_effects.items() if effect is Lack.OUT_OF_STEP
        }
        not_failed = [call for call in left if call.status is not CallStatus.FAILED]
        yield Skip.JOIN, [call for call in not_failed if call.id in unpaired]
        missing = self._calls.without_input([call.id for call in left])
        lost = [call for call in failed if call.id in missing and call.id not in self._skips]
        for (network, socket), group in replays.by_socket(control, lost).items():
            with suppress(Denied):
                dead = dead_queue(queue_of(network, socket))
                ids = {call.id for call in group}
                missing -= ids & replays.dead_letters(control, dead, ids).keys()
        yield Skip.NO_INPUT, [call for call in left if call.id in missing]


def plan_named(control: Control, named: Sequence[Call], edited: Payload | None) -> ReplayPlan:
    """Return the plan for calls that are given by their IDs: each runs again as a new run.

    Raises:
        NotFound: the socket of a call is gone.
        Refused: a call cannot run again, or its input is needed but not on record.
    """
    for call in named:
        replays.prepare_replay(control, call, edited)
    followed = _Planner(control, CallFilter(), named).plan()
    steps = control.store.traffic.calls.find_steps([call for call in named if not call.is_handler])
    warnings = [
        f"{plural(len(steps), 'step')} would run without the later steps of the composition"
    ]
    return ReplayPlan(
        selected=len(named),
        runs=followed.runs,
        calls=list(named),
        reached=followed.reached,
        warnings=warnings if steps else [],
        is_named=True,
    )


def carry_out(
    control: Control, planned: ReplayPlan, on_progress: Callable[[str], None] = lambda _text: None
) -> list[Repeat]:
    """Send the calls of a plan. If this is interrupted, or runs twice at once, no call runs twice.

    Raises:
        Denied: the user may not send to one of the sockets, or may not read inputs.
        Refused: another person locked one of the processors.
    """
    by_socket = replays.by_socket(control, planned.calls)
    if not by_socket:
        return []
    joins = {value.socket.network for values in planned.join_values.values() for value in values}
    control.may_write(Right.SEND, *{network for network, _ in by_socket} | joins)
    call_changes.check_locks(control, planned.calls)
    failed = [call for call in planned.calls if call.status is CallStatus.FAILED]
    steps = reported_failures.failed_steps(control, failed)
    repeats = replays.retry(control, failed, once=True) if failed else []
    replays.note(
        control,
        "replayed",
        [(repeat.old, _IN_RUN) for repeat in repeats if repeat.id == repeat.old.id],
    )
    # A canvas continues with its retried steps, so a second plan must not start it again.
    replays.note(control, "replayed", [(call, _IN_RUN) for call in failed if steps.get(call.id)])
    retried = len(repeats)
    try:
        for (network, name), calls in by_socket.items():
            socket = control.store.flows.socket(name, network)
            others = [call for call in calls if call.status is not CallStatus.FAILED]
            for batch in call_pages.by_input_size(control, others, _BATCH):
                before = len(repeats)
                repeats += _send_as_new_runs(control, planned, socket, batch)
                if before // 5000 != len(repeats) // 5000:
                    on_progress(f"{len(repeats):,} of {len(planned.calls):,} calls sent")
    finally:
        if sent := [repeat.old for repeat in repeats[retried:]]:
            result = f"{plural(len(sent), 'call')} replayed"
            call_changes.record(control, "replay", "flowctl replay", sent, "", result)
    return repeats


def _send_as_new_runs(
    control: Control, planned: ReplayPlan, socket: Socket, calls: Sequence[Call]
) -> list[Repeat]:
    """Send calls as new runs, without those whose records have expired since the plan."""
    inputs = control.store.traffic.calls.inputs([call.id for call in calls])
    around = replays.collectors_around(control, socket)
    messages = {}
    gathers = [collector for collector in around if collector.generator]
    due = schedules.due_times(control, calls)
    for call in calls:
        if value := inputs.get(call.id):
            message = replays.new_message(control, call, value, due.get(call.id, ""), once=True)
            has_partners = call.id in planned.join_values
            messages[call.id] = replays.as_late(message, gathers if has_partners else around)
    sent = [(call, CallId(messages[call.id].id)) for call in calls if call.id in messages]
    # First, since no later plan sends a call again that has run.
    call_descent.inherit_tags(control, {new: call for call, new in sent}, socket)
    _send_join_values(control, planned, messages.values())
    publishing.publish(control, socket, list(messages.values()))
    replays.note(control, "replayed", [(call, AS_NEW_CALL + new) for call, new in sent])
    return [replays.repeat_of(call, messages[call.id]) for call, _ in sent]


def _send_join_values(control: Control, planned: ReplayPlan, firsts: Iterable[Message]) -> None:
    """Send the other arguments of joins into the runs that these messages will begin."""
    values = [
        (first, value) for first in firsts for value in planned.join_values.get(first.replays, ())
    ]
    if not values:
        return
    ids = [value.recorded_in for _, value in values]
    for part in control.store.traffic.calls.input_batches(ids):
        _send_recorded_values(control, values[part])


def _send_recorded_values(control: Control, values: Sequence[tuple[Message, JoinValue]]) -> None:
    inputs = control.store.traffic.calls.inputs([value.recorded_in for _, value in values])
    sockets = {value.plug.queue: value.socket for _, value in values}
    around = {
        queue: [
            collector
            for collector in replays.collectors_around(control, socket)
            if collector.generator
        ]
        for queue, socket in sockets.items()
    }
    outgoing = []
    for first, (recorded_in, _, plug) in values:
        given = inputs.get(recorded_in)
        is_named = given is not None and given.content_type == ARGUMENTS
        arguments = decoding.decode(given.body, dict[str, Raw]) if given and is_named else {}
        if body := arguments.get(plug.spec.argument):
            message = first.child(
                child_call_id(first.id, f"{plug.queue} again", 0),
                Value(bytes(body)),
                plug=plug.name,
                argument=plug.spec.argument,
                sent_at=control.clock.now(),
            )
            # No call has sent it, so none counts it among its outputs.
            message = replace(message, parent="", keyed=True)
            message = replays.as_late(message, around[plug.queue])
            outgoing.append(Outgoing(queue=plug.queue, message=message))
    queues.ensure(control, sorted(sockets))
    control.broker.publish(outgoing)
