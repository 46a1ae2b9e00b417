"""The arguments that calls of a socket need, as far as its code is available. Pure."""

from collections import defaultdict

from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.recipe.load.tasks import Read, text_of
from flowctl.recipe.syntax.functions import Function, SyntaxProblem, functions


def function_of(processor: ProcessorSpec, socket: SocketSpec, read: Read | None) -> Function | None:
    """Return the function of a socket, if its code can be read."""
    if not (text_and_file := text_of(processor.source, read)):
        return None
    try:
        module = functions(text_and_file[0], processor.source.module.partition(":")[2])
    except SyntaxProblem:
        return None
    return module.find(socket.task)


def join_arguments(socket: SocketSpec, function: Function | None) -> tuple[str, ...]:
    """Return the arguments that a call needs if there are several, so that one value is too few."""
    if function is None or function.is_decorated or socket.wait_all:
        return ()
    needed = function.needs()
    return needed if len(needed) > 1 else ()


def unfed_arguments(spec: NetworkSpec, read: Read | None = None) -> dict[str, tuple[str, ...]]:
    """Return the arguments without a plug, by socket, of sockets that other plugs lead to.

    Calls of such a socket wait forever, or fail, unless somebody sends the missing values.
    """
    filled: dict[str, set[str]] = defaultdict(set)
    for plug in spec.plugs:
        filled[plug.target].add(plug.argument)
    unfed: dict[str, tuple[str, ...]] = {}
    for processor in spec.processors:
        for socket in processor.sockets:
            name = socket_name(processor.name, socket.name)
            if name not in filled or socket.join.field:  # its other values come from outside
                continue
            needed = join_arguments(socket, function_of(processor, socket, read))
            # A plug without an argument fills the first one.
            known = filled[name] | ({needed[0]} if needed and "" in filled[name] else set())
            if missing := tuple(argument for argument in needed if argument not in known):
                unfed[name] = missing
    return unfed


def unfed_text(socket: str, missing: tuple[str, ...]) -> str:
    """Return a warning about arguments without a plug.

    >>> unfed_text("order.label", ("weight",))
    'order.label needs the argument weight, which no plug of the network fills'
    >>> unfed_text("order.label", ("price", "weight"))
    'order.label needs the arguments price and weight, which no plug of the network fills'
    """
    names = " and ".join(missing)
    noun = "arguments" if len(missing) > 1 else "argument"
    return f"{socket} needs the {noun} {names}, which no plug of the network fills"
