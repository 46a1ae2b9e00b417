"""Builds the messages that retry failed calls; it changes nothing.

If a call has a dead letter, that message is sent back, and the call keeps its ID. A call has none
if an error plug received the failure, or if the dead letter was deleted. The recorded input is then
sent as a new call of the same run; only a step of a canvas, and a stream, keep their ID.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from msgspec import structs

from flowctl.model.addresses import QueueName, is_dead, live_queue, network_of, split_queue
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Step
from flowctl.model.calls.joining import JOIN_TIMEOUT
from flowctl.model.calls.messages import Gather, Message, Outgoing, Payload
from flowctl.model.calls.pointers import Pointer, read_pointer
from flowctl.model.calls.replay_plans import retry_id
from flowctl.model.networks.flow import Socket
from flowctl.planning.canvas import at
from flowctl.services.control import Control
from flowctl.state.calls.retried_calls import Resend
lazy from flowctl.services.calls import schedules
lazy from flowctl.services.networks import newest_code
lazy from flowctl.services.queues import dead_letters, queues
lazy from flowctl.services.repairs import passed_forks, repeating, replaced_inputs, retry_checks


class RetryMessages:
    """The messages of one retry; `edited` replaces their inputs, and `target` their queues."""

    def __init__(
        self, control: Control, edited: Payload | None, *, once: bool, target: QueueName
    ) -> None:
        self._control = control
        self._edited = edited
        self._once = once
        self._target = target
        self._canaries = newest_code.canary_versions(control)

    def of_calls(self, calls: Sequence[Call], delay: float) -> list[Resend]:
        """Return the messages that retry these calls, and declare their queues."""
        by_id: dict[str, Call] = {call.id: call for call in calls}
        parked = self._control.store.traffic.parked.find(by_id)
        letters = [sent for sent in parked if is_dead(sent.queue)]
        if self._edited:  # two sends may share an ID, but the new input runs once
            letters = list({sent.message.id: sent for sent in letters}.values())

        by_queue = defaultdict[QueueName, list[Message]](list)
        for sent in letters:
            by_queue[sent.queue].append(sent.message)
        resends = [
            Resend(by_id[sent.message.id], sent, is_letter=True)
            for dead, group in by_queue.items()
            for sent in self._from_letters(dead, group, by_id)
        ]

        with_letter = {sent.message.id for sent in letters}
        others = [call for call in calls if call.id not in with_letter]
        # Another command may have taken their letters since they were checked.
        others = self._control.store.traffic.retries.find_pending(others)
        others = [call for call in others if call.finished_at]
        for (network, name), group in repeating.by_socket(self._control, others).items():
            resends += self._from_records(self._control.store.flows.socket(name, network), group)

        return [one._replace(outgoing=self._as_retry(one.outgoing, delay)) for one in resends]

    def _as_retry(self, outgoing: Outgoing, delay: float) -> Outgoing:
        canary = self._canaries.get(network_of(outgoing.queue), 0)
        message = structs.replace(outgoing.message, retried=True, for_canary=canary)
        return structs.replace(outgoing, message=message, delay=delay)

    def _from_letters(
        self, dead: QueueName, letters: Sequence[Message], calls: dict[str, Call]
    ) -> list[Outgoing]:
        control = self._control
        if self._target:
            queues.ensure(control, [self._target])
            return [Outgoing(queue=self._target, message=letter) for letter in letters]

        returning = dead_letters.return_queues(control, dead, letters)
        if self._edited is None:
            return returning

        network, name = split_queue(live_queue(dead))
        socket = control.store.flows.socket(name, network)
        queues.declare(control, queues.socket_specs(socket))
        return [
            _with_input(control, socket, calls[sent.message.id], sent, self._edited)
            for sent in returning
        ]

    def _from_records(self, socket: Socket, calls: Sequence[Call]) -> list[Resend]:
        retry_checks.refuse_needing_letter(self._control, calls)
        late = passed_forks.late_collectors(self._control, socket, calls)
        built = list(self._recorded_messages(socket, calls))
        messages = [
            repeating.with_late_tickets(message, late[call.id])
            for call, (message, _) in zip(calls, built, strict=True)
        ]
        outgoing = repeating.checked(self._control, socket, messages)
        return [
            Resend(call, sent, restarts_canvas=restarts_canvas)
            for call, sent, (_, restarts_canvas) in zip(calls, outgoing, built, strict=True)
        ]

    def _recorded_messages(
        self, socket: Socket, calls: Sequence[Call]
    ) -> Iterator[tuple[Message, bool]]:
        """Yield the message of each call, and whether it starts the call's canvas again."""
        control = self._control
        traffic = control.store.traffic
        ids = [call.id for call in calls]
        pointers = {
            broken.cause: broken.pointer for broken in traffic.retries.breakages(causes=ids)
        }
        stream_positions = traffic.streams.passed(ids)
        cleaning_up = traffic.cancels.find_cleaning_up(calls)

        for call in calls:
            message = structs.replace(self._new_call(call), cleans_up=call.id in cleaning_up)
            pointer: Pointer | None = pointers.get(call.id)

            # A canvas that could not use its input starts again.
            restarts_canvas = pointer is not None and pointer.canvas == call.id
            if pointer and not restarts_canvas:
                message = _as_same_step(control, call, message, call.canvas or pointer.text())
            elif call.is_handler and not pointer:  # its canvas has ended without it
                message = _as_same_step(control, call, message, call.canvas)
            elif not pointer and (socket.spec.stream or stream_positions[call.id].count):
                message = _as_same_call(call, message)  # its values have its ID
            elif not self._once:  # simultaneous retries run once
                message = structs.replace(message, id=retry_id(call.id), keyed=True)
            yield message, restarts_canvas

    def _new_call(self, call: Call) -> Message:
        control = self._control
        value = repeating.input_of(control, call, self._edited, "errors retry")
        due = schedules.due_of(control, call)
        message = repeating.new_message(
            control, call, value, due, run_id=call.run_id, once=self._once
        )

        # A value that timed out returns to its join; other records have the whole input.
        argument = call.argument if call.failure and call.failure.reason == JOIN_TIMEOUT else ""
        message = structs.replace(message, parent=call.parent, plug=call.plug, argument=argument)
        if failure := call.failure:
            message = structs.replace(
                message,
                priority=failure.priority or "",
                traceparent=failure.traceparent or "",
                tracestate=failure.tracestate or "",
            )
        return message


def _as_same_step(control: Control, call: Call, message: Message, position: str) -> Message:
    """Return a message that continues a failed step."""
    pointer = read_pointer(position)
    cleans_up = pointer is not None and pointer.cleans_up
    if pointer and (canvases := control.store.traffic.canvases.find([pointer.canvas])):
        # Not every recorded failure has the priority and the trace: those of 0.8.0 lack them.
        canvas = canvases[0]
        step = at(canvas.program, pointer.path)
        priority = step.priority if isinstance(step, Step) and step.priority else canvas.priority
        message = structs.replace(
            message, traceparent=canvas.traceparent, tracestate=canvas.tracestate, priority=priority
        )
    return structs.replace(_as_same_call(call, message), canvas=position, cleans_up=cleans_up)


def _as_same_call(call: Call, message: Message) -> Message:
    """Return a message that continues a failed call."""
    return structs.replace(
        message, id=call.id, replays="", attempt=call.attempt, polls=call.attempt - 1, again=True
    )


def _with_input(
    control: Control, socket: Socket, call: Call, returning: Outgoing, edited: Payload
) -> Outgoing:
    """Return a dead letter with another input."""
    letter = returning.message
    # Until it is joined, the input replaces one value: it keeps its argument and its plug.
    may_be_value = letter.plug or call.is_unrun or socket.spec.join.field
    is_value = may_be_value and not control.store.traffic.joins.find_fired([call.id])
    argument = letter.argument if is_value else ""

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
        key_suffices=True,  # its key keeps the input that was sent
    )
    return Outgoing(queue=returning.queue if is_value else socket.queue, message=message)


def _without_own_gather(letter: Message) -> tuple[Gather, ...]:
    """Return the tickets of a dead letter whose input is now the whole list of its gather."""
    return tuple(
        ticket for ticket in letter.gathers if not (letter.plug and ticket.collector == letter.plug)
    )
