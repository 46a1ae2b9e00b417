"""The sockets that new plugs of a network can connect. Pure.

They include the sockets of embedded networks. With `vat: {network: tax}`, a plug at `vat` carries
no messages itself: it is expanded to plugs at the copies of the processors of `tax`.
"""

from typing import NamedTuple

from msgspec import structs

from flowctl.model.addresses import SocketName, processor_of, short_name_of, socket_name
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.recipe.load.embedding import Networks, embedded_networks, expand_plug
from flowctl.recipe.load.nodes import check_ends
from flowctl.recipe.syntax.diagnostics import Notes


class PlugEnd(NamedTuple):
    """A socket, and the processor that has it."""

    processor: ProcessorSpec
    socket: SocketSpec


class PlugEnds:
    """The sockets of a network, by the names that its plugs use."""

    def __init__(self, spec: NetworkSpec, networks: Networks = lambda _name: None) -> None:
        self._embedded = embedded_networks(spec, networks, Notes())
        all_embedded = self._embedded.values()
        names = {
            name: socket
            for embedded in all_embedded
            for name, socket in embedded.name_sockets().items()
        }

        copies = [copy for embedded in all_embedded for copy in embedded.processors({})]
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

        self.plugs = [
            expanded_plug for plug in spec.plugs for expanded_plug in self._expand(plug, Notes())
        ]
        """The plugs that carry the messages, also those within the networks that it uses."""
        self.plugs += [plug for embedded in all_embedded for plug in embedded.plugs()]

    def of(self, name: str) -> list[str]:
        """Return the sockets of a processor, or the one with this name."""
        return [socket for socket in self.sockets if name in (processor_of(socket), socket)]

    def entries(self, placeholder: str) -> dict[str, str]:
        """Return the copied sockets by which values enter the network of a processor.

        The keys are their names for plugs.
        """
        embedded = self._embedded.get(placeholder)
        return embedded.entries() if embedded else {}

    def _expand(self, plug: PlugSpec, notes: Notes) -> list[PlugSpec]:
        return expand_plug("plug", plug, self._embedded, notes)

    def expanded_plugs(self, plug: PlugSpec) -> list[PlugSpec]:
        """Return the plugs that would carry the messages of a new one; none if it is invalid."""
        notes = Notes()
        expanded = self._expand(plug, notes)
        for expanded_plug in expanded:
            check_ends("plug", expanded_plug, self._processors, notes)
        return [] if notes.problems else expanded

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
        embedded = self._embedded.get(processor)
        needed = {}
        for end in (plug.source, plug.target):
            if embedded and processor_of(end) == processor:
                name = short_name_of(end)
                socket = embedded.placeholder.open_sockets[name]
                if short_name_of(SocketName(socket)) != name:
                    needed[name] = socket
        return needed
