"""A network as an indented tree of its hosts, processors, sockets and plugs."""

from collections.abc import Mapping, Sequence

from flowctl.model.networks.flow import (
    Plug,
    PlugKind,
    Processor,
    Socket,
    Topology,
)
from flowctl.model.networks.words import OF_APPS, Words, words_for


def tree(topology: Topology, hosts: Mapping[str, Sequence[tuple[str, str]]]) -> str:
    """Return a network as the indented text that `ls network NAME` prints.

    `hosts` maps the name of a processor to its (node, worker) pairs; a processor without workers is
    listed under placeholders.
    """
    words = words_for(processor.spec for processor in topology.processors)
    lines = [f"{words.network}::{topology.network.name}"]
    by_node_and_worker: dict[str, dict[str, list[Processor]]] = {}
    for processor in topology.processors:
        for node, worker in hosts.get(processor.name) or [("-", "-")]:
            by_node_and_worker.setdefault(node, {}).setdefault(worker, []).append(processor)
    for node in sorted(by_node_and_worker):
        lines += [_tree_label(2, "node", node), _tree_label(4, "agent", node.removesuffix(".node"))]
        for worker in sorted(by_node_and_worker[node]):
            lines.append(_tree_label(6, "worker", worker))
            for processor in by_node_and_worker[node][worker]:
                lines += _processor_tree(topology, processor, words)
    return "\n".join(lines) + "\n"


def _processor_tree(topology: Topology, processor: Processor, words: Words) -> list[str]:
    lines = [_tree_label(8, "processor", processor.name)]
    for socket in topology.sockets:
        if socket.processor == processor.name:
            describe = _task_tree if words == OF_APPS else _socket_tree
            lines += describe(processor, socket)
            lines += _connections_tree(topology, socket)
    return lines


def _task_tree(processor: Processor, socket: Socket) -> list[str]:
    lines = [_tree_label(10, "task", socket.name)]
    module, _, function = socket.spec.task.rpartition(":")
    if function:  # an approval has none
        module = module or processor.spec.source.module or processor.spec.source.kind
        lines += [_tree_label(14, "module", module), _tree_label(17, "function", function)]
    return lines


def _socket_tree(processor: Processor, socket: Socket) -> list[str]:
    module = processor.spec.source.module or processor.spec.source.kind
    return [
        _tree_label(10, "socket", socket.name),
        _tree_label(12, "task", f"{processor.name}.{socket.spec.task}"),
        _tree_label(14, "module", module),
        _tree_label(17, "function", socket.spec.task),
    ]


def _connections_tree(topology: Topology, socket: Socket) -> list[str]:
    lines = []
    for plug in topology.plugs:
        if plug.spec.source == socket.name:
            lines += _plug_tree(plug)
    arguments = [parameter.name for parameter in socket.task.arguments] if socket.task else []
    plugged_arguments = [
        plug.spec.argument for plug in topology.plugs if plug.spec.target == socket.name
    ]
    for argument in dict.fromkeys([*arguments, *(name for name in plugged_arguments if name)]):
        lines.append(_tree_label(20, "argument", argument))
        for plug in topology.plugs:
            if plug.spec.target == socket.name and plug.spec.argument == argument:
                lines += _plug_tree(plug)
    return lines


def _plug_tree(plug: Plug) -> list[str]:
    error = " (on error)" if plug.spec.kind is PlugKind.ERROR else ""
    return [
        _tree_label(22, "plug", plug.name + error),
        _tree_label(24, "source", plug.spec.source),
        _tree_label(24, "target", plug.spec.target),
    ]


def _tree_label(indent: int, kind: str, name: str) -> str:
    return f"{' ' * indent}{kind}::{name}"
