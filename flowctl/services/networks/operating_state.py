"""State of operation that is stored with the recipe of a network, and that applying a recipe keeps.

It is the concurrency that autoscaling has set, and the pause of a schedule. All other state is
stored apart from the recipe, such as the pause of a socket.
"""

from collections.abc import Collection, Iterator
from typing import Any

from msgspec.structs import replace

from flowctl.model.addresses import address_of, socket_name
from flowctl.model.cluster.journal import WITHDRAW
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.planning.desired_concurrency import clamp_concurrency
from flowctl.services.control import Control
lazy from flowctl.services import change_log

_DECLARING = frozenset({"apply", "edit"})
"""The actions of the change log that write a recipe."""


def keep(
    control: Control, spec: NetworkSpec, present: NetworkSpec, resumed: Collection[str] = ()
) -> tuple[NetworkSpec, list[str]]:
    """Return a network with the present state of operation, and notes about it.

    `resumed` are the sockets whose recipe has `paused: false`.
    """
    unmentioned = (
        _scheduled_sockets(present, paused=True) & _scheduled_sockets(spec, paused=False)
    ) - {*resumed}
    paused = unmentioned - _recipe_pauses(control, spec.name, unmentioned)
    notes = [
        f"the schedule of {name} stays paused: "
        f"flowctl schedule resume {address_of(spec.name, name)}"
        for name in sorted(paused)
    ]
    return _with_state(spec, present, paused), notes


def of_copy(
    spec: NetworkSpec, present: NetworkSpec | None, resumed: Collection[str]
) -> NetworkSpec:
    """Do the same as `keep` for a copy in an environment, whose new schedules are paused.

    A schedule runs only if it runs already, or is among `resumed`.
    """
    present = present or NetworkSpec(name=spec.name)
    running = _scheduled_sockets(present, paused=False).union(resumed)
    return _with_state(spec, present, _scheduled_sockets(spec, paused=False) - running)


def comparable(spec: NetworkSpec, other: NetworkSpec) -> NetworkSpec:
    """Return a network with the scaling of another one, and all schedules paused, to compare it."""
    return _with_state(spec, other, _scheduled_sockets(spec, paused=False))


def _with_state(spec: NetworkSpec, present: NetworkSpec, paused: set[str]) -> NetworkSpec:
    known = {processor.name: processor for processor in present.processors}
    processors = tuple(
        replace(
            processor,
            concurrency=_concurrency(processor, known.get(processor.name)),
            sockets=tuple(_with_pauses(processor, paused)),
        )
        for processor in spec.processors
    )
    return replace(spec, processors=processors)


def _concurrency(spec: ProcessorSpec, present: ProcessorSpec | None) -> int:
    return (
        clamp_concurrency(present.concurrency, spec.scale)
        if spec.scale and present and present.scale
        else spec.concurrency
    )


def _scheduled_sockets(spec: NetworkSpec, *, paused: bool) -> set[str]:
    return {
        socket_name(processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
        if socket.schedule and socket.schedule.paused is paused
    }


def _with_pauses(spec: ProcessorSpec, paused: set[str]) -> Iterator[SocketSpec]:
    for socket in spec.sockets:
        if socket.schedule and socket_name(spec.name, socket.name) in paused:
            yield replace(socket, schedule=replace(socket.schedule, paused=True))
        else:
            yield socket


def _recipe_pauses(control: Control, network: str, sockets: set[str]) -> set[str]:
    """Return those of these paused sockets whose pause came from a recipe, and so ends with it."""
    actions: dict[str, str] = {}
    pages = change_log.pages(control, network)
    while actions.keys() != sockets and (page := next(pages, None)):
        # A withdrawal only returns to the pauses that there were before.
        for entry in (entry for entry in page if entry.action != WITHDRAW):
            for change in entry.differences:
                is_pause = change.kind == "socket" and change.name in sockets
                if is_pause and _is_paused(change.after) and not _is_paused(change.before):
                    actions.setdefault(change.name, entry.action)
    return {name for name, action in actions.items() if action in _DECLARING}


def _is_paused(socket: Any) -> bool:
    """Return whether a socket of the change log, as plain values, has a paused schedule."""
    return bool(((socket or {}).get("schedule") or {}).get("paused"))
