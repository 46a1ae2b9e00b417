"""One run with its network: its calls, what it waits for, and the edges that it has passed."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

from msgspec import structs

from flowctl.errors import NotFound, StateDenied
from flowctl.features.monitoring.services.flow_graphs import group_by, with_sends
from flowctl.model.addresses import QueueName, SocketName, socket_name
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import START
from flowctl.model.calls.runs import AlikeCalls, OpenCalls, RunState
from flowctl.model.cuts import Cut
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.naming import with_queue
from flowctl.planning import run_edges
from flowctl.services.control import Control
from flowctl.services.runs.queued_steps import QueuedSteps, TaskDefinitions
lazy from flowctl.services.calls import calls, run_states
lazy from flowctl.services.calls import queued as queued_calls
lazy from flowctl.services.networks import networks, renamed_queues

_LARGE = 1000
"""Calls from which a run is read only after a change."""
MOST_READ = 10_000
"""Calls above which the database counts them, and edges have no numbers."""
_REST = 10
"""A large run is kept for this multiple of the time to read it."""


@dataclass(frozen=True, eq=False)
class RunPath:
    """A run at one moment."""

    state: RunState
    calls: list[Call]
    topology: Topology
    """With the edges of this run, also those that the scheduler has not learned."""
    edges: run_edges.RunEdges
    groups: Mapping[str, AlikeCalls]
    """Of a run with more than `MOST_READ` calls, `calls` has only one of each of these."""
    cuts: Sequence[Cut] = ()
    """The runs that joins connect to it, and that `calls` lacks."""

    @cached_property
    def waits(self) -> dict[SocketName, list[OpenCalls]]:
        """The open calls by their sockets."""
        sockets: dict[QueueName, SocketName] = {s.queue: s.name for s in self.topology.sockets}
        for plug in with_queue(self.topology.plugs):
            sockets[plug.queue] = SocketName(plug.spec.target)
        here = (calls for calls in self.state.waits if calls.queue in sockets)
        return group_by(here, lambda calls: sockets[calls.queue])


class RunReader:
    """Reads a run repeatedly; a large one less often, and only if its state has changed."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._last: RunPath | None = None
        self._rests_until = 0.0

    def read(self, control: Control) -> RunPath:
        """Return the run.

        Raises:
            NotFound: there is neither such a run nor such a call.
        """
        last = self._last
        began = control.clock.monotonic()
        if last and (last.groups or len(last.calls) > _LARGE):
            is_resting = began < self._rests_until
            if is_resting or last.state == run_states.of_call(control, last.calls[0]):
                return last
        self._last = _read(control, self._name)
        self._rests_until = began + _REST * (control.clock.monotonic() - began)
        return self._last


def _read(control: Control, name: str) -> RunPath:
    groups = _count_if_large(control, name)
    records = control.store.traffic.calls.find(list(groups))
    records.sort(key=lambda call: bool(call.parent))
    run_calls = _with_present_names(control, records or _all_calls(control, name))
    state = run_states.of_call(control, run_calls[0])
    topology = with_sends(control, networks.topology(control, run_calls[0].network))
    edges = run_edges.RunEdges() if groups else _count_edges(control, run_calls, state, topology)
    topology = structs.replace(
        topology,
        sends=tuple(sorted({*topology.sends, *edges.sends})),
        catches=tuple(sorted({*topology.catches, *edges.catches})),
    )
    return RunPath(
        state, run_calls, topology, edges, groups, calls.cuts_of_trace(control, run_calls)
    )


def _all_calls(control: Control, name: str) -> list[Call]:
    try:
        return calls.trace(control, name)
    except NotFound:  # its first call may have no record yet
        return [queued_calls.find(control, name).call]


def _count_if_large(control: Control, name: str) -> dict[str, AlikeCalls]:
    with suppress(NotFound):  # `_all_calls` looks further
        state = run_states.read(control, name)
        if state.ended + state.open > MOST_READ:
            return control.store.traffic.branches.count_alike(state.id)
    return {}


def _with_present_names(control: Control, run_calls: Sequence[Call]) -> list[Call]:
    present = renamed_queues.present_sockets(control, run_calls)
    return [
        structs.replace(call, network=present[call.id][0], socket=present[call.id][1])
        for call in run_calls
    ]


def _count_edges(
    control: Control, run_calls: Sequence[Call], state: RunState, topology: Topology
) -> run_edges.RunEdges:
    canvases = {socket_name(p.name, START) for p in topology.processors if p.spec.canvas}
    own = [call for call in run_calls if call.network == topology.network.name]
    queued = _queued_steps(control, state, topology)
    stored = QueuedSteps(TaskDefinitions(control))
    patterns = stored.patterns(control, (step.parent for step in queued))
    return run_edges.count(own, queued, set(topology.sends), canvases, patterns)


def _queued_steps(
    control: Control, state: RunState, topology: Topology
) -> list[run_edges.QueuedStep]:
    sockets = {socket.queue: socket.name for socket in topology.sockets}
    with suppress(StateDenied):  # an account that may only call
        unrecorded = control.store.traffic.runs.unrecorded(state.id) if state.waits else []
        steps = (sent for sent in unrecorded if sent.queue in sockets)
        return [run_edges.QueuedStep(sent.parent, sockets[sent.queue]) for sent in steps]
    return []
