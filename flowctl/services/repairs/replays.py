"""Runs a call again as a new run, which refers to the old run.

`named_replays.py` decides first whether that is safe, or whether a retry continues the old run.
"""

from collections.abc import Sequence

from msgspec import structs

from flowctl.base.text.formatting import first_of
from flowctl.errors import (
    Denied,
    NotFound,
    Refused,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, Composed, node_id
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.repeats import Repeat
from flowctl.model.calls.replay_plans import JoinValue
from flowctl.model.calls.runs import replayed_text
from flowctl.model.calls.values import NULL, Value
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import TERMINAL
from flowctl.services.control import Control
from flowctl.services.repairs.reported_failures import Advice
lazy from flowctl.services.calls import canvases, schedules
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.records import call_descent
lazy from flowctl.services.repairs import (
    earlier_replays,
    repeating,
    replaced_inputs,
    replayed_joins,
    reported_failures,
)


def replay(
    control: Control,
    name: str,
    edited: Payload | None = None,
    join_values: Sequence[JoinValue] = (),
) -> Repeat:
    """Run a call again as a new run, with the same or another input.

    Raises:
        NotFound: there is no such call, or its socket is gone.
        Refused: its input is not on record, or it is a canvas whose definition is not stored.
    """
    control.refuse_readonly()
    old = control.store.traffic.calls.get(name)
    network, _ = renamed_queues.present_sockets(control, [old])[old.id]
    control.may_write(Right.SEND, network)
    target, value = prepare_replay(control, old, edited)
    if isinstance(target, Canvas):
        return _replay_composition(control, old, target, value)
    return _replay_call(control, old, target, value, join_values)


def _replay_call(
    control: Control, old: Call, socket: Socket, value: Value, join_values: Sequence[JoinValue]
) -> Repeat:
    message = repeating.new_message(control, old, value, schedules.due_of(control, old))
    around = repeating.collectors_around(control, socket)
    ends = replayed_joins.gathers(around) if join_values else around
    message = repeating.with_late_tickets(message, ends)

    call_descent.inherit_tags(control, {message.id: old}, socket)
    replayed_joins.send(control, {old.id: join_values}, [message])
    repeating.send_replays(control, socket, [message])
    return repeating.repeat_of(old, message)


def left_out(control: Control, old: Call, *, has_join_values: bool = False) -> str:
    """Return what would not follow from a call in a new run; empty if all would."""
    if str(old.id) == old.run_id or old.is_handler or repeating.is_canvas_pattern(old):
        return ""

    calls = control.store.traffic.calls
    # The later rounds of a loop follow from each round, which so stands for the first.
    loops = [first for first in calls.find([old.parent]) if first.socket == old.socket]
    first = loops[0] if loops and _is_round(control, old) else old
    if calls.find_steps([first]):
        return "the rest of its composition"

    network, name = renamed_queues.present_sockets(control, [old])[old.id]
    around = repeating.collectors_around(control, control.store.flows.socket(name, network))
    ends = replayed_joins.gathers(around) if has_join_values else around
    return first_of([collector.socket for collector in ends])


def _is_round(control: Control, step: Call) -> bool:
    """Return whether a step at the socket of its parent is a round of a loop.

    It is not if a task returns itself before other steps, or maps over itself.
    """
    pointer = read_pointer(step.canvas)
    if pointer is None or not pointer.path:
        return pointer is not None

    *pattern, index = pointer.path
    before, after = (node_id(pointer.canvas, (*pattern, index + offset)) for offset in (-1, 1))
    neighbours = control.store.traffic.calls.find([before, after])
    return not any(call.id == after or call.socket == step.socket for call in neighbours)


def prepare_replay(
    control: Control, old: Call, edited: Payload | None
) -> tuple[Socket | Canvas, Value]:
    """Return where `replay` sends a call, and its input, or raise as it does; change nothing."""
    target = _replay_target(control, old, is_edited=edited is not None)
    if old.status not in TERMINAL:
        raise Refused(
            f"call {old.id} is {old.status}, so its work would be done twice",
            remedy=f"wait until it has ended, or end it: flowctl cancel {old.id[:12]}",
        )
    if isinstance(target, Canvas):  # the arguments are part of a composition
        return target, NULL
    edited = edited and replaced_inputs.prepare(control, [old], edited)
    return target, repeating.input_of(control, old, edited, "replay")


def _replay_target(control: Control, old: Call, *, is_edited: bool) -> Socket | Canvas:
    """Return the socket of a call to replay, or the composition that a program has sent.

    Such a composition is stored while it can be retried.
    """
    reported_failures.refuse_left_steps(control, old)
    if repeating.is_canvas_pattern(old):
        stored = control.store.traffic.canvases.find([old.id])
        if not (stored and stored[0].is_composition):
            raise _not_in_recipe(old)
        if is_edited:
            raise Refused(
                f"call {old.id} is a composition, which has no input",
                remedy="send it again with other arguments",
            )
        return stored[0]
    reported_failures.refuse_relay(old)
    network, socket = renamed_queues.present_sockets(control, [old])[old.id]
    return control.store.flows.socket(socket, network)


def _replay_command(control: Control, name: str) -> str:
    """Return the command with which `replay` would accept a call; empty if there is none."""
    try:
        old = control.store.traffic.calls.get(name)
        is_composition = repeating.is_canvas_pattern(old)
        needs_input = not is_composition and bool(
            control.store.traffic.calls.without_input([old.id])
        )
        _replay_target(control, old, is_edited=needs_input)
        alone = " --alone" if left_out(control, old) else ""
    except NotFound, Refused, Denied:
        return ""
    return f"flowctl replay {old.id[:12]}{alone}" + (" --input JSON" if needs_input else "")


def replay_advice(control: Control, call: Call, replay_id: str, effect: str) -> Advice:
    """Return what helps a failed call that cannot be retried: if possible, to replay `replay_id`.

    `effect` is what that replay starts. No replay reaches a gather or join that waits for the call.
    """
    run_id = call.run_id
    if reported_failures.is_awaited(control, call):
        text = f"end the run, in which a gather or join waits: flowctl cancel --run {run_id}"
        if command := _replay_command(control, run_id):
            text += f", then {command} starts the whole run again"
        return Advice(text, gives_up="run")

    runs = earlier_replays.of_calls(control, [call]) | earlier_replays.of_ids(control, [replay_id])
    if run_ids := runs.get(call.id) or runs.get(replay_id):
        trace = f"flowctl trace {run_ids[-1][:12]}"
        return Advice(f"it was already {replayed_text(run_ids)}: see {trace}")

    if text := earlier_replays.clean_up_advice(control, call):
        return Advice(text)
    if command := _replay_command(control, replay_id):
        return Advice(f"{command} starts {effect}")

    text = f"it cannot be replayed, so send it again; flowctl errors rm {call.id[:12]} gives it up"
    return Advice(text, gives_up="call")


def _replay_composition(control: Control, old: Call, canvas: Canvas, value: Value) -> Repeat:
    call_id = _send_composition_again(control, old, canvas, value)
    return Repeat(old=old, id=call_id, run_id=RunId(call_id))


def of_run(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the replays and retries of these calls."""
    return control.store.traffic.calls.replays([call.id for call in calls])


def _not_in_recipe(call: Call) -> Refused:
    return Refused(
        f"call {call.id} is a composition ({call.socket}) that was sent directly: "
        "its definition is deleted when it ends",
        remedy="send it again, or replay or retry a step of it: flowctl trace " + call.id,
    )


def _send_composition_again(control: Control, old: Call, canvas: Canvas, value: Value) -> CallId:
    """Send the canvas of a call as a new run, with the tags of the old one; return its call."""
    prepared = canvases.prepare(
        control,
        canvas.program,
        [Payload(value.body, value.content_type)],
        SendOptions(priority=canvas.priority),
        network=canvas.network,
        composed=Composed(canvas.program, canvas.values),
    )
    [launch] = prepared.launches
    launch.call = structs.replace(launch.call, replays=old.id)
    for socket in prepared.sockets[:1]:
        call_descent.inherit_tags(control, {launch.call.id: old}, socket)
    canvases.start(control, prepared)
    return launch.call.id
