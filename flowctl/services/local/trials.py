"""Trial runs: run a network or a draft on this machine.

The outcome is what each call received, printed and returned.

The functions run as with `flowctl run --local`. Queues and records of the cluster are only read, to
find inputs.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from threading import Event

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Denied, NotFound, Refused, StateDenied
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.local_run import RecordedContext, SocketInputs, Trial
from flowctl.model.networks.flow import NetworkSpec, Track
from flowctl.model.networks.snapshots import Blobs
from flowctl.model.summaries import CallRecords
from flowctl.services.control import Control
from flowctl.services.local.local import Capture
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.networks.typed_inputs import with_arguments
from flowctl.services.values.payloads import self_contained
lazy from flowctl.services.calls import calls, queued, run_inputs, schedules
lazy from flowctl.services.local import local, private_instances, started_runs
lazy from flowctl.services.queues import queues
lazy from flowctl.services.records import call_tags, events
lazy from flowctl.services.repairs import repeating, reported_failures

TIME_LIMIT = 60.0
"""Seconds that a trial run may take."""
MOST_CALLS = 500
"""Maximum number of calls of a trial run."""
_LISTED = 20
"""Maximum number of calls, and of messages of each queue, that are offered as inputs."""


class KnownInput(Struct, frozen=True, kw_only=True):
    """The input of a recorded call or a queued message."""

    id: str
    status: str
    """That of the call; `queued` for a message."""
    payload: Payload


def run(
    spec: NetworkSpec,
    given: Sequence[SocketInputs],
    *,
    blobs: Blobs | None = None,
    environ: Mapping[str, str] | None = None,
    seconds: float = TIME_LIMIT,
    cancelled: Event | None = None,
    show: Callable[[Trial], None] = lambda _trial: None,
) -> Trial:
    """Run a network in a temporary home; return what its calls did until it ended or stopped.

    `blobs` are the stored files of its projects. `cancelled` ends it when it is set. `show`
    receives what is known, repeatedly while it runs.

    Raises:
        Refused: the code of a processor cannot be loaded, or a secret has no value.
    """
    recorded = tuple(replace(processor, track=Track.ALL) for processor in spec.processors)
    recipe = Recipe(spec=replace(spec, processors=recorded), source="trial run", blobs=blobs or {})
    known: tuple[CallRecords, ...] = ()
    with (
        private_instances.private_home(environ) as settings,
        private_instances.private_control(settings, "trial run") as control,
    ):

        def follow() -> None:
            nonlocal known
            if (latest := _records(control, run_id, known)) != known:
                known = latest
                show(Trial(calls=latest))

        run_id = RunId(new_id())
        capture = Capture(run_id, MOST_CALLS, cancelled or Event(), follow)
        fitted = [
            replace(
                feed,
                payloads=tuple(with_arguments(spec, feed.socket, known) for known in feed.payloads),
            )
            for feed in given
        ]
        _, ending = local.execute(control, recipe, fitted, timeout=seconds, capture=capture)
        return Trial(calls=_records(control, run_id, known), ending=ending)


def _records(
    control: Control, run_id: str, known: Sequence[CallRecords]
) -> tuple[CallRecords, ...]:
    """Return the calls of a run and of those that it starts, with values and output, oldest first.

    Only those that are not `known` in their present state are read.
    """
    before = {(records.call.id, records.call.status): records for records in known}
    all_records = []
    run_ids = started_runs.find(control, RunId(run_id))
    for listed in control.store.traffic.calls.of_runs(run_ids):
        records = before.get((listed.id, listed.status))
        if records is None:
            call = control.store.traffic.calls.get(listed.id)
            values = queued.payloads(control, call)
            dropped = events.dropped_sends(control, call.id)
            records = CallRecords(
                call, *values, sent=(), again=(), events=(), dropped_sends=dropped
            )
        all_records.append(records)
    return tuple(all_records)


def input_of(control: Control, name: str) -> SocketInputs:
    """Return the input and the context of a recorded or queued call, for the same socket.

    Raises:
        NotFound: there is no such call.
        Refused: its input is not recorded.
    """
    located = queued.find(control, name)
    reported_failures.refuse_relay(located.call)
    given = located.given or repeating.read_input(control, located.call)
    if given.content_type == HIDDEN:
        raise repeating.hidden_input(located.call)
    return SocketInputs(
        socket=located.call.socket,
        payloads=(whole(control, _payload(located.call, given)),),
        recorded=_context_of(control, located.call, given),
    )


def known_context(control: Control, known: KnownInput) -> RecordedContext | None:
    """Return the context of a known input; None if it is of no call, or that is gone."""
    if known.id:
        with suppress(NotFound):
            return _context_of(control, queued.find(control, known.id).call, known.payload)
    return None


def _context_of(control: Control, call: Call, given: Value) -> RecordedContext:
    context = RecordedContext(
        call_id=call.id,
        run_id=call.run_id,
        parent=call.parent,
        attempt=call.attempt,
        due=schedules.due_of(control, call),
        tags={tag.name: tag.value for tag in call_tags.of_running(control, call)},
    )

    is_first = call.id == CallId(call.run_id) or (call.replays and not call.parent)
    try:
        if is_first:
            return replace(context, run_input=run_inputs.for_executor(call.socket, given))
        socket, first_input = run_inputs.recorded(control, call.network, call.run_id)
        return replace(context, run_input=run_inputs.for_executor(socket, first_input))
    except (Refused, Denied) as error:  # it matters only if the function reads it
        return replace(context, no_run_input=str(error))


def whole(control: Control, payload: Payload) -> Payload:
    """Return an input with the large values that it refers to: a trial has another store."""
    value = self_contained(control, payload)
    return replace(payload, body=value.body, content_type=value.content_type)


def _payload(call: Call, given: Value) -> Payload:
    """Return the input of a call; that of a recorded join contains all arguments."""
    is_waiting = call.received_at is None
    argument = call.argument if is_waiting else ""
    return Payload(body=given.body, content_type=given.content_type, argument=argument)


def known_inputs(control: Control, network: str, socket: str) -> list[KnownInput]:
    """Return the inputs of messages that wait for a socket, and of its latest calls."""
    flows = control.store.flows
    inbound = [(known.queue, "") for known in flows.sockets(network) if known.name == socket]
    inbound += [
        (plug.queue, plug.spec.argument)
        for plug in flows.plugs(network)
        if plug.spec.target == socket and not plug.spec.gather
    ]
    waiting = [
        queued_input
        for queue_and_argument in inbound
        for queued_input in _queued_inputs(control, *queue_and_argument)
    ]
    return [*waiting, *_recorded_inputs(control, network, socket)]


def _queued_inputs(control: Control, queue: QueueName, argument: str) -> list[KnownInput]:
    return [
        KnownInput(
            id=message.id,
            status="queued",
            payload=Payload(
                body=message.body,
                content_type=message.content_type,
                argument=message.argument or argument,
            ),
        )
        for message in queues.peek(control, queue, limit=_LISTED)
        if message.content_type != HIDDEN
    ]


def _recorded_inputs(control: Control, network: str, socket: str) -> list[KnownInput]:
    call_filter = CallFilter(network=network, socket=socket, limit=_LISTED)
    inputs = []
    for call in calls.page(control, call_filter)[0]:
        with suppress(StateDenied):  # an account may not be allowed to read payloads
            if given := control.store.traffic.calls.input(call.id):
                payload = _payload(call, given)
                inputs.append(KnownInput(id=call.id, status=call.status, payload=payload))
    return inputs
