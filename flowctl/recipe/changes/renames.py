"""Renamed plugs and rerouted tasks, whose messages move to the queue of the new name."""

from __future__ import annotations

from collections import defaultdict

from msgspec import structs

from flowctl.model.networks.flow import NetworkSpec, PlugSpec, SocketSpec
from flowctl.model.networks.naming import leaves_network, plug_name
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.recipe.changes.diff import Action, Changes


def renames(changes: Changes, target: NetworkSpec) -> dict[str, str]:
    """Return the new name of each plug that only changes its name or its argument, by old name.

    Plugs that gather, or whose target waits for all plugs, are left out: values are matched by the name
    of the plug, so those from before and after the change would never meet. Plugs into other networks have no
    queue. The socket of an application's task that moves to another processor counts as renamed too.
    """
    meeting = {
        f"{processor.name}.{socket.name}"
        for processor in target.processors
        for socket in processor.sockets
        if socket.wait_all
    }
    return _rerouted(changes, target) | {
        plug_name(old): plug_name(new)
        for old, new in _replaced_plugs(changes)
        if not old.gather and old.target not in meeting and not leaves_network(old)
    }


def _rerouted(changes: Changes, target: NetworkSpec) -> dict[str, str]:
    homes = {
        (socket.name, socket.task): f"{processor.name}.{socket.name}"
        for processor in target.processors
        for socket in processor.sockets
        if processor.source.application and socket.name != OTHER_TASKS
    }
    removed = ((change.name, change.before) for change in changes.of("socket", "remove"))
    return {
        name: homes[old.name, old.task]
        for name, old in removed
        if isinstance(old, SocketSpec) and (old.name, old.task) in homes
    }


def with_new_argument(changes: Changes) -> list[tuple[PlugSpec, PlugSpec]]:
    """Return the plugs that fill another argument of the same socket, before and after the changes."""
    updated = [
        (change.before, change.after)
        for change in changes.of("plug", "update")
        if isinstance(change.before, PlugSpec) and isinstance(change.after, PlugSpec)
    ]
    return [
        (old, new)
        for old, new in (*_replaced_plugs(changes), *updated)
        if old.target == new.target
        and old.argument
        and new.argument
        and old.argument != new.argument
    ]


def _replaced_plugs(changes: Changes) -> list[tuple[PlugSpec, PlugSpec]]:
    """Return each removed plug with an added one that differs only in its name, or else also in its argument."""
    removed, added = _specs(changes, "remove"), _specs(changes, "add")
    pairs = []
    for nature in (_without_name, _without_argument):
        free = defaultdict[PlugSpec, list[PlugSpec]](list)
        for new in added:
            free[nature(new)].append(new)
        found = [(old, free[nature(old)].pop(0)) for old in removed if free[nature(old)]]
        matched = {old for old, _ in found}
        removed = [old for old in removed if old not in matched]
        added = [new for rest in free.values() for new in rest]
        pairs += found
    return pairs


def _without_name(plug: PlugSpec) -> PlugSpec:
    return structs.replace(plug, name="")


def _without_argument(plug: PlugSpec) -> PlugSpec:
    """Return a plug that only shows whether it fills an argument."""
    return structs.replace(plug, name="", argument="*" if plug.argument else "")


def _specs(changes: Changes, action: Action) -> list[PlugSpec]:
    specs = (change.before or change.after for change in changes.of("plug", action))
    return [spec for spec in specs if isinstance(spec, PlugSpec)]
