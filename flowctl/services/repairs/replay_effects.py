"""What followed from the calls that a replay selects: later calls, and joins that took results.

`read_runs` reads the runs of the selected calls in batches. `Followers` and `JoinEffects` each add
up one aspect of these batches. A join by a field connects runs, so a call can be in two batches.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import NamedTuple

from flowctl.model.addresses import Address, address_of, has_socket, short_name_of
from flowctl.model.calls.awaited_events import WAIT_PREFIX
from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.calls.replay_plans import JoinValue, Reached
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.descent import CAUSED, Descent, Wiring, keyless_processors
from flowctl.planning.replay_joins import JoinSocket, Lack, join_sockets
from flowctl.services.control import Control
lazy from flowctl.services.networks import renamed_queues

_RUNS_PER_BATCH = 200
_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)


class RunBatch(NamedTuple):
    """All recorded calls of some runs."""

    calls: dict[str, Call]
    descent: Descent
    selected: list[Call]
    """The calls in these runs that the replay selects."""
    origins: dict[str, str]
    """For the ID of each call that followed from a selected call, the ID of that selected call."""


def read_runs(control: Control, selected: Sequence[Call]) -> Iterator[RunBatch]:
    """Yield the runs of the selected calls in batches."""
    selected_ids = {call.id for call in selected}
    run_ids = list(dict.fromkeys(call.run_id for call in selected))
    keyless = keyless_processors(control.store.flows.processors())

    for begin in range(0, len(run_ids), _RUNS_PER_BATCH):
        calls, joined = _read_calls(control, run_ids[begin : begin + _RUNS_PER_BATCH])
        descent = Descent(calls, Wiring(joined, keyless=keyless))
        in_batch = [call for call in calls if call.id in selected_ids]
        origins = descent.origins((call.id for call in in_batch), CAUSED)
        yield RunBatch({call.id: call for call in calls}, descent, in_batch, origins)


def _read_calls(control: Control, run_ids: Sequence[str]) -> tuple[list[Call], dict[str, str]]:
    """Read runs, and the runs in which their values continue after a join by a field."""
    traffic = control.store.traffic
    calls: list[Call] = []
    links: dict[str, str] = {}
    known_runs = set(run_ids)
    while run_ids:
        run_calls = traffic.calls.of_runs(run_ids)
        calls += run_calls
        joined_ids = [call.id for call in run_calls if call.status is CallStatus.JOINED]
        new_links = dict(traffic.joins.links(joined_ids, JOINED_BY))
        links |= new_links
        run_ids = sorted(traffic.calls.runs_of(list(new_links.values())) - known_runs)
        known_runs.update(run_ids)
    return calls, links


def _arrivals(batch: RunBatch) -> Iterator[tuple[Call, dict[str, list[Call]]]]:
    """Yield one call of each run and socket, and all of them by their sender's origin, or ""."""
    senders = {str(call.id): str(call.id) for call in batch.selected} | batch.origins
    at_socket = defaultdict[tuple[str, str, str], list[Call]](list)
    for call in batch.calls.values():
        at_socket[call.run_id, call.network, call.socket].append(call)

    for calls in at_socket.values():
        by_origin: dict[str, list[Call]] = defaultdict(list)
        for call in calls:
            by_origin[senders.get(call.parent, "")].append(call)
        yield calls[0], by_origin


class Followers:
    """Counts the calls that followed from the selected calls."""

    def __init__(self) -> None:
        self.by_socket: dict[str, Reached] = defaultdict(Reached)
        self.keyed: dict[str, str] = {}
        """The `RunBatch.origins` of the calls that a function sent with a key, which stays used."""
        self.unfinished: dict[str, str] = {}
        """The `RunBatch.origins` of the other calls, if they have not ended."""
        self.failed_clean_ups: dict[str, str] = {}
        """The `RunBatch.origins` of the handlers, and their steps, that have failed."""
        self._counted_calls: set[str] = set()
        self._counted_runs: dict[str, set[str]] = defaultdict(set)

    def add(self, batch: RunBatch) -> None:
        """Count the calls of a batch that no earlier batch had."""
        for call in batch.calls.values():
            is_follower = call.id in batch.origins and has_socket(call.socket)
            if not is_follower or call.id in self._counted_calls:
                continue
            self._count(call)
            if call.status is CallStatus.FAILED and call.is_clean_up_step:
                self.failed_clean_ups[call.id] = batch.origins[call.id]
            elif call.status not in _WITHOUT_RESULT and batch.descent.has_key(call.id):
                self.keyed[call.id] = batch.origins[call.id]
            elif call.status not in TERMINAL:
                self.unfinished[call.id] = batch.origins[call.id]

    def _count(self, call: Call) -> None:
        socket = address_of(call.network, call.socket)
        self._counted_calls.add(call.id)
        self._counted_runs[socket].add(call.run_id)
        counts = self.by_socket[socket]
        counts.calls += 1
        counts.runs = len(self._counted_runs[socket])
        if call.status is CallStatus.FAILED and not (call.fails_with_step or call.is_caught):
            counts.failed += 1


class _FieldJoin(NamedTuple):
    """Values that have met in a join by a field."""

    needed: set[str]
    given: dict[str, set[str]]
    """Their arguments, by the selected call that they followed from, or ""."""

    def incomplete(self, replayed: Set[str], skipped: Set[str]) -> list[str]:
        """Return the replayed calls that give values to the join, unless it gets all."""
        origins = [id_ for id_ in self.given if id_ in replayed and id_ not in skipped]
        arguments = {argument for id_ in origins for argument in self.given[id_]}
        return [] if arguments >= self.needed else origins


class JoinEffects:
    """Finds what each join would lack if a selected call ran again as a new run.

    `planning/replay_joins.py` has the rules, and an example.
    """

    def __init__(self, control: Control) -> None:
        self._control = control
        flows = control.store.flows
        self._join_sockets = join_sockets(flows.sockets(), flows.plugs())
        self._effects: dict[tuple[str, str], Lack | list[JoinValue]] = {}
        """By the ID of the selected call, and the address of the join."""
        self._by_field: dict[tuple[str, str], _FieldJoin] = {}
        """By the run in which the values have met, and the address of the join."""

    def add(self, batch: RunBatch) -> None:
        """Find the effects on the joins in the runs of a batch."""
        if not self._join_sockets:
            return
        arrivals = list(_arrivals(batch))
        sockets = renamed_queues.present_sockets(self._control, [call for call, _ in arrivals])
        for call, calls_by_origin in arrivals:
            if join := self._join_sockets.get(sockets[call.id]):
                for origin_id, effect in join.effects(calls_by_origin):
                    self._effects[origin_id, address_of(*sockets[call.id])] = effect
                if join.socket.spec.join.field:
                    self._add_values(batch, join, calls_by_origin)

    def _add_values(
        self, batch: RunBatch, join: JoinSocket, calls_by_origin: Mapping[str, Sequence[Call]]
    ) -> None:
        for origin_id, values in calls_by_origin.items():
            for value in values:
                taker = batch.calls.get(batch.descent.wiring.joined.get(value.id, ""), value)
                place = taker.run_id, join.socket.address
                met = self._by_field.setdefault(place, _FieldJoin(join.needed(), defaultdict(set)))
                met.given[origin_id] |= join.arguments([value])

    def left_waiting(self, call_ids: Set[str]) -> set[str]:
        """Return the calls whose new results would wait in a join, if all of these are replayed."""
        _, lacking = self._of_calls(call_ids)
        by_field = {address for _, address in self._by_field}
        incomplete = {key for key, lack in lacking.items() if lack is Lack.INCOMPLETE}
        waiting = {id_ for id_, address in incomplete if address not in by_field}

        # In a join by a field, the results of several replays can meet.
        while further := {
            id_
            for (_, address), met in self._by_field.items()
            for id_ in met.incomplete(call_ids, waiting)
            if (id_, address) in incomplete
        }:
            waiting |= further
        return waiting

    def mispaired_ids(self) -> set[str]:
        """Return the selected calls whose new result would be joined with another run's value."""
        return {id_ for (id_, _), effect in self._effects.items() if effect is Lack.OUT_OF_STEP}

    def of_replays(self, call_ids: Set[str]) -> tuple[dict[str, list[JoinValue]], Counter[str]]:
        """Return `ReplayPlan.join_values` and `ReplayPlan.joins` for the replays of these calls."""
        values_by_call, lacking = self._of_calls(call_ids)
        return values_by_call, Counter(address for _, address in lacking)

    def _of_calls(
        self, call_ids: Set[str]
    ) -> tuple[dict[str, list[JoinValue]], dict[tuple[str, str], Lack]]:
        effects = {key: effect for key, effect in self._effects.items() if key[0] in call_ids}
        # All values of one join are recorded in the input of one call.
        join_calls = [
            effect[0].recorded_in for effect in effects.values() if isinstance(effect, list)
        ]
        unrecorded = self._control.store.traffic.calls.without_input(join_calls)
        values_by_call: dict[str, list[JoinValue]] = defaultdict(list)
        lacking: dict[tuple[str, str], Lack] = {}
        for (call_id, socket), effect in effects.items():
            if isinstance(effect, Lack):
                lacking[call_id, socket] = effect
            elif effect[0].recorded_in in unrecorded:
                lacking[call_id, socket] = Lack.INCOMPLETE
            else:
                values_by_call[call_id] += effect
        return values_by_call, lacking


def with_failed_clean_ups(
    control: Control, followers: Followers, calls: Sequence[Call]
) -> dict[str, str]:
    """Return a failed clean-up that can still be retried, for the calls that one follows from."""
    clean_ups = {origin: id_ for id_, origin in followers.failed_clean_ups.items()}
    run_ids = {call.run_id for call in calls if call.id in clean_ups}
    restarts = control.store.traffic.restarts
    return {
        followers.failed_clean_ups[id_]: id_
        for run_id in sorted(run_ids)
        for id_ in restarts.failed_clean_ups(run_id)
        if id_ in followers.failed_clean_ups
    }


def refuse_older_daemons(control: Control, followers: Followers, replayed: Sequence[Call]) -> None:
    """Refuse new runs that older workers would let wait for events that were received already."""
    names = (short_name_of(Address(address)) for address in followers.by_socket)
    if replayed and any(name.startswith(WAIT_PREFIX) for name in names):
        control.store.fleet.refuse_older_daemons("the replay of a run that has waited for events")
