"""Each message has the attributes of its run and of its rules, as `flowctl queue peek` shows them."""

from collections.abc import Iterator

from flowctl.model.addresses import is_dead
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tickets import ABSENT
from tests.simulation import values
from tests.simulation.functions import SEND_OPTIONS
from tests.simulation.graph import Node, Plug
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.records import Records
from tests.simulation.time_laws import identifiable_steps
from tests.simulation.trial import Trial


class MessageLaws:
    def __init__(self, trial: Trial, expected: Expected, records: Records) -> None:
        self._flow = trial.flow
        self._records = records
        self._steps = identifiable_steps(expected)
        self._messages: dict[str, Message] = {}
        """The first of each call."""
        for queue, message in trial.published:
            if not (is_dead(queue) or message.content_type == ABSENT):
                self._messages.setdefault(message.id, message)
        self._published = [own.message for own in trial.published if not is_dead(own.queue)]
        self._sends = dict(zip(trial.runs, trial.flow.sends, strict=False))

    def violations(self) -> Iterator[Violation]:
        for message in self._published:
            yield from unmet("message", _short(message), self._of_any(message))

        # An absence starts the call of an empty gather; only a retry with an input has a value.
        absences = {own.id for own in self._published if own.content_type == ABSENT}
        for message in self._messages.values():
            is_retry = message.id in absences and message.attempt > 1
            if not is_retry and (node := self._records.nodes.get(message.id)):
                yield from unmet("message", _short(message), self._of_first(message, node))

    def _of_any(self, message: Message) -> Claims:
        send = self._sends.get(message.run_id)
        if message.content_type == ABSENT:
            return
        yield "trace", message.traceparent == (values.trace_of(send.number) if send else "")
        yield "due time", bool(message.due) == bool(self._flow.scheduled)
        first = self._messages[message.id]
        yield "parent", (message.parent, message.plug) == (first.parent, first.plug)
        yield "place", message.canvas == first.canvas

    def _of_first(self, message: Message, node: Node) -> Claims:
        yield "attempt", (message.attempt, message.polls) == (1, 0)
        yield "clean-up", message.cleans_up == node.cleans_up
        if message.canvas:
            step = self._steps.get((node.name, self._records.inputs.get(message.id)))
            yield "priority of a step", message.priority == "high" or not (step and step.is_urgent)
            if step and not (step.is_urgent or self._has_priorities()):
                yield "priority of a step", not message.priority
            return
        if message.replays:
            yield from self._of_repeat(message)
            return
        entering = self._flow.entering(node.name)
        parent = self._messages.get(message.parent)
        if parent and node.parameters == ("x",) and self._has_one_input(parent):
            # A retry from the record begins its count again.
            counts = (own.hops for own in self._published if own.id == parent.id)
            yield "hops", message.hops > min(counts)
        if len(entering) == 1 and entering[0].on == "send":
            yield from self._of_send(message, entering[0], parent)
        elif parent and message.plug:
            yield from self._inherits(message, parent)

    def _of_repeat(self, message: Message) -> Claims:
        """A new call that retries a failed one has its priority, but not the options of its send."""
        former = self._messages.get(message.replays)
        if former and former.priority and former.run_id == message.run_id:
            yield "priority", message.priority == former.priority or not self._has_one_input(former)

    def _has_one_input(self, message: Message) -> bool:
        """The call of a join or gather may take its attributes from any of its values."""
        node = self._records.nodes.get(message.id)
        entering = self._flow.entering(node.name) if node else ()
        return bool(node) and not any(plug.gather or plug.argument for plug in entering)

    def _has_priorities(self) -> bool:
        flow = self._flow
        is_set = any("priority" in own.keys for own in (*flow.nodes.values(), *flow.plugs))
        is_set |= any(node.called for node in flow.nodes.values() if node.is_step or node.loop)
        return is_set or any(send.priority for send in flow.sends)

    def _inherits(self, message: Message, parent: Message) -> Claims:
        """The priority of a sender holds for its run; that of a socket or plug only for messages without one."""
        if self._has_one_input(parent):
            source = self._records.nodes[parent.id]
            yield "priority", message.priority == parent.priority or not parent.priority
            if not parent.priority and "priority" in source.keys and not parent.plug:
                yield "priority of a socket", message.priority == source.keys["priority"]

    def _of_send(self, message: Message, plug: Plug, parent: Message | None) -> Claims:
        options = plug.options
        yield "separate", (message.id == message.run_id) == ("separate" in options)
        yield "key", message.keyed == ("key" in options)
        yield "expiry", bool(message.expires) == ("expires" in options)
        tags = {f"{tag.name}={tag.value}" for tag in self._records.found[message.run_id].tags}
        yield "tags", "sent=yes" in tags or "tags" not in options
        if "priority" in options:
            yield "priority", message.priority == SEND_OPTIONS["priority"]
        elif "separate" in options:
            yield "priority", not message.priority
        elif parent:
            yield from self._inherits(message, parent)


def _short(message: Message) -> dict[str, object]:
    names = ("id", "parent", "plug", "canvas", "priority", "traceparent", "attempt", "hops")
    return {name: getattr(message, name) for name in names}
