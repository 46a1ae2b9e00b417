"""The shortest name of each socket: `price` for `tasks.price`, if nothing else has that name."""

from collections import Counter
from collections.abc import Sequence

from flowctl.model.addresses import Address, address_of, socket_name
from flowctl.model.networks.flow import Processor


def shortest_names(processors: Sequence[Processor]) -> dict[Address, str]:
    """Return, by address, the shortest name that means each socket within its network.

    It is `price` unless another socket or a processor has that name, and else `tasks.price`.
    The sockets of patterns, such as the `start` of a pipeline, keep their processor.
    """
    uses = Counter(
        (processor.network, name)
        for processor in processors
        for name in _names_taken(processor.name, [socket.name for socket in processor.spec.sockets])
    )
    names = {}
    for processor in processors:
        for socket in processor.spec.sockets:
            full_name = socket_name(processor.name, socket.name)
            is_clear = uses[processor.network, socket.name] == 1 and not processor.spec.canvas
            names[address_of(processor.network, full_name)] = socket.name if is_clear else full_name
    return names


def _names_taken(processor: str, sockets: list[str]) -> list[str]:
    """Return the names of a processor and its sockets; it means the same as its only socket."""
    return sockets if sockets == [processor] else [processor, *sockets]
