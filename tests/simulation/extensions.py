"""Draws options of the sends of tasks, `covers: composition`, other ways to retry, and commands after the end."""

from collections import Counter
from copy import deepcopy
from dataclasses import replace
from random import Random

from tests.simulation.compositions import Failed
from tests.simulation.grammar import is_specified
from tests.simulation.graph import HOME, Flow, Node, Plug
from tests.simulation.interpreter import Interpreter

ENDINGS = ("retry by name", "retry with input", "retry letters", "retry records", "give up")
SEQUELS = ("replay", "replay a call", "repeat keys")
_SEND_OPTIONS = ("separate", "key", "delay", "tags", "priority", "expires")


def extended(flow: Flow) -> Flow:
    """Return a flow with drawn extensions."""
    random = Random(f"extensions/{flow.seed}")
    flow = replace(flow, is_extended=True, sequel=random.choice(SEQUELS))
    changed = deepcopy(flow)
    if not flow.scheduled:
        _add_cover(changed, random)
        _add_send(changed, random)
    if flow.ending == "retry":
        changed.ending = random.choice(ENDINGS)
    return changed if is_specified(changed) else flow


def _add_send(flow: Flow, random: Random) -> None:
    """Let a task that runs send its result with options to a new chain of two tasks."""
    running = {socket for socket, _ in Interpreter(flow).run(flow.sends).ledger}
    senders = [
        node for node in flow.nodes.values() if node.name in running and _can_send(flow, node)
    ]
    if not senders:
        return
    sender = random.choice(senders)
    sender.processor = "typed"
    receiver = Node(f"s{len(flow.nodes)}", processor="typed")
    last = Node(f"s{len(flow.nodes) + 1}")
    flow.nodes |= {receiver.name: receiver, last.name: last}
    options = tuple(name for name in _SEND_OPTIONS if random.random() < 0.45)
    flow.plugs.append(Plug(sender.name, receiver.name, on="send", options=options))
    flow.plugs.append(Plug(receiver.name, last.name))


def _can_send(flow: Flow, node: Node) -> bool:
    is_free = node.processor in ("plain", "typed") and "batch" not in node.keys
    is_step = any(node.name in caller.called for caller in flow.nodes.values())
    is_plain = node.kind == "task" and node.network == HOME and not (node.commits or node.stalls)
    return is_plain and is_free and not is_step


def _add_cover(flow: Flow, random: Random) -> None:
    """Let the limit of one task cover its compositions, unless the interpreter would have to know their order."""
    expected = Interpreter(flow).run(flow.sends)
    compositions = expected.compositions
    calls = Counter(socket for socket, _ in (expected.ledger + expected.failures).elements())
    tasks = {own.node.name: own.node for own in compositions if own.node.kind == "task"}
    has_deadline = any(part.form == "deadline" for n in flow.nodes.values() for part in n.parts)
    able = []
    for node in tasks.values():
        outcomes = [own.outcome for own in compositions if own.node is node]
        keeps_place = any(isinstance(own, Failed) and not own.is_final for own in outcomes)
        is_step = any(
            node.name in other.called for other in flow.nodes.values() if other is not node
        )
        is_alone = calls[node.name] == 1 and not node.loop
        if (is_alone or not (keeps_place or has_deadline)) and not is_step:
            able.append(node)
    if able and not _has_timed_queues(flow):
        node = random.choice(able)
        node.keys.pop("fair", None)
        node.keys["limit"] = {"concurrency": 1, "covers": "composition"}


def _has_timed_queues(flow: Flow) -> bool:
    """Return whether a longer wait could change the result."""
    owners = (*flow.nodes.values(), *flow.plugs)
    has_limits = any({"queue", "debounce"} & owner.keys.keys() for owner in owners)
    return has_limits or any(send.expires for send in flow.sends)
