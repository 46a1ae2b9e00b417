"""Values that would leave a network over the plug of an entry that they did not pass. Pure.

Values enter an embedded network by the sockets to which none of its plugs leads, and exit by the
sockets whose results no plug takes (`OpenSockets` in `embedding.py`).

Messages do not carry their entry: a plug from an entry is a plug from each exit behind it. So if
the entries `a` and `b` both lead to the exit `c`, a plug from `a` also gets the values that entered
at `b`. A `Crossing` reports this.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from msgspec import structs

from flowctl.model.networks.flow import PlugKind, PlugSpec, ProcessorSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load.copied_plugs import wait_all_sockets
from flowctl.recipe.load.wiring import completions, reach


class Ways:
    """The ways of values through a network, over plugs and canvases."""

    def __init__(self, processors: Sequence[ProcessorSpec], plugs: Iterable[PlugSpec]) -> None:
        self._plugs = [*plugs, *completions(processors)]
        self._waiting = wait_all_sockets(processors)
        self._inbound = defaultdict[str, list[PlugSpec]](list)
        for plug in self._plugs:
            self._inbound[plug.target].append(plug)

    def after(self, starts: Iterable[str], *, requests: bool = True) -> set[str]:
        """Return these sockets and all that follow them.

        With `requests`, the plugs for requests of approvals are followed too.
        """
        # The empty name is one start that leads to all of `starts`.
        edges = defaultdict[str, set[str]](set, {"": set(starts)})
        for plug in self._plugs:
            if requests or plug.kind is not PlugKind.REQUEST:
                edges[plug.source].add(plug.target)
        return reach("", edges) - {""}

    def requested(self, sockets: Collection[str]) -> set[str]:
        """Return the sockets that receive the requests of the approvals among these."""
        request_plugs = (plug for plug in self._plugs if plug.kind is PlugKind.REQUEST)
        return {plug.target for plug in request_plugs if plug.source in sockets}

    def running(self, starts: Iterable[str]) -> set[str]:
        """Return the sockets that can run if only these get values; a join needs all its inputs."""
        runnable = set(starts)
        while fresh := {
            name for name in self._inbound.keys() - runnable if self._runs(name, runnable)
        }:
            runnable |= fresh
        return runnable

    def _runs(self, socket: str, running: Collection[str]) -> bool:
        filled = defaultdict[str, bool](bool)
        for plug in self._inbound[socket]:
            delivers = plug.source in running and (not plug.gather or plug.gather in running)
            place = plug_name(plug) if socket in self._waiting else plug.argument
            filled[place] |= delivers
        # A plug without an argument starts a call alone.
        return filled.pop("", False) or (bool(filled) and all(filled.values()))


@dataclass(frozen=True)
class Crossing:
    """A declared plug from an entry that would also receive values of another origin."""

    plug: PlugSpec
    network: str
    """The network that the plug leaves."""
    exit: str
    origin: str
    """Another entry, or a socket that receives requests of an approval."""
    is_request: bool = False

    @property
    def message(self) -> str:
        """The problem, for users."""
        what = f"values that entered at {self.origin}"
        if self.is_request:
            what = f"what follows from the requests for approval to {self.origin}"
        where = f"both leave network {self.network} at {self.exit}"
        return f"the plug from {self.plug.source} would also receive {what}: {where}"

    @property
    def remedy(self) -> str:
        """What users can do about it."""
        if self.is_request:
            return (
                f"in network {self.network}, lead the requests to sockets that results do not pass"
            )
        twice = (
            "use the network twice, with one processor "
            f"`{{network: {self.network}}}` for each entry"
        )
        return f"{twice}; or write the same plug from each entry, to receive the values of all"


def effect(plug: PlugSpec) -> PlugSpec:
    """Return a plug without what does not matter to its target."""
    return structs.replace(plug, source="", name="")
