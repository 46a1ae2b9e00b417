"""Retries failed calls within their runs.

If a call has a dead letter, that message is sent back, and the call keeps its ID. A call has none
if an error plug received the failure, or if the dead letter was deleted. The recorded input is then
sent as a new call of the same run; only a step of a canvas, and a stream, keep their ID.

A failure that only reports other failures is replaced by these; see `reported_failures.py`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from msgspec import structs

from flowctl.base.text.formatting import plural
from flowctl.errors import (
    BrokerUnavailable,
)
from flowctl.model.addresses import (
    NO_QUEUE,
    dead_queue,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Step
from flowctl.model.calls.joining import JOIN_TIMEOUT
from flowctl.model.calls.messages import (
    Gather,
    Message,
    Outgoing,
    Payload,
)
from flowctl.model.calls.pointers import Pointer, read_pointer
from flowctl.model.calls.replay_plans import retry_id
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Socket
from flowctl.planning.canvas import at
from flowctl.services.calls.letter_lookup import DeadLetters
from flowctl.services.control import Control
from flowctl.services.queues.dead_letters import origin_finder
from flowctl.services.repairs.repeating import Repeat
lazy from flowctl.services.calls import left_calls, letter_lookup, publishing, schedules
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import backlog, cancelled_runs, queues
lazy from flowctl.services.records import call_changes
lazy from flowctl.services.repairs import (
    earlier_replays,
    repeating,
    replaced_inputs,
    reported_failures,
    retry_checks,
)


def retry(
    control: Control,
    calls: Sequence[Call],
    edited: Payload | None = None,
    *,
    once: bool = False,
    named: bool = False,
    is_confirmed: bool = False,
) -> list[Repeat]:
    """Retry failed calls with `edited` as their input, or each with its own.

    With `once`, a call without a dead letter runs only once, however often it is retried.
    For a canvas, its failed steps are retried. A report without such a step is skipped, unless the
    user has `named` the calls. Work that was replayed runs again only if that `is_confirmed`.

    Raises:
        NotFound: the socket of a call was removed.
        Refused: the run of a call was cancelled. Or a call has no dead letter, and its input is not
            recorded or a gather or join waits for it; the calls before it are retried. Or a named
            call was retried already, or is a report that has no failed step or is `edited`.
        TimedOut: the dead letter of a call has not reached its queue.
    """
    left_calls.refuse(calls)
    if named:
        retry_checks.refuse_named(control, calls, is_edited=edited is not None)

    calls, _ = reported_failures.by_cause(control, calls)
    present = renamed_queues.present_sockets(control, calls)
    control.may_write(Right.SEND, *{network for network, _ in present.values()})

    _, cancelled = retry_checks.by_dropped_retry(control, calls)
    retry_checks.refuse_cancelled(control, cancelled)
    if not is_confirmed:
        cancelled_runs.refuse_replayed(earlier_replays.of_calls(control, calls))
    call_changes.check_locks(control, calls)

    if edited and calls:
        edited = replaced_inputs.prepare(control, calls, edited)

    repeats: list[Repeat] = []
    try:
        repeats.extend(_retry(control, calls, edited, once=once))
    finally:
        if repeats:
            _record_retries(control, repeats, is_edited=bool(edited))
    return repeats


def _record_retries(control: Control, repeats: Sequence[Repeat], *, is_edited: bool) -> None:
    """Add the entry for retried calls to the history."""
    if is_edited:
        # The command line may contain the new input, which not every reader of the history may see.
        author = control.author and structs.replace(control.author, command="")
        control = replace(control, author=author)
    call_changes.record(
        control,
        "retry",
        "flowctl errors retry",
        [repeat.old for repeat in repeats],
        "",
        f"{plural(len(repeats), 'call')} sent again",
    )


def _retry(
    control: Control, calls: Sequence[Call], edited: Payload | None, *, once: bool
) -> Iterator[Repeat]:
    flows = control.store.flows
    grouped = repeating.by_socket(control, calls).items()
    # All sockets are looked up first, so that nothing is retried if one was removed.
    groups = [(flows.socket(name, network), group) for (network, name), group in grouped]

    letters_by_queue = {
        socket.queue: letter_lookup.read(
            control, dead_queue(socket.queue), {call.id for call in group}
        )
        for socket, group in groups
    }

    if len(groups) > 1:
        # Otherwise a canvas could fail again with the steps of one socket before they are sent.
        sendable = {id_ for letters in letters_by_queue.values() for id_ in letters.by_id}
        steps = [call for call in calls if call.canvas and call.id in sendable]
        control.store.traffic.retries.reopen_for_retry(steps)

    for socket, group in groups:
        letters = letters_by_queue[socket.queue]
        yield from _send_letters_back(control, socket, group, letters, edited)

    # Calls without a dead letter are last: they may be refused, and the steps above are reopened.
    for socket, group in groups:
        letters = letters_by_queue[socket.queue]
        without_letter = [call for call in reversed(group) if call.id not in letters.by_id]
        if not once:  # another command may have retried the calls since they were selected
            without_letter = control.store.traffic.retries.find_pending(without_letter)
        if without_letter:
            yield from _send_from_records(control, socket, without_letter, edited, once=once)


def _send_from_records(
    control: Control, socket: Socket, calls: Sequence[Call], edited: Payload | None, *, once: bool
) -> Iterator[Repeat]:
    """Retry failed calls of a socket that have no dead letter."""
    retry_checks.refuse_awaited_without_letter(control.store.traffic.retries.find_awaited(calls))

    around = repeating.collectors_around(control, socket)
    broken = control.store.traffic.retries.breakages(causes=[call.id for call in calls])
    pointers = {breakage.cause: breakage.pointer for breakage in broken}
    stream_positions = control.store.traffic.streams.passed([call.id for call in calls])
    cleaning_up = control.store.traffic.cancels.find_cleaning_up(calls)

    for call in calls:
        value = repeating.input_of(control, call, edited, "errors retry")
        due = schedules.due_of(control, call)
        message = repeating.new_message(control, call, value, due, run_id=call.run_id, once=once)

        # A value that timed out returns to its join; other records have the whole input.
        argument = call.argument if call.failure and call.failure.reason == JOIN_TIMEOUT else ""
        message = structs.replace(message, parent=call.parent, plug=call.plug, argument=argument)
        message = structs.replace(message, cleans_up=call.id in cleaning_up)
        if failure := call.failure:
            priority, traceparent = failure.priority or "", failure.traceparent or ""
            message = structs.replace(message, priority=priority, traceparent=traceparent)

        if pointer := pointers.get(call.id):
            message = _in_canvas(control, call, message, pointer)
        elif call.is_handler:  # its canvas has ended without it
            message = _as_same_step(control, call, message, call.canvas)
        elif socket.spec.stream or stream_positions[call.id].count:  # its values have its ID
            message = _as_same_call(control, call, message)
        if message.id != call.id and not once:  # simultaneous retries run once
            message = structs.replace(message, id=retry_id(call.id), keyed=True)

        if message.id == call.id:
            _send_reopened(control, socket, repeating.with_late_tickets(message, around))
        else:
            _send_as_new_call(control, socket, call, repeating.with_late_tickets(message, around))
        yield repeating.repeat_of(call, message)


def _send_as_new_call(control: Control, socket: Socket, call: Call, message: Message) -> None:
    """Send the new call that retries a failed one, unless that was cancelled meanwhile."""
    (outgoing,) = repeating.checked(control, socket, [message])
    if control.store.traffic.retries.retry_as_new_call(call, outgoing):
        publishing.publish_stored(control, [outgoing], [socket])


def _send_reopened(control: Control, socket: Socket, message: Message) -> None:
    """Send the only message of a reopened call; in an outage, leave that to the scheduler."""
    try:
        repeating.send(control, socket, message)
    except BrokerUnavailable:
        backlog.wait_for_room(control, [Outgoing(queue=socket.queue, message=message).as_repeat()])
        raise


def _in_canvas(control: Control, call: Call, message: Message, pointer: Pointer) -> Message:
    """Prepare the retry of a call that failed a canvas and has no dead letter.

    Returns its message.
    """
    retries = control.store.traffic.retries
    if pointer.canvas == call.id:  # the canvas could not use its input, and starts again
        return structs.replace(message, canvas=retries.abandon_canvas(call.id))
    return _as_same_step(control, call, message, call.canvas or pointer.text())


def _as_same_step(control: Control, call: Call, message: Message, position: str) -> Message:
    """Reopen a failed step, and return a message that continues it."""
    pointer = read_pointer(position)
    cleans_up = pointer is not None and pointer.cleans_up
    if pointer and (canvases := control.store.traffic.canvases.find([pointer.canvas])):
        # Not every recorded failure has the priority and the trace: those of 0.8.0 lack them.
        canvas = canvases[0]
        step = at(canvas.program, pointer.path)
        priority = step.priority if isinstance(step, Step) and step.priority else canvas.priority
        message = structs.replace(message, traceparent=canvas.traceparent, priority=priority)
    same_call = _as_same_call(control, call, message)
    return structs.replace(same_call, canvas=position, cleans_up=cleans_up)


def _as_same_call(control: Control, call: Call, message: Message) -> Message:
    """Reopen a failed call, and return a message that continues it."""
    control.store.traffic.retries.reopen_for_retry([call])
    return structs.replace(
        message, id=call.id, replays="", attempt=call.attempt, polls=call.attempt - 1, again=True
    )


def _send_letters_back(
    control: Control,
    socket: Socket,
    calls: Sequence[Call],
    letters: DeadLetters,
    edited: Payload | None,
) -> list[Repeat]:
    """Retry those calls of a socket that have a dead letter, in the order of their letters."""
    dead = dead_queue(socket.queue)
    pairs = letters.paired_with(calls)
    if edited is None:
        control.store.traffic.retries.reopen_for_retry([call for call, _ in pairs])
        queues.return_letters(control, dead, [letter for _, letter in pairs])
    else:
        for call, letter in pairs:
            control.store.traffic.parked.delete_letters([call.id])
            _return_edited(control, socket, call, letter, edited)
    return [Repeat(old=call, id=call.id, run_id=call.run_id) for call, _ in pairs]


def _return_edited(
    control: Control, socket: Socket, call: Call, letter: Message, edited: Payload
) -> None:
    """Send a dead letter back with another input.

    A worker that gets it twice checks the record first.
    """
    # Until it is joined, the input replaces one value: it keeps its argument and its plug.
    may_be_value = letter.plug or call.is_unrun or socket.spec.join.field
    is_value = may_be_value and not control.store.traffic.joins.find_fired([call.id])
    argument = letter.argument if is_value else ""
    origin = origin_finder(control, socket.queue)(letter.origin)
    has_origin = is_value and origin in queues.model_queue_names(control)

    message = structs.replace(
        letter,
        body=edited.body,
        content_type=edited.content_type
        if argument
        else replaced_inputs.content_type(control, call, edited),
        argument=argument,
        gathers=letter.gathers if is_value else _without_own_gather(letter),
        reason="",
        origin="",
        again=True,
        key_suffices=True,  # its key keeps the input that was sent
    )

    control.store.traffic.retries.reopen_for_retry([call])
    repeating.send(control, socket, message, origin if has_origin else NO_QUEUE)


def _without_own_gather(letter: Message) -> tuple[Gather, ...]:
    """Return the tickets of a dead letter whose input is now the whole list of its gather."""
    return tuple(
        ticket for ticket in letter.gathers if not (letter.plug and ticket.collector == letter.plug)
    )
