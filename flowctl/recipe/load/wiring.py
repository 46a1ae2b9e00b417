"""Validation of plugs: ends, duplicates, names, cycles, gathers and delays."""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence

from flowctl.model.addresses import (
    SocketName,
    SocketReference,
    dead_queue,
    has_network,
    named_queue,
    processor_of,
    socket_name,
    socket_prefix,
    socket_queue,
)
from flowctl.model.calls.canvas import COMPLETE, START
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec, ProcessorSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.model.networks.naming import leaves_network, links_networks, plug_name, resolve_target
from flowctl.recipe.load.schedules import check_timezone
from flowctl.recipe.syntax.diagnostics import Notes

LONGEST_QUEUE = 240
"""Maximum length of a queue name; brokers allow 255, including the suffix of dead letters."""
_MOST_CYCLES = 20
_LONGEST_TRAIL = 16

Placed = Sequence[tuple[str, PlugSpec]]
"""Plugs with their paths in the recipe."""


def check_wiring(spec: NetworkSpec, plugs_with_paths: Placed, notes: Notes) -> None:
    """Report invalid plugs."""
    sockets: dict[str, None] = {
        socket_name(p.name, s.name): None for p in spec.processors for s in p.sockets
    }
    # `embedding` checks the sockets of other networks, and the ways through them.
    networks = {processor.name for processor in spec.processors if processor.network}
    ends = (end for _, plug in plugs_with_paths for end in (plug.source, plug.target, plug.gather))
    sockets |= {end: None for end in ends if processor_of(end) in networks}

    complete_plugs = [
        (path, plug) for path, plug in plugs_with_paths if _has_ends(path, plug, sockets, notes)
    ]
    _check_repeats(complete_plugs, notes)
    _check_queues(spec, plugs_with_paths, notes)
    if not networks:
        _check_gathers(spec, complete_plugs, sockets, notes)
    _check_cycles(complete_plugs, notes)
    _check_waits(spec, complete_plugs, notes)


def _check_waits(spec: NetworkSpec, placed: Placed, notes: Notes) -> None:
    joins = {socket_name(p.name, s.name): s.join for p in spec.processors for s in p.sockets}
    for path, plug in placed:
        _check_delay(f"{path}.delay", plug, notes)
        if plug.on_failure and not plug.gather:
            remedy = "add gather, or remove on_failure; `on: error` forwards failures"
            notes.add(f"{path}.on_failure", "on_failure needs gather", remedy)

        if (
            plug.gather
            and (join := joins.get(SocketName(plug.target)))
            and (join.field or join.timeout)
        ):
            message = (
                f"{plug.target} has a join by a field or with a timeout, "
                "which gathers do not follow"
            )
            notes.add(f"{path}.gather", message, "gather at another socket, and plug that one in")


def _check_delay(path: str, plug: PlugSpec, notes: Notes) -> None:
    delay = plug.delay
    check_timezone(path, delay.timezone, notes)
    if delay.timezone != "UTC" and not delay.until:
        notes.add(f"{path}.timezone", "timezone needs until", "add until, or remove timezone")
    if delay.until and (plug.gather or leaves_network(plug)):
        plug_description = "that gathers" if plug.gather else "into another network"
        message = f"a plug {plug_description} cannot delay until a time in the value"
        notes.add(f"{path}.until", message, "put the delay on the plug before or after it")


def _has_ends(path: str, plug: PlugSpec, sockets: Mapping[str, None], notes: Notes) -> bool:
    """Report missing ends, and plugs from a socket to itself."""
    missing = [
        (key, end)
        for key, end in (("from", plug.source), ("to", plug.target))
        if end not in sockets and not has_network(end)
    ]
    if links_networks(plug):
        _check_link(path, plug, notes)
    for key, end in missing:
        _report_missing(f"{path}.{key}", end, sockets, notes)
    if plug.source == plug.target and not missing:
        notes.add(path, f"{plug.source} cannot send to itself", "add a socket in between")
    return not missing and plug.source != plug.target


def _check_link(path: str, plug: PlugSpec, notes: Notes) -> None:
    """Report what a plug between networks cannot be."""
    if has_network(plug.source) and leaves_network(plug):
        message = "both ends are in other networks"
        notes.add(path, message, "write the plug into the recipe of one of them")
    if plug.gather:
        message = "values of another network cannot be gathered"
        notes.add(f"{path}.gather", message, "gather them in their network")
    if leaves_network(plug) and plug.queue != QueueLimits():
        network, _ = resolve_target("", plug)
        message = f"the messages go to the queue of {plug.target}"
        notes.add(f"{path}.queue", message, f"write its limits in the recipe of {network}")


def _report_missing(
    path: str, end: SocketReference, sockets: Mapping[str, None], notes: Notes
) -> None:
    processor = processor_of(end)
    if near := notes.near(end, sockets):
        hint = f'did you mean "{near}"?'
    else:
        of_processor = [socket for socket in sockets if socket.startswith(socket_prefix(processor))]
        hint = f"{processor} has {', '.join(of_processor[:12])}" if of_processor else _NO_SOCKETS
    notes.add(path, f'there is no socket "{end}"', hint)


_NO_SOCKETS = "sockets are written under `sockets` of their processor"


def _check_repeats(placed: Placed, notes: Notes) -> None:
    paths_by_edge = defaultdict[tuple[str, ...], dict[str, str]](dict)
    for path, plug in placed:
        others = paths_by_edge[_edge(plug)]
        # A function can write to each of several plugs between the same sockets, by their names.
        is_distinct = plug.name and not {"", plug.name} & others.keys()
        if others and not is_distinct:
            first = others.get(plug.name) or next(iter(others.values()))
            connection = f"{plug.source} -> {plug.target}" + (plug.argument and f".{plug.argument}")
            notes.add(
                path, f"the plug {connection} is a duplicate of {first}", "remove one of them"
            )
        others.setdefault(plug.name, path)


def _edge(plug: PlugSpec) -> tuple[str, ...]:
    """Return what distinguishes two plugs; a router may send several routes to the same socket."""
    return plug.source, plug.target, plug.argument, plug.kind, plug.route


def _check_queues(spec: NetworkSpec, placed: Placed, notes: Notes) -> None:
    """Report plugs whose queue has the name of another queue."""
    owners: dict[str, str] = {}
    for processor in spec.processors:
        for socket in processor.sockets:
            queue = socket_queue(spec.name, processor.name, socket.name)
            owners[queue] = owners[dead_queue(queue)] = (
                f"socket {socket_name(processor.name, socket.name)}"
            )

    # The queues and the plugs so far. A plug that occurs twice is left to `_check_repeats`.
    edges = set()
    for path, plug in placed:
        queue = named_queue(spec.name, plug_name(plug))
        owner = owners.setdefault(queue, "another plug")
        edge = (*_edge(plug), plug.name)
        if (queue in edges or owner.startswith("socket")) and edge not in edges:
            notes.add(path, f'the name "{plug_name(plug)}" is already used by {owner}', _RENAME)
        if len(queue) > LONGEST_QUEUE:
            notes.add(path, f"its queue name would have {len(queue)} characters", _RENAME)
        edges |= {queue, edge}


_RENAME = "give the plug a different `name`"


def completions(processors: Iterable[ProcessorSpec]) -> list[PlugSpec]:
    """Return the way from `start` to `complete` of each canvas, as if it were a plug."""
    return [
        PlugSpec(
            source=socket_name(processor.name, START), target=socket_name(processor.name, COMPLETE)
        )
        for processor in processors
        if processor.canvas
    ]


def _check_gathers(
    spec: NetworkSpec, placed: Placed, sockets: Mapping[str, None], notes: Notes
) -> None:
    feeding = defaultdict[str, set[str]](set)
    descending = defaultdict[str, set[str]](set)
    for plug in (*(plug for _, plug in placed), *completions(spec.processors)):
        feeding[plug.target].add(plug.source)
        if plug.kind is not PlugKind.REQUEST and not links_networks(plug):
            descending[plug.target].add(plug.source)

    for path, plug in placed:
        if not plug.gather:
            continue
        if plug.gather not in sockets:
            _report_missing(f"{path}.gather", plug.gather, sockets, notes)
        elif plug.gather not in reach(plug.source, feeding):
            message = f"nothing flows from {plug.gather} to {plug.source}"
            notes.add(f"{path}.gather", message, "gather names a socket upstream of `from`")
        elif plug.gather not in reach(plug.source, descending):
            message = (
                f"nothing flows from {plug.gather} to {plug.source} except through another "
                "network or the request of an approval, so the list would always be empty"
            )
            remedy = "use that network as a processor, or gather the results of the approval"
            notes.add(f"{path}.gather", message, remedy)


def reach(start: str, edges: Mapping[str, Iterable[str]]) -> set[str]:
    """Return everything that edges lead to from a start, which is included."""
    reached = {start}
    waiting = deque([start])
    while waiting:
        fresh = set(edges.get(waiting.popleft(), ())) - reached
        reached |= fresh
        waiting.extend(fresh)
    return reached


def _check_cycles(placed: Placed, notes: Notes) -> None:
    # Without `completions`: recipes repeat canvases in loops that have no `allow_cycle`.
    edges = defaultdict[str, dict[str, str]](dict)
    for path, plug in placed:
        if not plug.allow_cycle:
            edges[plug.source].setdefault(plug.target, path)
    for cycle in cycles(edges):
        closing = edges[cycle[-2]][cycle[-1]]
        remedy = "write `allow_cycle: true` on one of these plugs to allow it"
        notes.add(closing, f"a cycle: {_cycle_text(cycle)}", remedy)


def _cycle_text(cycle: list[str]) -> str:
    left_out = len(cycle) - _LONGEST_TRAIL
    if left_out > 0:
        cycle = [*cycle[:-2][: _LONGEST_TRAIL - 2], f"({left_out} more)", *cycle[-2:]]
    return " -> ".join(cycle)


def cycles(edges: Mapping[str, Mapping[str, object]]) -> list[list[str]]:
    """Return at most twenty cycles; without the last plug of each there are none.

    >>> cycles({"a": {"b": 1}, "b": {"c": 1}, "c": {"a": 1}})
    [['a', 'b', 'c', 'a']]
    """
    closed_paths: list[list[str]] = []
    done: set[str] = set()
    for start in edges:
        if start not in done and len(closed_paths) < _MOST_CYCLES:
            closed_paths.extend(_cycles_from(start, edges, done))
    return closed_paths[:_MOST_CYCLES]


def _cycles_from(
    start: str, edges: Mapping[str, Mapping[str, object]], done: set[str]
) -> Iterator[list[str]]:
    """Search depth-first without recursion; a plug back to the current path closes a cycle."""
    trail = {start: None}
    waiting = [iter(edges.get(start, ()))]
    while waiting:
        node = next(waiting[-1], None)
        if node is None:
            waiting.pop()
            done.add(trail.popitem()[0])
        elif node in trail:
            names = list(trail)
            yield [*names[names.index(node) :], node]
        elif node not in done:
            trail[node] = None
            waiting.append(iter(edges.get(node, ())))
