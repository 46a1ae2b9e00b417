"""Leftovers: what a withdrawn canary has added, and its runs may still need.

They are sockets, with the plugs that begin at them and the processors that only they use. They
stay in the database, where the code of the canary serves them, but belong to no version.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.cluster.journal import Difference
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import objects_of, state_of

Key = tuple[str, str]
"""The kind and the name of an object."""


def among(tried: Iterable[Difference], candidates: Collection[Key]) -> tuple[Key, ...]:
    """Return the sockets among some additions of a canary, and those that these sockets need."""
    added = {
        (change.kind, change.name): change.after
        for change in tried
        if change.before is None and (change.kind, change.name) in candidates
    }
    sockets = {name for kind, name in added if kind == "socket"}
    processors = {("processor", processor_of(SocketName(name))) for name in sockets}

    def is_needed(key: Key) -> bool:
        kind = key[0]
        if kind == "plug":
            return added[key]["source"] in sockets
        if kind == "deployment":
            return ("processor", added[key]["processor"]) in added.keys() & processors
        return kind == "socket" or key in processors

    return tuple(filter(is_needed, added))


def without(spec: NetworkSpec, keys: Collection[Key]) -> NetworkSpec:
    """Return a network without some objects."""
    if not keys:
        return spec
    state = state_of({key: value for key, value in objects_of(spec).items() if key not in keys})
    assert state is not None
    return replace(state.spec, comments=spec.comments)
