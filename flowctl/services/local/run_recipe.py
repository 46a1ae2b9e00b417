"""`flowctl run`: runs a recipe in a private instance to its end, and collects the results."""

import io
import os
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct, structs

from flowctl.errors import InvalidInput, TimedOut
from flowctl.model.addresses import address_of, socket_name, socket_of
from flowctl.model.calls.call_queries import CallFilter, RunCount
from flowctl.model.calls.calls import Call, Result
from flowctl.model.calls.canvas import COMPLETE, START
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldQuery, HoldReason
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import RunId, new_id
from flowctl.model.local_run import SocketInputs
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.model.networks.naming import links_networks
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.recipe.load import canvases
from flowctl.services.control import Control
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.base.text import texts
lazy from flowctl.services import task_lookup, waiting
lazy from flowctl.services.access import secret_values
lazy from flowctl.services.calls import calls
lazy from flowctl.services.cluster import health
lazy from flowctl.services.local import started_runs
lazy from flowctl.services.networks import recipe_reading, recipes, sockets
lazy from flowctl.services.queues import backlog, queues, stored_calls

NULL = Payload(body=b"null")
_LISTED = 20
"""Maximum number of failures in the results."""


class Progress(Struct, frozen=True, kw_only=True):
    """The progress of a run."""

    state: RunState
    sentence: str
    """What it waits for before the first call."""
    busy: int = 0
    """Calls that the workers last reported as running.

    Records show only those that take over a second.
    """

    @property
    def running(self) -> int:
        """The number of calls that run now."""
        return min(self.busy, self.state.open)

    @property
    def expected(self) -> int:
        """The number of calls expected so far."""
        return self.state.ended + self.state.open


class RunResults(Struct, frozen=True, kw_only=True):
    """The results of a run."""

    run_id: str
    count: RunCount
    results: dict[str, list[Result]]
    """Results by socket, for sockets without outgoing plugs, in order of arrival."""
    failures: tuple[Call, ...]
    omitted: tuple[Call, ...] = ()
    """The calls that make the run partial."""
    undecided: dict[str, int] = {}
    """The number of calls that wait for a decision, by socket."""
    unmatched: dict[str, int] = {}
    """The number of waits for an event, and of kept events, by socket."""
    seconds: float


def inner_plugs(spec: NetworkSpec) -> tuple[PlugSpec, ...]:
    """Return the plugs that a private instance has: it contains no other network."""
    return tuple(plug for plug in spec.plugs if not links_networks(plug))


def sources(spec: NetworkSpec) -> list[str]:
    """Return the start sockets, which have no incoming plugs; without inputs they receive null."""
    receiving = {plug.target for plug in inner_plugs(spec)} | canvases.called_sockets(
        spec.processors
    )
    receiving |= {
        socket_name(processor_spec.name, COMPLETE)
        for processor_spec in spec.processors
        if processor_spec.canvas
    }

    return [
        name
        for processor in spec.processors
        for socket in processor.sockets
        if (name := socket_name(processor.name, socket.name)) not in receiving
        and socket.schedule is None
        and processor.type is not ProcessorType.EVENT
    ]


def sinks(spec: NetworkSpec, given: Sequence[SocketInputs] = ()) -> list[str]:
    """Return the sockets without outgoing plugs.

    Sockets that only canvases call are not included; a canvas reports its result once, at its end.
    """
    plugs = inner_plugs(spec)
    receiving = {task_lookup.in_recipes([spec], socket_inputs.socket) for socket_inputs in given}
    receiving |= {plug.target for plug in plugs}
    sending: set[str] = {plug.source for plug in plugs if plug.kind is PlugKind.RESULT}

    canvas_names = [
        processor_spec.name for processor_spec in spec.processors if processor_spec.canvas
    ]
    receiving |= {
        socket_name(name, COMPLETE)
        for name in canvas_names
        if socket_name(name, START) in receiving
    }

    sending |= canvases.called_sockets(spec.processors) - receiving
    sending |= {socket_name(name, START) for name in canvas_names}

    return [
        name
        for processor in spec.processors
        for socket in processor.sockets
        if (name := socket_name(processor.name, socket.name)) not in sending
    ]


def feeds(spec: NetworkSpec, given: Sequence[SocketInputs]) -> list[SocketInputs]:
    """Return the initial inputs: the given ones, else null for every start socket.

    Raises:
        InvalidInput: no input is given and the recipe has no start socket.
    """
    if given:
        return list(given)
    starts = sources(spec)
    if not starts and not _has_schedules(spec):
        raise InvalidInput(
            f"no start socket: every socket of {spec.name} receives from another one",
            remedy="select the start with --input TASK=JSON",
        )
    return [SocketInputs(socket=name, payloads=(NULL,)) for name in starts]


def _has_schedules(spec: NetworkSpec) -> bool:
    return any(socket.schedule for processor in spec.processors for socket in processor.sockets)


def apply(control: Control, recipe: recipe_reading.Recipe, origin: Origin = Origin.EDIT) -> None:
    """Apply a recipe to a private instance, which shows no warnings of plans; see `prepare`."""
    # An edit would start the schedules of a copy.
    origin = Origin.RECIPE if control.environment else origin
    planned = recipes.plan(control, prepare(control, recipe), origin=origin, warns=False)
    recipes.apply(control, structs.replace(planned, is_forced=True))


def add_links(control: Control, network: str, plugs: Sequence[PlugSpec]) -> None:
    """Give a network of a private instance plugs to other networks, which `apply` has left out."""
    stored = control.store.flows.spec(network)
    spec = structs.replace(stored, plugs=(*stored.plugs, *plugs))
    recipe = recipe_reading.Recipe(spec=spec, source=network, keeps_variables=True)
    planned = recipes.plan(control, recipe, origin=Origin.EDIT, warns=False)
    recipes.apply(control, structs.replace(planned, is_forced=True))


def prepare(control: Control, recipe: recipe_reading.Recipe) -> recipe_reading.Recipe:
    """Return a recipe for a private instance: without its plugs to other networks.

    Missing secrets are taken from environment variables.

    Raises:
        Refused: the variable of a secret is not set.
    """
    spec = structs.replace(recipe.spec, plugs=inner_plugs(recipe.spec))
    recipe = structs.replace(recipe, spec=spec, keeps_variables=True, is_private=True)
    if any(processor.secrets() for processor in recipe.spec.processors):
        # A secret belongs to a network, and must be there before the first executor starts.
        empty_network = recipe_reading.Recipe(
            spec=NetworkSpec(name=recipe.spec.name), source=recipe.source
        )
        if not any(
            known.name == empty_network.spec.name for known in control.store.flows.networks()
        ):
            recipes.apply(control, recipes.plan(control, empty_network, warns=False))
        secret_values.provide(control, recipe.spec, os.environ)
    return recipe


def execute(
    control: Control,
    recipe: recipe_reading.Recipe,
    given: Sequence[SocketInputs],
    *,
    timeout: float = 0.0,
    on_progress: Callable[[Progress], None] = lambda _progress: None,
) -> RunResults:
    """Apply a recipe, send its inputs, wait until all calls ended, and return the results.

    Raises:
        Refused: a processor cannot run; the message tells why.
        TimedOut: not all calls ended in time.
    """
    began = control.clock.monotonic()
    recipe = recipes.as_copy(control, recipe)
    _load_present_code(control, recipe, timeout)

    inputs = feeds(recipe.spec, given)
    run_id = RunId(new_id())
    for socket_inputs in inputs:
        _send(
            control,
            address_of(recipe.spec.name, socket_inputs.socket),
            socket_inputs.payloads,
            run_id,
        )

    has_inputs = any(socket_inputs.payloads for socket_inputs in inputs)
    job = started_runs.JobState(control, run_id)
    check = partial(_check_run, control, recipe.spec, job, on_progress, has_inputs=has_inputs)
    try:
        waiting.until(check, control.clock, timeout=timeout, longest=0.25)
    except TimedOut:
        # Without inputs only schedules make calls, and the timeout is the regular end.
        if has_inputs:
            raise

    seconds = control.clock.monotonic() - began
    return read_results(control, recipe.spec, run_id, seconds, given)


def _load_present_code(control: Control, recipe: recipe_reading.Recipe, timeout: float) -> None:
    """Apply a recipe; if the home has the network already, wait until the former code is gone."""
    before = health.before(control, recipe.spec.name)
    if not before.versions:
        apply(control, recipe)
        return
    apply(control, recipe, Origin.RECIPE)  # an edit would keep the snapshot or commit
    now = health.before(control, recipe.spec.name).versions
    if changed := [key for key in now if before.versions.get(key, now[key]) != now[key]]:
        health.await_processors(control, changed, since=before, timeout=timeout)


def _send(control: Control, address: str, payloads: Sequence[Payload], run_id: RunId) -> None:
    """Send first messages, which count as open calls of their run from now on."""
    socket = sockets.find(control, address)
    messages = calls.messages(control, socket, payloads, SendOptions(run_id=run_id))
    backlog.expect(control, socket.queue, messages)
    calls.send_messages(control, socket, messages)


def _check_run(
    control: Control,
    spec: NetworkSpec,
    job: started_runs.JobState,
    on_progress: Callable[[Progress], None],
    *,
    has_inputs: bool,
) -> waiting.ConditionState:
    state = job.read()
    busy = sum(worker.busy for worker in control.store.fleet.workers(spec.name))
    sentence = _describe_run(control, spec, state, busy)
    on_progress(Progress(state=state, sentence=sentence, busy=busy))
    condition = waiting.ConditionState(has_inputs and state.is_at_rest, sentence)
    if condition.done or state.count(RunStatus.RUNNING):
        return condition
    return _with_consumers(control, spec, condition)


def _with_consumers(
    control: Control, spec: NetworkSpec, state: waiting.ConditionState
) -> waiting.ConditionState:
    """Return the state of a run, with the obstacle if a needed processor cannot run."""
    flows = control.store.flows
    names = [socket.queue for socket in flows.sockets(spec.name)]
    names += [plug.queue for plug in flows.plugs(spec.name)]
    stalled = waiting.ConditionState(False, "the run cannot end")
    states = (
        health.with_consumer(control, name, stalled)
        for name in queues.count_waiting(control, names)
    )
    return next((candidate for candidate in states if candidate.is_blocked), state)


def _describe_run(control: Control, spec: NetworkSpec, state: RunState, busy: int) -> str:
    """Return the state of a run; raise an error if a processor cannot run."""
    processors = control.store.flows.processors(spec.name)
    for processor in processors:
        health.refuse_broken(processor)
    not_running = [
        processor for processor in processors if processor.status is not ProcessorStatus.RUNNING
    ]
    if not_running and not state.ended:
        return f"{not_running[0].name} is {not_running[0].status}"
    return f"{state.ended} calls ended, {busy} running"


def read_results(
    control: Control,
    spec: NetworkSpec,
    run_id: RunId,
    seconds: float,
    given: Sequence[SocketInputs] = (),
) -> RunResults:
    """Return the recorded results of a run that has ended, and of those that it has started."""
    end_sockets = sinks(spec, given)
    results: dict[str, list[Result]] = {name: [] for name in end_sockets}
    records = control.store.traffic.calls
    run_ids = started_runs.find(control, run_id, seconds)
    recorded = [call for id_ in run_ids for call in records.run(id_)]
    steps = {call.id for call in recorded if call.canvas}  # their results go to their compositions

    failures: list[Call] = []
    undecided = Counter[str]()
    unmatched = Counter[str]()

    for id_ in run_ids:
        for call, result in records.results_of(id_, end_sockets):
            if call.id not in steps:
                results.setdefault(call.socket, []).append(result)
        failed = CallFilter(run_id=id_, status=(CallStatus.FAILED,), limit=_LISTED, ascending=True)
        failures += records.page(failed)[0]

        for held in stored_calls.count_held(control, HeldQuery(run_id=id_)):
            if held.reason in UNTIL_DECIDED:
                counts = undecided if held.reason is HoldReason.APPROVAL else unmatched
                counts[socket_of(held.socket)] += held.count

    return RunResults(
        run_id=run_id,
        count=RunCount.of(recorded),
        results={name: values for name, values in results.items() if values},
        failures=tuple(failures[:_LISTED]),
        omitted=tuple(call for call in recorded if call.is_omitted),
        undecided=dict(undecided),
        unmatched=dict(unmatched),
        seconds=seconds,
    )


def read_feed(text: str, *, stdin: Callable[[], bytes]) -> SocketInputs:
    """Read `TASK=JSON`, `TASK=@FILE` or `TASK=-`.

    A file that ends in .jsonl contains one call per line.

    Raises:
        InvalidInput: it is none of these, or the file cannot be read.
    """
    socket, equals, value = text.partition("=")
    if not equals or not socket:
        raise InvalidInput(
            f'invalid input "{text}"', remedy="write TASK=JSON, TASK=@FILE or TASK=-"
        )

    if value == "-":
        piped = texts.decode(stdin(), texts.STDIN)
        return SocketInputs(socket=socket, payloads=(calls.json_payload(piped),))
    if not value.startswith("@"):
        return SocketInputs(socket=socket, payloads=(calls.json_payload(value),))

    file = Path(value[1:])
    try:
        content = file.read_bytes()
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error

    if file.suffix != ".jsonl":
        saved = texts.decode(content, str(file))
        return SocketInputs(socket=socket, payloads=(calls.json_payload(saved),))

    lines = (line.encode() for line in texts.lines(io.BytesIO(content), str(file)))
    return SocketInputs(
        socket=socket, payloads=tuple(calls.line_payloads(lines, calls.json_payload))
    )
