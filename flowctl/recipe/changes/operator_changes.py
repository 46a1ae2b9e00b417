"""What operators have changed beside releases, and a rollback therefore keeps.

A field counts if an operator has set it, and it still has that value. So a rollback gives each
field either its present value, or that of the version to which it returns.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec import structs, to_builtins

from flowctl.base import decoding
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.cluster.journal import FOLLOW, RECIPE_KINDS, RELEASING, Difference, Entry
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.synonyms import current_of
from flowctl.recipe.changes.diff import TYPES, objects_of
from flowctl.recipe.changes.rebase import rebase

_OF_CODE = ("source", "requirements", "python", "container")
"""A change of one of these fields of a processor is a release, whichever command has made it."""
_CONNECTIONS = ("plug", "deployment", "agent")

_Key = tuple[str, str]
_Path = tuple[str, ...]


class Field(NamedTuple):
    """A value that an operator has set; `path` is empty for an added or removed object."""

    key: _Key
    path: _Path
    value: Any
    """As plain values; None if it was removed."""

    def __str__(self) -> str:
        """Return a text such as `concurrency of processor price`."""
        kind, name = self.key
        if not self.path:
            return f"{'the removal of ' * (self.value is None)}{kind} {name}"
        return f"{'.'.join((current_of(kind, self.path[0]), *self.path[1:]))} of {kind} {name}"


def is_release(entry: Entry) -> bool:
    """Return whether a change has replaced the code of a network, or its whole recipe."""
    if entry.action in (*RELEASING, "rename", FOLLOW):
        return True
    return any(
        path[0] in _OF_CODE
        for change in entry.differences
        if change.kind == "processor" and change.before and change.after
        for path, _ in _changed(
            _plain(change.kind, change.before), _plain(change.kind, change.after)
        )
    )


def in_effect(present: NetworkSpec, entries: Iterable[Entry]) -> list[Field]:
    """Return what these changes of operators have set, as far as the network still has it."""
    objects = {key: _plain(key[0], spec) for key, spec in objects_of(present).items()}
    fields: dict[tuple[_Key, _Path], Field] = {}

    for change in (change for entry in entries for change in entry.differences):
        if change.kind not in RECIPE_KINDS:
            continue
        key = change.kind, change.name
        before, after = _plain(change.kind, change.before), _plain(change.kind, change.after)
        for path, value in _changed(before, after):
            now = _at(objects.get(key), path)
            # An added object stays, also if it was changed since.
            if now == value or (not path and None not in (now, value)):
                fields[key, path] = Field(key, path, now)
    return list(fields.values())


def kept_in_version(
    version: NetworkSpec, fields: Sequence[Field]
) -> tuple[NetworkSpec, list[Field]]:
    """Return an earlier version with what operators have set, and the fields in which it differs.

    It has all its processors and sockets again. Its processors get no further sockets, since their
    code may lack the functions.
    """
    objects = {key: _plain(key[0], spec) for key, spec in objects_of(version).items()}
    changes = dict[_Key, Difference]()

    for field in fields:
        kind, name = field.key
        former = objects.get(field.key)
        owner = "processor", processor_of(SocketName(name))
        if field.path and former is None:  # an added object has all its present fields
            continue
        if field.path:
            after = changes[field.key].after if field.key in changes else former
            after = _with_value(after, field.path, field.value)
        elif kind in _CONNECTIONS or (kind != "network" and owner not in objects):
            after = field.value
        else:
            continue
        if former is not None or after is not None:
            changes[field.key] = Difference(kind=kind, name=name, before=former, after=after)

    merged = rebase(version, changes.values())
    result = {key: _plain(key[0], spec) for key, spec in objects_of(merged).items()}
    differing = [
        f for f in fields if _at(result.get(f.key), f.path) != _at(objects.get(f.key), f.path)
    ]
    return merged, differing


def kept_in_differences(
    changed: Iterable[Difference], fields: Sequence[Field]
) -> tuple[Difference, ...]:
    """Return the differences of a release as if both their sides had what operators have set."""

    def with_fields(change: Difference, side: Any) -> Any:
        own = [field for field in fields if field.key == (change.kind, change.name) and field.path]
        value = _plain(change.kind, side) if own else side
        for field in own:
            value = _with_value(value, field.path, field.value)
        return value

    return tuple(
        structs.replace(one, before=with_fields(one, one.before), after=with_fields(one, one.after))
        for one in changed
    )


def _plain(kind: str, value: Any) -> Any:
    """Return an object in the present format, as plain values; a processor without its sockets."""
    if value is None:
        return None
    spec = decoding.convert(to_builtins(value), TYPES[kind])
    return to_builtins(
        structs.replace(spec, sockets=()) if isinstance(spec, ProcessorSpec) else spec
    )


def _changed(before: Any, after: Any, path: _Path = ()) -> Iterator[tuple[_Path, Any]]:
    """Yield the innermost fields that differ, with their new values."""
    if isinstance(before, dict) and isinstance(after, dict):
        for name in before | after:
            yield from _changed(before.get(name), after.get(name), (*path, name))
    elif before != after:
        yield path, after


def _at(value: Any, path: _Path) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _with_value(whole: Any, path: _Path, value: Any) -> Any:
    """Return an object with a value, unless it lacks the part to which that belongs."""
    if not isinstance(whole, dict):
        return whole
    name, *inner = path
    if inner:
        return (
            whole | {name: _with_value(whole[name], (*inner,), value)} if name in whole else whole
        )
    if value is None:  # an absent key has its default
        return {key: old for key, old in whole.items() if key != name}
    return whole | {name: value}
