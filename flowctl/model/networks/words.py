"""The words for the user of an App, and those for the author of a recipe."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from flowctl.model.networks.flow import Join, PlugSpec, ProcessorSpec, SocketSpec


class Words(NamedTuple):
    """What messages call a network and a socket."""

    network: str
    socket: str

    def of(self, kind: str) -> str:
        """Return the word for a kind of object, or for its plural."""
        singular = {"network": self.network, "socket": self.socket}
        plural = {"networks": f"{self.network}s", "sockets": f"{self.socket}s"}
        return (singular | plural).get(kind, kind)


OF_APPS = Words("app", "task")
OF_RECIPES = Words("network", "socket")
GATHER = "gather"
"""The text for the status `join` in a network that has `only_gathers`."""


def only_gathers(sockets: Iterable[SocketSpec], plugs: Sequence[PlugSpec]) -> bool:
    """Return whether a network has a gather, and declares no other join."""
    has_rule = any(socket.join != Join() or socket.wait_all for socket in sockets)
    has_join = has_rule or any(plug.argument for plug in plugs)
    return not has_join and any(plug.gather for plug in plugs)


def words_for(processors: Iterable[ProcessorSpec]) -> Words:
    """Return the words for the network of these processors; those of an App are typed."""
    return OF_APPS if any(processor.typed for processor in processors) else OF_RECIPES
