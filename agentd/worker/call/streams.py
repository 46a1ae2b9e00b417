"""Streams: calls whose yielded values are committed and sent while the generator runs. Pure.

A value is identified by its position in the stream. The IDs of its messages and its index in a
gather derive from that position.

After a crash, the generator starts again. If three values were committed, the new attempt drops its
first three values. If these have another checksum, the call fails as `diverged`.

An executor sends values in portions, and spends one credit on each portion. The worker returns the
credit when the portion is committed, so a fast generator waits instead of filling the worker's
memory.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from itertools import takewhile
from typing import NamedTuple

from agentd.worker.call.routing import CallOutput, CallRoute, accepts
from flowctl.model.addresses import QueueName
from flowctl.model.calls.chosen_pairs import Choices, ChosenPairs, queues_of, with_choice
from flowctl.model.calls.commits import Passed
from flowctl.model.calls.messages import UNKNOWN_TOTAL, Gather, Message, Outgoing
from flowctl.model.calls.plug_messages import child_message, over_plug
from flowctl.model.calls.scatters import Scatter
from flowctl.model.calls.tickets import Tickets
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Plug, PlugKind
from flowctl.portable.formats.references import MARK, ids_in

CREDITS = 4
"""Portions of values that an executor may send before the first of them has left."""


class StreamValue(NamedTuple):
    """A value that is not committed."""

    output: CallOutput
    position: int
    ends_portion: bool


class Progress(NamedTuple):
    """How far the committer has followed an attempt."""

    passed: Passed
    """The values that have left, in this attempt or before."""
    position: int = 0
    """The number of values that the generator has yielded."""
    checksum: bytes = b""
    """That of these values."""
    has_diverged: bool = False
    """They differ from those that have left; no further value leaves."""
    declined: frozenset[QueueName] = frozenset()
    """The queues of the plugs that were offered to each of these values, and that none chose."""
    choices: Choices = frozendict()
    """How many of these values have gone to each set of queues, by their own choice."""

    def after(
        self, value: StreamValue, contents: Mapping[str, str], plugs: Sequence[Plug]
    ) -> Progress:
        """Return the progress after a value; `contents` has the checksums of stored values."""
        if self.has_diverged:
            return self
        position = value.position + 1
        passed = self.passed
        checksum = _checksum(self.checksum if value.position else b"", value.output, contents)
        if position == passed.checked and checksum != passed.checksum:
            return self._replace(has_diverged=True)
        if position > passed.count:
            passed = Passed(position, position, checksum)

        output = value.output
        choices = self.choices_before(value)
        if output.plug is None and output.routes is None:
            return Progress(passed, position, checksum, choices=choices)

        chosen = frozenset(plug.queue for plug in plugs if accepts(plug, output, output.routes))
        others = frozenset(plug.queue for plug in plugs) - chosen
        declined = others & self.declined if value.position else others
        choices = with_choice(choices, chosen)
        return Progress(passed, position, checksum, declined=declined, choices=choices)

    def choices_before(self, value: StreamValue) -> Choices:
        """Return the choices before the next value; an attempt may begin again."""
        return self.choices if value.position else frozendict()


def _checksum(before: bytes, value: CallOutput, contents: Mapping[str, str]) -> bytes:
    body = value.body
    for value_id in ids_in(body):  # each attempt draws other IDs
        body = body.replace(value_id.encode(), contents.get(value_id, value_id).encode())
    routes = "" if value.routes is None else sorted(value.routes)
    head = f"{value.content_type} {value.plug or ''}{routes}\n".encode()
    return hashlib.blake2b(before + head + body, digest_size=16).hexdigest().encode()


class Stream:
    """The values of one attempt, added by the worker's main thread and taken by the committer's."""

    def __init__(self) -> None:
        self.values: list[StreamValue] = []
        self.unstored: list[str] = []
        """IDs of their large values that are not stored yet; these hold back all later values."""
        self.contents: dict[str, str] = {}
        """The checksums of those that are stored."""

        self.passed_before: Passed | None = None
        """What earlier attempts have passed on, once that is read."""
        self.progress: Progress | None = None
        """None until the first commit."""
        self.sent = 0
        """The number of messages for the first `counted` values."""
        self.counted = 0
        self.added = 0
        """The number of values since the generator was started."""

        self.has_ended = False
        self.is_announced = False
        """Whether the committer knows that there are values."""
        self.announce: Callable[[], None] | None = None
        """Notifies the committer; without it, the values stay here and the executor never waits."""
        self.send_credit: Callable[[], None] = lambda: None

        self.waited = 0.0
        """Seconds for which its executor had no credit, except since `_waits_since`."""
        self.moved_at = 0.0
        """When it last yielded a value or got a credit, in monotonic seconds."""
        self._portions = 0
        self._waits_since = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether its executor has no credit."""
        return self._portions >= CREDITS

    @property
    def has_diverged(self) -> bool:
        """Whether it has yielded other values than those that have left."""
        return self.progress is not None and self.progress.has_diverged

    def restart(self) -> None:
        """Begin at the first position: the attempt starts again in another executor."""
        self.added = 0
        self.waited = 0.0

    def add(self, value: CallOutput, *, ends_portion: bool, now: float) -> None:
        """Add a yielded value."""
        if MARK in value.body:
            self.unstored += ids_in(value.body)
            self.is_announced = False
        self.values.append(StreamValue(value, self.added, ends_portion))
        self.added += 1
        self.moved_at = now
        if ends_portion:
            self._portions += 1
            self._waits_since = now
        if self.announce and not self.is_announced:
            self.is_announced = True
            self.announce()

    def stored_values(self) -> list[StreamValue]:
        """Return the first values, as far as they may leave."""
        # In this order, for the other thread.
        values = self.values[:]
        waiting = set(self.unstored)
        if not waiting:
            return values
        return list(takewhile(lambda value: waiting.isdisjoint(ids_in(value.output.body)), values))

    def advance(self, values: Sequence[StreamValue], progress: Progress, sent: int) -> None:
        """Remove the first values, which are committed."""
        self.progress = progress
        self.sent = sent
        self.counted = max(self.counted, progress.position)
        del self.values[: len(values)]
        if self.contents:
            for value in values:
                for value_id in ids_in(value.output.body):
                    self.contents.pop(value_id, None)

    def resume(self, portions: int, now: float) -> None:
        """Let the executor send so many further portions."""
        if self.is_waiting:
            self.waited += now - self._waits_since
            self.moved_at = now
        self._portions -= portions
        for _ in range(portions):
            self.send_credit()


class StreamPlugs:
    """The result plugs of a stream as of an assignment: a stream may outlast many changes."""

    def __init__(
        self,
        assignment: Assignment,
        route: CallRoute,
        message: Message,
        joined: tuple[Gather, ...] | None,
        now: datetime,
    ) -> None:
        """For `joined`, see `CallRoute.tickets`."""
        self._now = now
        names = [socket.name for socket in assignment.sockets if socket.id == route.socket.id]
        outbound: Sequence[Plug] = route.outbound
        if names:  # else the socket has left the assignment, and keeps the plugs that it had
            outbound = [plug for plug in assignment.outbound if plug.spec.source in names]
        self.plugs = [plug for plug in outbound if plug.spec.kind is PlugKind.RESULT]
        self._unpaced = assignment.unpaced
        self._collectors = assignment.collectors
        self._socket = route.socket
        self._message = message
        entries = route.tickets(message, joined).entries()
        # The plug that brought the message may have been removed since.
        self._tickets = Tickets.of(assignment.collectors, route.socket.queue, entries)
        self._scatter = Scatter(self._tickets, message, route.socket.id, self.plugs)
        queues = [plug.queue for plug in self.plugs]
        self._pairs = ChosenPairs(self._collectors, self._scatter.open_joins(), message, queues)
        is_gathered = bool(assignment.collectors.gathers_of(route.socket.id))
        self._has_positions = len(self.plugs) == 1 and not is_gathered

    def paced_queues(self) -> list[QueueName]:
        """Return the queues whose length the stream waits for."""
        return [plug.queue for plug in self.plugs if plug.name not in self._unpaced]

    def messages(
        self, values: Sequence[CallOutput], start: int, choices: Choices = frozendict()
    ) -> list[list[Outgoing]]:
        """Return the messages of each value from a position on; `choices` are those before it."""
        sent = []
        for position, value in enumerate(values, start):
            of_value = [
                self._message_for(plug, position, value)
                for plug in self.plugs
                if accepts(plug, value, value.routes)
            ]
            messages = self._scatter.value(position, UNKNOWN_TOTAL, of_value)
            if value.plug is not None or value.routes is not None:
                chosen = queues_of(of_value)
                messages = self._pairs.with_tickets(messages, chosen, choices)
                choices = with_choice(choices, chosen)
            sent.append(messages)
        return sent

    def end(self, progress: Progress) -> list[Outgoing]:
        """Return the messages by which gathers and joins learn that no further value comes."""
        offered = {plug.queue for plug in self.plugs}
        unchosen = self._collectors.unchosen_arguments(offered, offered - progress.declined)
        ends = self._scatter.end(progress.passed.count, unchosen)
        return ends + self._pairs.absences(progress.choices)

    def _message_for(self, plug: Plug, position: int, value: CallOutput) -> Outgoing:
        message = self._message
        socket = self._socket
        gather = Gather(socket.name, message.id, position, UNKNOWN_TOTAL, socket.id)
        scatters = (gather,) if self._has_positions else ()
        # Releases up to 0.5.0 used number 0 for the absence of a failed call.
        child = child_message(plug, message, position + 1, value, scatters)
        return over_plug(plug, child, self._now)
