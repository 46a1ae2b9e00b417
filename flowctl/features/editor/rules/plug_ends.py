"""The sockets that new plugs of a network can connect. Pure.

They include those of the networks that it uses as processors. Such a network runs as *copies* of
its processors. A plug that a user writes to one of its *open sockets* carries no messages itself:
it is replaced by *carriers*, plugs that end at the sockets of those copies.

The processor that stands for such a network is its *user*, and the copies for one user are a
*part*.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import structs

from flowctl.model.addresses import SocketName, processor_of, short_name_of, socket_name
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.recipe.load.embedding import Networks, carriers, parts_of
from flowctl.recipe.load.nodes import check_ends
from flowctl.recipe.syntax.diagnostics import Notes


class PlugEnd(NamedTuple):
    """A socket, and the processor that has it."""

    processor: ProcessorSpec
    socket: SocketSpec


class PlugEnds:
    """The sockets of a network, by the names that its plugs use."""

    def __init__(self, spec: NetworkSpec, networks: Networks = lambda _name: None) -> None:
        self._parts = parts_of(spec, networks, Notes())
        parts = self._parts.values()
        names = {name: socket for part in parts for name, socket in part.name_sockets().items()}
        copies = [copy for part in parts for copy in part.processors({})]
        self._processors = {processor.name: processor for processor in (*spec.processors, *copies)}
        all_ends = {
            socket_name(processor.name, socket.name): PlugEnd(processor, socket)
            for processor in self._processors.values()
            for socket in processor.sockets
        }
        inside = {copy.name for copy in copies}
        self.sockets = {
            name: end for name, end in all_ends.items() if processor_of(name) not in inside
        }
        self.sockets |= {
            SocketName(name): all_ends[SocketName(socket)]
            for name, socket in names.items()
            if socket in all_ends
        }
        self.plugs = [wire for plug in spec.plugs for wire in self._carriers(plug, Notes())]
        """The plugs that carry the messages, also those within the networks that it uses."""
        self.plugs += [plug for part in parts for plug in part.plugs()]

    def of(self, name: str) -> list[str]:
        """Return the sockets of a processor, or the one with this name."""
        return [socket for socket in self.sockets if name in (processor_of(socket), socket)]

    def entries(self, user: str) -> dict[str, str]:
        """Return the copied sockets by which values enter the network of a processor.

        The keys are their names for plugs.
        """
        part = self._parts.get(user)
        return part.entries() if part else {}

    def _carriers(self, plug: PlugSpec, notes: Notes) -> list[PlugSpec]:
        return carriers("plug", plug, self._parts, notes)

    def carriers(self, plug: PlugSpec) -> list[PlugSpec]:
        """Return the plugs that would carry the messages of a new one; none if it is invalid."""
        notes = Notes()
        wires = self._carriers(plug, notes)
        for wire in wires:
            check_ends("plug", wire, self._processors, notes)
        return [] if notes.problems else wires

    def with_names(self, spec: NetworkSpec, plug: PlugSpec) -> NetworkSpec:
        """Return the network with the names of open sockets that a new plug needs."""
        processors = []
        for processor in spec.processors:
            chosen = self._needed_names(processor.name, plug)
            names = processor.open_sockets | chosen
            processors.append(
                structs.replace(processor, open_sockets=names) if chosen else processor
            )
        return structs.replace(spec, processors=tuple(processors))

    def _needed_names(self, processor: str, plug: PlugSpec) -> dict[str, str]:
        """Return the open sockets of a processor that a plug uses under other names than theirs."""
        part = self._parts.get(processor)
        needed = {}
        for end in (plug.source, plug.target):
            if part and processor_of(end) == processor:
                name = short_name_of(end)
                socket = part.user.open_sockets[name]
                if short_name_of(SocketName(socket)) != name:
                    needed[name] = socket
        return needed
