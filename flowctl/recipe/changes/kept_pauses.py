"""What a change of a network must not start, because an operator has paused or stopped it.

A network counts as paused or stopped while none of its processors runs, and after a request for the
whole network while any processor still follows it. `requests` are always the requested statuses
before the change, without the processors that are disabled or being removed. `of_network` are the
statuses that were requested for the whole network.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.states import Desired
from flowctl.recipe.changes.diff import Action, Changes
from flowctl.recipe.changes.renames import moves, renames

Requests = Mapping[str, Desired]


def starting_processors(changes: Changes) -> list[str]:
    """Return the processors that a change adds or enables."""
    return [
        change.name
        for change in changes.of("processor")
        if isinstance(change.after, ProcessorSpec)
        and change.after.enabled
        and (change.action == "add" or "enabled" in change.fields)
    ]


def held_processors(
    requests: Requests, of_network: Collection[Desired], changes: Changes
) -> dict[str, Desired]:
    """Return those of the `starting_processors` that begin paused or stopped.

    That is all in a network that is, and else those that get tasks only from such processors.
    """
    origins = defaultdict[str, set[Desired]](set)
    for old, new in (_namesakes(changes) | moves(changes)).items():
        origins[_processor(new)].add(requests.get(_processor(old), Desired.RUNNING))

    statuses = set(requests.values())
    default = _common(statuses) or _common(statuses.intersection(of_network))
    held = {name: _common(origins[name]) or default for name in starting_processors(changes)}
    return {name: desired for name, desired in held.items() if desired}


def new_socket_names(changes: Changes, target: NetworkSpec) -> dict[str, str]:
    """Return the sockets that take over the pause of removed ones, by the names of those."""
    removed = {change.name for change in changes.of("socket", "remove")}
    names = _namesakes(changes) | renames(changes, target)
    return {old: new for old, new in names.items() if old in removed}


def paused_successors(
    requests: Requests,
    held: Requests,
    paused: Collection[str],
    changes: Changes,
    target: NetworkSpec,
) -> set[str]:
    """Return the new names of the `paused` sockets, and of those whose pause would else end.

    The latter move from a paused or stopped processor to one that runs. `held` are the
    `held_processors`.
    """
    after = {**requests, **held}
    return {
        new
        for old, new in new_socket_names(changes, target).items()
        if old in paused or (_runs(after, new) and not _runs(requests, old))
    }


def _common(statuses: set[Desired]) -> Desired | None:
    """Return the status of a group of processors if none of them runs."""
    if not statuses or Desired.RUNNING in statuses:
        return None
    return Desired.PAUSED if Desired.PAUSED in statuses else Desired.STOPPED


def _runs(requests: Requests, socket: str) -> bool:
    return requests.get(_processor(socket), Desired.RUNNING) is Desired.RUNNING


def _processor(socket: str) -> str:
    return processor_of(SocketName(socket))


def _namesakes(changes: Changes) -> dict[str, str]:
    """Return the sockets that get another processor, also together with other code."""
    removed = _by_name(changes, "remove")
    added = _by_name(changes, "add")
    return {old: added[key][0] for key in removed if len(added[key]) == 1 for old in removed[key]}


def _by_name(changes: Changes, action: Action) -> defaultdict[tuple[str, str], list[str]]:
    names = defaultdict[tuple[str, str], list[str]](list)
    for change in changes.of("socket", action):
        if isinstance(socket := change.before or change.after, SocketSpec):
            names[socket.name, socket.task].append(change.name)
    return names
