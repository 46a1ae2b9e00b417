"""Draws the cluster on which a flow runs, and lets its work pile up: more sends, rates, and short queues."""

from copy import deepcopy
from dataclasses import replace
from random import Random

from tests.simulation.grammar import is_specified
from tests.simulation.graph import Cluster, Flow, Node, Send
from tests.simulation.interpreter import Interpreter
from tests.simulation.options import MEDIUM

_MOST_CALLS = 60
_MOVES_PER_CALL = 9
"""About so many moves of `Threads` belong to a call."""
_HELD = {"limit", "fair", "debounce"}


def with_cluster(flow: Flow) -> Flow:
    """Return a flow that runs on stepped workers."""
    random = Random(f"cluster/{flow.seed}")
    changed = deepcopy(flow)
    if random.random() < 0.7:
        changed = _with_more_sends(changed, random.choice((4, 6, 12)))
    if random.random() < 0.4:
        _add_rates(changed, random)
    if has_lengths := random.random() < 0.4:
        _add_lengths(changed, random)
    moves = count_moves(changed)
    changed.cluster = Cluster(
        workers=random.choice((1, 1, 1, 2, 2, 3)),
        hides_deliveries=random.random() < 0.5,
        send_pause=random.choice((0.0, 0.0, 0.01, 0.7)),
        crashes=sorted(random.randrange(moves) for _ in range(random.choice((0, 0, 1, 2, 4)))),
    )
    if has_lengths and random.random() < 0.7:
        changed.cluster.prefetch = random.choice((1, 2))
    return changed


def count_moves(flow: Flow) -> int:
    """Return about how many moves a flow makes until its first rest."""
    return _MOVES_PER_CALL * (_count_calls(flow) + 1)


def _count_calls(flow: Flow) -> int:
    expected = Interpreter(flow).run(flow.sends)
    return expected.ledger.total() + expected.failures.total()


def _with_more_sends(flow: Flow, most: int) -> Flow:
    """Send up to so many values to each entry, if the flow stays small and has one result."""
    if flow.scheduled or any(node.padding > MEDIUM for node in flow.nodes.values()):
        return flow
    entries = dict.fromkeys(send.target for send in flow.sends)
    runs = flow.sends[-1].number + 1
    fitting = _MOST_CALLS * runs // (_count_calls(flow) + 1)
    more = [Send(entry, number) for number in range(runs, min(most, fitting)) for entry in entries]
    larger = replace(flow, sends=flow.sends + more)
    return larger if is_specified(larger) else flow


def _functions(flow: Flow) -> list[Node]:
    return [node for node in flow.nodes.values() if node.kind in ("task", "generator")]


def _add_rates(flow: Flow, random: Random) -> None:
    nodes = _functions(flow)
    for node in random.sample(nodes, min(len(nodes), random.randint(1, 2))):
        node.keys.setdefault("rate", {"calls": 1, "per": "turn"})


def _add_lengths(flow: Flow, random: Random) -> None:
    """Shorten some or all queues of plugs and sockets, where `plan` accepts that."""
    share = random.choice((0.4, 1.0))
    longest = random.choice((1, 1, 3))
    has_key = {send.target for send in flow.sends if send.form == "twice"}
    plugs = [plug for plug in flow.plugs if plug.on != "send" and not flow.is_link(plug)]
    plugs = [plug for plug in plugs if not flow.nodes[plug.source].is_stream]
    sockets = [node for node in _functions(flow) if not _HELD & node.keys.keys()]
    sockets = [node for node in sockets if node.name not in has_key and node is not flow.scheduled]
    for owner in (*plugs, *sockets):
        if random.random() < share:
            limits = owner.keys.get("queue", {})
            owner.keys["queue"] = limits | {"max_length": random.randint(1, longest)}
