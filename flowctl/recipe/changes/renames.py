"""Renamed plugs and moved tasks, whose messages follow to the queue of the new name.

A plan has these as one removed and one added object, so this module finds such pairs. For example,
a task that gets another processor is the removed `tasks.price` and the added `fast.price`.
"""

from collections import defaultdict
from collections.abc import Mapping

from msgspec import structs

from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import leaves_network, plug_name
from flowctl.model.networks.nodes import SOURCELESS
from flowctl.portable.celery.names import OTHER_TASKS, name_in_queue, name_of
from flowctl.recipe.changes.diff import Action, Changes


def renames(changes: Changes, target: NetworkSpec) -> dict[str, str]:
    """Return the new names of moved sockets, and of plugs that change only name or argument.

    Plugs that gather, or whose target waits for all plugs, are left out: values are matched by the
    name of the plug, so those from before and after the change would never meet. A move is refused
    while a gather holds values, so its plug can follow. Plugs into other networks have no queue.
    The task of an application also counts as moved if its new socket exists already.
    """
    meeting = _waiting_for_all(target)
    moved = moves(changes)
    plugs = {
        plug_name(old): plug_name(new)
        for old, new in _replaced_plugs(changes, moved)
        if (not old.gather or moved.keys() & {old.source, old.target})
        and new.target not in meeting
        and not leaves_network(old)
    }
    return _rerouted(changes, target) | moved | plugs


def moves(changes: Changes) -> dict[str, str]:
    """Return the new name of each socket that moves to another processor, by old name.

    A socket moves if exactly one is removed and one added with its name, for the same function of
    the same code.
    """
    removed = _sockets(changes, "remove")
    added = _sockets(changes, "add")
    return {
        old[0]: added[code][0]
        for code, old in removed.items()
        if len(old) == 1 and len(added[code]) == 1
    }


def meeting_plugs(changes: Changes, present: NetworkSpec) -> list[PlugSpec]:
    """Return the plugs that a moved socket renames, and whose values are matched by plug name."""
    meeting = _waiting_for_all(present)
    moved = moves(changes)
    return [
        old
        for old, _ in _replaced_plugs(changes, moved)
        if (old.gather or old.target in meeting) and moved.keys() & {old.source, old.target}
    ]


def renamed_gathers(changes: Changes) -> list[PlugSpec]:
    """Return the plugs that gather, and get another name."""
    return [old for old, _ in _replaced_plugs(changes, moves(changes)) if old.gather]


def _waiting_for_all(network: NetworkSpec) -> set[str]:
    return {
        socket_name(processor.name, socket.name)
        for processor in network.processors
        for socket in processor.sockets
        if socket.wait_all
    }


def _sockets(changes: Changes, action: Action) -> defaultdict[tuple[object, ...], list[str]]:
    """Return the names of the removed or added sockets that run code, by what they run."""
    owners = {
        change.name: change.before if action == "remove" else change.after
        for change in changes.of("processor")
    }
    names_by_code = defaultdict[tuple[object, ...], list[str]](list)
    for change in changes.of("socket", action):
        socket = change.before or change.after
        owner = owners.get(change.owner)
        if not (isinstance(socket, SocketSpec) and isinstance(owner, ProcessorSpec)):
            continue
        if owner.type not in SOURCELESS and socket.task != OTHER_TASKS:
            names_by_code[socket.name, socket.task, *_code_of(owner)].append(change.name)
    return names_by_code


def _code_of(processor: ProcessorSpec) -> tuple[object, ...]:
    """Return what identifies the code of a processor, apart from its version."""
    source = processor.source
    user = processor.original.user if processor.original else ""
    module = "" if source.code else source.module  # inline code is named after its processor
    place = source.kind, source.url, source.path, module, source.application
    return processor.type, user, *place, source.code, source.command


def _rerouted(changes: Changes, target: NetworkSpec) -> dict[str, str]:
    """Return the socket that now has the application task of each removed socket, by old name."""
    homes = {
        _purpose(processor.name, socket): socket_name(processor.name, socket.name)
        for processor in target.processors
        for socket in processor.sockets
        if processor.source.application
    }
    removed = changes.of("socket", "remove")
    purposes = {
        change.name: _purpose(change.owner, change.before)
        for change in removed
        if isinstance(change.before, SocketSpec)
    }
    return {name: homes[purpose] for name, purpose in purposes.items() if purpose in homes}


def _purpose(processor: str, socket: SocketSpec) -> tuple[str, str]:
    """Return what identifies the socket of an application; for other tasks, that is its queue."""
    if socket.task == OTHER_TASKS:
        return name_of(socket.celery_queue or processor), socket.task
    is_further = socket.name == name_in_queue(socket.task, socket.celery_queue)
    return name_of(socket.task) if is_further else socket.name, socket.task


def with_new_argument(changes: Changes) -> list[tuple[PlugSpec, PlugSpec]]:
    """Return the plugs that now fill another argument of the same socket, as (before, after)."""
    updated = [
        (change.before, change.after)
        for change in changes.of("plug", "update")
        if isinstance(change.before, PlugSpec) and isinstance(change.after, PlugSpec)
    ]
    return [
        (old, new)
        for old, new in (*_replaced_plugs(changes, {}), *updated)
        if old.target == new.target
        and old.argument
        and new.argument
        and old.argument != new.argument
    ]


def _replaced_plugs(changes: Changes, moved: Mapping[str, str]) -> list[tuple[PlugSpec, PlugSpec]]:
    """Pair each removed plug with an added one that differs only in its name.

    A second pass pairs those that also differ in their argument. The ends of a removed plug are
    compared by their new names in `moved`.
    """
    removed = _changed_plugs(changes, "remove")
    added = _changed_plugs(changes, "add")
    pairs = []
    for identity in (_without_name, _without_argument):
        free = defaultdict[PlugSpec, list[PlugSpec]](list)
        for new in added:
            free[identity(new)].append(new)
        candidates = [(old, free[identity(_with_ends(old, moved))]) for old in removed]
        new_pairs = [(old, equals.pop(0)) for old, equals in candidates if equals]
        matched = {old for old, _ in new_pairs}
        removed = [old for old in removed if old not in matched]
        added = [new for rest in free.values() for new in rest]
        pairs += new_pairs
    return pairs


def _with_ends(plug: PlugSpec, moved: Mapping[str, str]) -> PlugSpec:
    source, target, gather = (
        moved.get(end, end) for end in (plug.source, plug.target, plug.gather)
    )
    return structs.replace(plug, source=source, target=target, gather=gather)


def _without_name(plug: PlugSpec) -> PlugSpec:
    return structs.replace(plug, name="")


def _without_argument(plug: PlugSpec) -> PlugSpec:
    """Return a plug that only shows whether it fills an argument."""
    return structs.replace(plug, name="", argument="*" if plug.argument else "")


def _changed_plugs(changes: Changes, action: Action) -> list[PlugSpec]:
    specs = (change.before or change.after for change in changes.of("plug", action))
    return [spec for spec in specs if isinstance(spec, PlugSpec)]
