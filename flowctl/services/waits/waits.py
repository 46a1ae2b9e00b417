"""Who waits for what: held calls, values in joins and delayed messages, by socket or by call.

A `Wait` sums up what waits at one socket for one reason, such as a limit, a debounce, a retry or a
decision. `Wait.groups` counts the joins or partitions in which these calls wait.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import islice

from msgspec import structs

from flowctl.base.text.formatting import age, clock_time, one_line
from flowctl.errors import NotFound, StateDenied
from flowctl.model.addresses import QueueName, SocketName, processor_of, queue_of, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, node_id
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.pointers import Path
from flowctl.model.calls.values import NULL
from flowctl.model.calls.waits import (
    BY_NAME,
    FOR_A_TURN,
    JOIN,
    PARTITIONED,
    PAUSE,
    REASONS,
    Wait,
    WaitGroup,
    held_text,
)
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import JoinMode, Plug, Socket
from flowctl.model.networks.naming import with_queue
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.planning import socket_state
lazy from flowctl.services.networks import sockets as socket_records
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.waits import joins

GROUPS = 5
"""Partitions or joins of each wait in a listing."""
_MOST_EXPLAINED = 200
"""Calls of a trace whose held messages, timers and joins are read."""
DELAYED = "delayed until"
"""`runs/found_runs.py` recognizes a delayed call by this beginning of its sentence."""
DECIDED = "it has a decision, and waits for the scheduler or a worker"


def list_waits(
    control: Control, network: str = "", processor: str = "", *, groups: int = GROUPS
) -> list[Wait]:
    """Return what waits in a network, or in all, by socket and reason."""
    flows = control.store.flows
    chosen = scope(control, network)
    waits = of_sockets(
        control, flows.sockets(chosen, processor), flows.plugs(chosen), groups=groups
    )
    return _with_pauses(control, waits)


def pause_of(control: Control, queue: QueueName) -> str:
    """Return a sentence if the socket with this queue, or its processor, is paused."""
    network, socket = split_queue(queue)
    with suppress(NotFound, StateDenied):
        processor = control.store.flows.processor(processor_of(socket), network)
        if pause := socket_state.main_obstacle(processor, socket, among=socket_state.PAUSES):
            return pause.finding.text
    return ""


def _with_pauses(control: Control, waits: Sequence[Wait]) -> list[Wait]:
    """Return waits in which all calls that await a turn at a paused socket wait for the pause."""
    merged = defaultdict[tuple[str, str], list[Wait]](list)
    for wait in waits:
        queue = queue_of(wait.network, wait.socket)
        is_paused = wait.reason in FOR_A_TURN and pause_of(control, queue)
        merged[queue, PAUSE if is_paused else wait.reason].append(wait)
    return [_as_pause(group) if key[1] == PAUSE else group[0] for key, group in merged.items()]


def _as_pause(waits: Sequence[Wait]) -> Wait:
    groups: dict[str, WaitGroup] = {}
    for group in (group for wait in waits for group in wait.groups):
        if other := groups.get(group.name):
            oldest = min(group.oldest_at, other.oldest_at)
            groups[group.name] = WaitGroup(group.name, group.count + other.count, oldest)
        else:
            groups[group.name] = group

    return structs.replace(
        waits[0],
        reason=PAUSE,
        count=sum(wait.count for wait in waits),
        oldest_at=min((wait.oldest_at for wait in waits if wait.oldest_at), default=None),
        groups=tuple(sorted(groups.values(), key=lambda group: -group.count)),
        is_estimate=any(wait.is_estimate for wait in waits),
    )


def of_sockets(
    control: Control, sockets: Sequence[Socket], plugs: Iterable[Plug], *, groups: int = GROUPS
) -> list[Wait]:
    """Return what waits at sockets, and on the plugs to them; with `groups` 0 no partitions."""
    known = {socket.queue: socket for socket in sockets}
    targets = {
        plug.queue: queue_of(plug.network, SocketName(plug.spec.target))
        for plug in with_queue(plugs)
    }
    sockets_by_queue = known | {
        queue: known[name] for queue, name in targets.items() if name in known
    }
    latest = [name for name, socket in known.items() if socket.spec.join.mode is JoinMode.LATEST]

    by_reason: dict[tuple[QueueName, str], Wait] = {}
    for waiting_queue, reason, count, oldest, due in control.store.traffic.waits.totals(
        known, sockets_by_queue, latest
    ):
        socket = sockets_by_queue[waiting_queue]
        if other := by_reason.get((socket.queue, reason)):
            count = count + other.count
            oldest = oldest or other.oldest_at
            due = min(filter(None, (due, other.due_at)), default=None)
        by_reason[socket.queue, reason] = Wait(
            network=socket.network,
            socket=socket.name,
            reason=reason,
            count=count,
            oldest_at=oldest,
            due_at=due,
        )

    order = sorted(by_reason, key=lambda key: (key[0], [*REASONS].index(key[1])))
    return [_with_groups(control, known[key[0]], by_reason[key], groups) for key in order]


def _with_groups(control: Control, socket: Socket, wait: Wait, most: int) -> Wait:
    if wait.reason == JOIN:
        return _with_joins(control, socket, wait, most or 1)
    if wait.reason == HoldReason.LIMIT:
        failed = _failed_compositions(control, socket.queue, socket.spec.limit_name(socket.queue))
        wait = structs.replace(wait, failed=tuple(failed.values()))
    if most and wait.reason in (*PARTITIONED, *BY_NAME):
        with suppress(StateDenied):  # payloads are hidden
            partitions, is_estimate = control.store.traffic.waits.partitions(
                socket.queue, wait.reason, wait.count, most
            )
            if any(group.name for group in partitions):
                return structs.replace(wait, groups=tuple(partitions), is_estimate=is_estimate)
    return wait


def _failed_compositions(control: Control, socket: QueueName, limit_name: str) -> dict[str, CallId]:
    with suppress(StateDenied):  # payloads are hidden
        return control.store.traffic.waits.failed_compositions(socket, limit_name)
    return {}


def failed_ahead(control: Control, held: HeldCall) -> str:
    """Return the failed composition that keeps the place for which a call is held, if any."""
    if held.reason is not HoldReason.LIMIT:
        return ""
    failed = _failed_compositions(control, held.socket, held.limit_name)
    return failed.get(held.limit_partition, "")


def _with_joins(control: Control, socket: Socket, wait: Wait, most: int) -> Wait:
    traffic = control.store.traffic
    keys = traffic.waits.oldest_joins(socket.queue, most)
    rows = joins.with_keys(control, socket, keys)
    if not rows:  # only gathers
        oldest = traffic.joins.gatherings(socket=socket.queue, limit=1)
        return structs.replace(wait, oldest_at=oldest[0].oldest_at if oldest else None)

    return structs.replace(
        wait,
        oldest_at=rows[0].oldest_at,
        due_at=rows[0].times_out_at,
        missing=tuple(dict.fromkeys(name for row in rows for name in row.missing)),
        groups=tuple(
            WaitGroup(row.key, sum(row.waiting.values()), row.oldest_at)
            for row in rows
            if row.oldest_at and row.key not in keys  # the value of a field
        ),
    )


def find(control: Control, name: str, *, groups: int) -> Wait:
    """Return a wait by `SOCKET@REASON`, or the largest of a socket.

    Raises:
        NotFound: there is no such socket, or nothing waits there for this reason.
    """
    address, _, reason = name.partition("@")
    socket = socket_records.find(control, address)
    waits = of_sockets(control, [socket], control.store.flows.plugs(socket.network), groups=groups)
    if reason not in FOR_A_TURN:
        waits = _with_pauses(control, waits)
    if not (chosen := [wait for wait in waits if reason in ("", wait.reason)]):
        raise NotFound("wait", name, message=f"nothing waits at {name}", remedy="flowctl ls waits")
    return max(chosen, key=lambda wait: wait.count)


def held_calls(control: Control, query: HeldQuery, limit: int = _MOST_EXPLAINED) -> list[HeldCall]:
    """Return the oldest held calls; none to accounts that only call."""
    with suppress(StateDenied):
        return stored_calls.held_calls(control, query, limit=limit)
    return []


def call_of_held(held: HeldCall) -> Call:
    """Return a held call as a queued one."""
    network, socket = split_queue(held.socket)
    return call_of(
        held.message,
        network=network,
        socket=socket,
        status=CallStatus.QUEUED,
        worker="",
        agent="",
        outputs=0,
    )


def explain(control: Control, calls: Sequence[Call]) -> dict[str, str]:
    """Return what each call waits for in the database, or the pause that keeps it queued."""
    statuses = (CallStatus.QUEUED, CallStatus.RETRYING, CallStatus.WAITING)
    waiting = {call.id: call for call in calls if call.status in statuses}
    if not (ids := list(waiting)[:_MOST_EXPLAINED]):
        return {}

    store = control.store
    now = control.clock.now()
    pause = cache(partial(pause_of, control))
    failed_at = cache(partial(_failed_compositions, control))

    sentences: dict[str, str] = {}
    for held in held_calls(control, HeldQuery(ids=ids)):
        failed = ""
        if held.reason is HoldReason.LIMIT:
            failed = failed_at(held.socket, held.limit_name).get(held.limit_partition, "")
        sentences[held.message.id] = held_text(held, now, pause(held.socket), failed)

    with suppress(StateDenied):  # an account that may only call
        for call_id, due_at in store.timers.due_times(ids).items():
            sentences.setdefault(call_id, f"{DELAYED} {clock_time(due_at, 'seconds')}")
        sentences |= dict.fromkeys(decided_calls(control, [waiting[id_] for id_ in ids]), DECIDED)
        sentences |= _explain_values(control, ids)
        sentences |= _explain_deadlines(control, [waiting[id_] for id_ in ids])

    for call in (call for call in waiting.values() if call.status is CallStatus.QUEUED):
        if text := pause(queue_of(call.network, call.socket)):
            sentences.setdefault(call.id, text)
    return sentences


def decided_calls(control: Control, calls: Iterable[Call]) -> set[CallId]:
    """Return those of these calls that have a decision which no worker has recorded yet."""
    ids = [call.id for call in calls if call.status is CallStatus.WAITING and not call.started_at]
    with suppress(StateDenied):  # an account that may only call
        return set(control.store.traffic.approvals.decisions(ids)) if ids else set()
    return set()


def _explain_deadlines(control: Control, calls: Sequence[Call]) -> dict[str, str]:
    """Return when the deadlines in the compositions among these calls pass, by their patterns."""
    roots = [call.id for call in calls if call.status is CallStatus.WAITING and call.outputs]
    deadlines = control.store.traffic.deadlines.of_patterns(roots) if roots else {}
    return {id_: f"must end by {clock_time(due, 'seconds')}" for id_, due in deadlines.items()}


def _explain_values(control: Control, ids: Sequence[str]) -> dict[str, str]:
    store = control.store
    now = control.clock.now()
    sentences = {}

    for call_id, waiting_queue, key in store.traffic.waits.joins_of(ids):
        network, name = split_queue(waiting_queue)
        socket = store.flows.socket(name, network)
        sentences[call_id] = "waits for the other values of its gather"  # unless it is in a join

        for row in joins.with_keys(control, socket, [key]):
            text = f"waits for {' and '.join(row.missing) or 'a value'}"
            if row.key != key:
                text += f" with {socket.spec.join.field} {one_line(row.key, 40)}"
            if row.times_out_at:
                text += f"; timeout {age(row.times_out_at, now)}"
            sentences[call_id] = text

    return sentences


def with_held(control: Control, calls: Sequence[Call], limit: int = _MOST_EXPLAINED) -> list[Call]:
    """Add the held calls and the queued steps of their runs to calls, up to `limit` of each.

    Most of these have no record.
    """
    known = {call.id: call for call in calls}
    for run_id in dict.fromkeys(call.run_id for call in calls):
        for held in held_calls(control, HeldQuery(run_id=run_id), limit):
            known.setdefault(held.message.id, call_of_held(held))
    with suppress(StateDenied):
        unrecorded = (step for step in _sent_steps(control, calls) if step.id not in known)
        known |= {step.id: step for step in islice(unrecorded, limit)}
    return list(known.values())


def _sent_steps(control: Control, calls: Sequence[Call]) -> Iterator[Call]:
    """Yield, as queued calls, the steps for whose results the canvases among these calls wait."""
    traffic = control.store.traffic
    statuses = (CallStatus.WAITING, CallStatus.FAILED)
    roots = [call for call in calls if call.status in statuses and call.outputs]
    if not (canvases := traffic.canvases.find([call.id for call in roots]) if roots else []):
        return
    present = cache(control.store.renaming.history().present)
    steps = traffic.canvases.steps(canvases)
    for canvas in canvases:
        for step in steps[canvas.id]:
            if step.path is not None:
                yield _queued_step(canvas, step.path, present(step.queue))


def _queued_step(canvas: Canvas, path: Path, queue: QueueName) -> Call:
    message = canvas.message(path[:-1]).child(node_id(canvas.id, path), NULL)
    network, socket = split_queue(queue)
    return call_of(
        message,
        network=network,
        socket=socket,
        status=CallStatus.QUEUED,
        worker="",
        agent="",
        outputs=0,
    )
