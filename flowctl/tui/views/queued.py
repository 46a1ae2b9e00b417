"""The messages of a queue, read without removing them.

A group of failures, named `SOCKET EXCEPTION`, stands here for the dead letters of that socket.
"""

from dataclasses import dataclass

from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName, address_of, is_dead, network_of
from flowctl.model.calls.messages import Message
from flowctl.output.presenters.queues import message_table
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import Board, Row, board, in_order
from flowctl.output.render.basics.searches import RowFilter
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.repairs.plans import carry_out, plan
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Effect, Group, change, command
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs.retry_plans import RetryLetters

ROWS = 200
"""The maximum number of messages that are listed, oldest first."""
_PAGE = 500
_FIRST = ("id", "sent_at", "body", "reason", "delayed_until", "size", "attempt")
_QUEUES = frozenset({"queue", "plug", "socket", "failure"})


def _queue(target: Target) -> QueueName:
    return QueueName(target.document["queue"])


def _shows_queue(target: Target) -> bool:
    """Return false for a failing socket, on which the same key shows the failures."""
    return not (target.kind == "socket" and target.is_failing)


def _delete(control: Control, target: Target, _argument: str) -> str:
    queues.remove(control, _queue(target), [target.name])
    return f"message {target.name[:12]} moved to the trash"


def _move(control: Control, target: Target, argument: str) -> str:
    goal = queues.find(control, argument)
    if RetryLetters.is_move(_queue(target), goal):
        planned = plan(control, RetryLetters(_queue(target), [target.name], target=goal))
        carry_out(control, planned)
    else:
        queues.move(control, _queue(target), goal, [target.name])
    return f"message {target.name[:12]} moved to {goal}"


def _requeue_of(_control: Control, target: Target) -> RetryLetters:
    return RetryLetters(_queue(target), [target.name])


def _requeue(control: Control, target: Target, _argument: str) -> str:
    repaired, _ = repairs.run(control, _requeue_of(control, target))
    return f"message {target.name[:12]} moved back to {', '.join(repaired.queues)}"


def _is_dead(target: Target) -> bool:
    return is_dead(QueueName(target.document.get("queue", "")))


CHANGES = (
    change(
        "message.delete",
        "D",
        "delete: move the message to the trash",
        Danger.MODERATE,
        Effect(
            command("queue rm", lambda target, _: [_queue(target), target.name]), _delete, "delete"
        ),
    ),
    change(
        "message.move",
        "M",
        "move the message to another queue",
        Danger.MODERATE,
        Effect(
            command("queue move", lambda target, goal: [_queue(target), goal, target.name]),
            _move,
            "move",
            argument="to queue",
        ),
    ),
    change(
        "message.requeue",
        "Q",
        "retry: send the dead letter back to its socket",
        Danger.MODERATE,
        Effect(
            command("queue retry", lambda target, _: [_queue(target), target.name]),
            _requeue,
            "requeue",
            preview=repairs.preview(_requeue_of),
        ),
        _is_dead,
    ),
)


@dataclass(frozen=True)
class Peeked:
    """Messages read from a queue."""

    queue: QueueName
    board: Board


class Messages(ListView):
    """A row for each message, oldest first."""

    empty_text = "no messages"
    kind = "message"
    nouns = "messages"
    period = 0.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action(
                "look.messages",
                ("m",),
                "messages waiting in the queue",
                Group.LOOK,
                "object",
                _QUEUES,
                handler=opens("peek"),
                when=_shows_queue,
            ),
            *CHANGES,
        )

    def reader(self) -> Read:
        """Read the queue once: reading is expensive for the broker, so only `r` repeats it."""
        about = self.location.about
        assert about is not None
        matching = self.row_search()
        return lambda control: peek(control, about, matching)

    def row_target(self, row: Row) -> Target:
        """Return the message of a row with its queue."""
        queue = self.reading.value.queue
        network = network_of(queue)
        return Target("message", row.name, network, {**row.document, "queue": queue})

    def heading(self) -> list[Span]:
        """Show the queue and its number of messages."""
        peeked: Peeked | None = self.reading.value
        if peeked is None:
            return super().heading()
        count, *notes = super().heading()
        spans = [Span(peeked.queue, Tone.STRONG), Span(f"  {count.text}", Tone.NOTE)]
        return [*spans, *notes, Span("  r refreshes", Tone.DIM)]

    def command(self) -> str:
        """Return the same as a command."""
        peeked: Peeked | None = self.reading.value
        return line("flowctl", "queue", "peek", peeked.queue) if peeked else ""


def peek(control: Control, about: Target, matching: RowFilter | None) -> Peeked:
    """Return the messages of a queue, plug, socket or group of failures."""
    queue = _queue_of(control, about)
    return Peeked(queue, board(in_order(message_table(control, queue, ROWS, matching), _FIRST)))


def _queue_of(control: Control, about: Target) -> QueueName:
    if about.kind == "queue":
        return QueueName(about.name)
    if about.kind == "failure":
        address = address_of(about.network, about.name.partition(" ")[0])
        return queues.find(control, address, dead=True)
    return queues.find(control, about.address)


def find(control: Control, queue: QueueName, name: str) -> Message:
    """Return a message of a queue.

    Raises:
        NotFound: it is no longer there.
    """
    offset = 0
    while page := queues.peek(control, queue, limit=_PAGE, offset=offset):
        for message in page:
            if message.id == name:
                return message
        offset += len(page)
    raise NotFound("message", name, remedy="it was consumed or moved; press Esc, then r")
