"""The input of placement strategies, and the built-in ones. Pure."""

import heapq
from collections.abc import Iterable, Mapping

from msgspec import Struct, structs

Rank = tuple[float, float, str]
"""Sort key of a host, least first; its name is the last element."""


class Host(Struct, frozen=True, kw_only=True):
    """An agent that accepts work, and that the recipe allows for the processor."""

    name: str
    labels: Mapping[str, str] = {}
    """Its labels, including the facts of its host."""
    slots: int
    free_slots: int
    room: int
    """Executors of this processor that still fit, by slots, memory and GPUs; may be 0."""
    executors: int = 0
    """Executors of this processor that it has already."""
    cpu_percent: float = 0.0
    """Usage of all its cores, 0 to 100."""


class PlacementRequest(Struct, frozen=True, kw_only=True):
    """Executors of a processor that need a host."""

    network: str
    processor: str
    executors: int
    hosts: tuple[Host, ...]

    def with_hosts(self, hosts: Iterable[Host]) -> PlacementRequest:
        """Return the request with other hosts, to pass it on to another strategy."""
        return structs.replace(self, hosts=tuple(hosts))


def balanced(request: PlacementRequest) -> dict[str, int]:
    """Give each executor to the host with the largest share of free slots."""
    placed: dict[str, int] = {}
    heap = [(emptiest(h.name, h.slots, h.free_slots), h) for h in request.hosts if h.room]
    heapq.heapify(heap)
    missing = request.executors
    while heap and missing:
        _, host = heapq.heappop(heap)
        placed[host.name] = count = placed.pop(host.name, 0) + 1  # in the order of last choice
        missing -= 1
        if missing and count < host.room:
            heapq.heappush(heap, (emptiest(host.name, host.slots, host.free_slots - count), host))
    return placed


def efficient(request: PlacementRequest) -> dict[str, int]:
    """Fill the fullest host that is in use, then the largest unused one."""
    placed: dict[str, int] = {}
    missing = request.executors
    for _, host in sorted([(fullest(h.name, h.slots, h.free_slots), h) for h in request.hosts]):
        if missing and host.room:
            placed[host.name] = count = min(missing, host.room)
            missing -= count
    return placed


def emptiest(name: str, slots: int, free: int) -> Rank:
    """Return the rank of a host with a free slot for `balanced`."""
    return -free / slots, -free, name


def fullest(name: str, slots: int, free: int) -> Rank:
    """Return the rank of a host for `efficient`; the 0 puts hosts in use before unused ones."""
    return (0, free, name) if free != slots else (1, -slots, name)
