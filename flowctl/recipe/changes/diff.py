"""Differences between networks: for plans, for the change log, and to undo and redo changes.

A plan consists of `Changes`, in an order in which they can be carried out. Sockets are part of
their processor, so a change of a socket appears twice: as a change of the socket, and in the field
`sockets` of its processor. The change log stores each object once, as a `Difference`.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Literal

from msgspec import UNSET, Struct, structs

from flowctl.base import decoding
from flowctl.errors import Conflict
from flowctl.model.addresses import SocketName, processor_of, socket_name
from flowctl.model.cluster.journal import DesiredState, Difference, new_names, reversed_differences
from flowctl.model.networks.flow import (
    AgentSpec,
    DeploymentSpec,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    SourceKind,
    Task,
)
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.naming import plug_name
from flowctl.model.states import Desired
from flowctl.recipe.changes.changed_functions import runs_in_place

Spec = NetworkSpec | ProcessorSpec | SocketSpec | PlugSpec | AgentSpec | DeploymentSpec
Action = Literal["add", "update", "remove"]
Kind = Literal["network", "processor", "socket", "plug", "agent", "deployment"]

TYPES: dict[str, Any] = {
    "network": NetworkSpec,
    "agent": AgentSpec,
    "processor": ProcessorSpec,
    "socket": SocketSpec,
    "plug": PlugSpec,
    "deployment": DeploymentSpec,
    "requested": Desired,
    "gate": str,
    "code": Task,
    "lock": Lock,
    "serving": Desired,
}
"""The type of each kind of object, in the order in which objects can be created.

Those from `requested` on are no part of a recipe; `Difference.kind` explains them.
"""
_ORDER = {kind: place for place, kind in enumerate(TYPES)}
_RESTARTING = frozenset(
    {"source", "requirements", "env", "env_file", "python", "memory", "container"}
    | {"fork_executors", "replace_after"}
)
"""Fields of a processor that executors read only when they start."""

_Key = tuple[str, str]
"""The kind and the name of an object."""
_Objects = Mapping[_Key, Any]


class Change(Struct, frozen=True, kw_only=True):
    """An object that is added, updated or removed."""

    action: Action
    kind: Kind
    name: str
    """`processor.socket` for a socket, the derived name for a plug."""
    before: Spec | None = None
    """None for `add`. A network has only its own fields, without the objects in it."""
    after: Spec | None = None
    """None for `remove`."""
    fields: tuple[str, ...] = ()
    """The stored names of the fields that differ; empty for `add` and `remove`."""
    restarts: bool = False
    """Whether running executors must be replaced."""
    edited: tuple[str, ...] = ()
    """Code files of a processor that changed on its hosts since they were loaded."""

    @property
    def owner(self) -> str:
        """The name of the processor, if this is a change of one or of its socket."""
        return processor_of(SocketName(self.name))


class Changes(Struct, frozen=True, kw_only=True):
    """All differences between two versions of a network."""

    network: str
    new: bool
    """Whether the network does not exist yet."""
    changes: tuple[Change, ...] = ()
    names: dict[str, str] = {}
    """New names of processors by their present ones; `changes` are those after the renaming."""

    @property
    def is_empty(self) -> bool:
        """Whether nothing differs."""
        return not self.changes and not self.names

    def summary(self) -> dict[str, int]:
        """Count the changes by action; `restart` counts the processors with new executors."""
        counts = {"add": 0, "update": 0, "remove": 0, "restart": 0}
        for change in self.changes:
            counts[change.action] += 1
            counts["restart"] += change.restarts and change.kind == "processor"
        return counts

    def of(self, kind: Kind, action: Action | None = None) -> tuple[Change, ...]:
        """Return the changes of one kind, and of one action if it is given."""
        return tuple(c for c in self.changes if c.kind == kind and action in {None, c.action})


def diff(old: NetworkSpec | None, new: NetworkSpec | None) -> Changes:
    """Return the changes that turn `old` into `new`; None is a network that does not exist.

    Objects are removed before those that they depend on, and added after them.
    """
    before = objects_of(old)
    after = objects_of(new)
    removed = sorted(before.keys() - after.keys(), key=lambda key: (-_ORDER[key[0]], key[1]))
    written = [key for key, spec in after.items() if before.get(key) != spec]
    changes = tuple(_change(key, before, after) for key in (*removed, *_in_order(written)))
    name = next(spec.name for spec in (new, old) if spec is not None)
    return Changes(network=name, new=old is None, changes=changes)


def diff_renamed(old: NetworkSpec, new: NetworkSpec, names: Mapping[str, str]) -> Changes:
    """Return the changes between two versions of a network for the change log.

    `names` are the new names of processors. Each of them has a change, even if an equal processor
    had its name.
    """
    changes = diff(old, new)
    changed_processors = {change.name for change in changes.of("processor")}
    unchanged = tuple(
        Change(action="update", kind="processor", name=spec.name, before=spec, after=spec)
        for spec in new.processors
        if spec.name in names.values() and spec.name not in changed_processors
    )
    return structs.replace(changes, changes=(*changes.changes, *unchanged), names=dict(names))


def with_edited(
    changes: Changes, spec: NetworkSpec, edited: Mapping[str, tuple[str, ...]]
) -> Changes:
    """Add to the changes that lead to `spec` which code files of processors were edited."""
    known = {change.name for change in changes.of("processor")}
    others = (
        processor
        for processor in spec.processors
        if processor.name in edited and processor.name not in known
    )
    added = [
        Change(action="update", kind="processor", name=other.name, before=other, after=other)
        for other in others
    ]

    marked = tuple(
        structs.replace(change, restarts=True, edited=edited[change.name])
        if (change.kind, change.action) == ("processor", "update") and change.name in edited
        else change
        for change in (*changes.changes, *added)
    )
    return structs.replace(changes, changes=marked)


def differences(
    changes: Changes | None, before: DesiredState | None = None, after: DesiredState | None = None
) -> tuple[Difference, ...]:
    """Return what the change log stores about changes.

    `before` and `after` add the differences in what is no part of a recipe: requested status,
    gates, replaced code and locks. Their networks are ignored. A processor whose code files were
    edited has a difference with equal sides, which makes a version.
    """
    parts = changes.changes if changes else ()
    edited = {
        (change.kind, change.name)
        for change in parts
        if change.edited and isinstance(change.after, ProcessorSpec) and not change.after.original
    }

    in_place = {
        (change.kind, change.name)
        for change in parts
        if change.before and isinstance(change.after, ProcessorSpec) and runs_in_place(change.after)
    }

    sides: dict[_Key, tuple[Any, Any]] = {
        (change.kind, change.name): (
            _without_sockets(change.before),
            _without_sockets(change.after),
        )
        for change in parts
    }

    old = _settings(before)
    new = _settings(after)
    sides |= {key: (old.get(key), new.get(key)) for key in {**old, **new}}

    names = changes.names.items() if changes else ()
    formerly = {("processor", name): former for former, name in names}
    return tuple(
        Difference(
            kind=key[0],
            name=key[1],
            before=sides[key][0],
            after=sides[key][1],
            formerly=formerly.get(key, ""),
            is_edited=(key in edited) if key in edited or key in in_place else UNSET,
        )
        for key in _in_order(sides)
        if sides[key][0] != sides[key][1] or key in formerly or key in edited
    )


def revert(
    present: DesiredState | None, changed: Iterable[Difference], *, again: bool = False
) -> DesiredState | None:
    """Return a network without changes that were made to it, or with them `again`.

    None is a network that does not exist. All other objects stay as they are.

    Raises:
        Conflict: an object was changed later.
    """
    objects = {} if present is None else objects_of(present.spec) | _settings(present)
    before = dict(objects)
    changed = tuple(changed)
    stale = list[str]()
    names = new_names(changed if again else reversed_differences(changed))
    formerly = {new: old for old, new in names.items()}

    for change in changed:
        key = change.kind, change.name
        was, became = (
            None if value is None else decoding.convert(value, TYPES[change.kind])
            for value in (change.before, change.after)
        )

        expected, target = (was, became) if again else (became, was)
        if without_load(_without_sockets(objects.pop(key, None))) != without_load(expected):
            stale.append(" ".join(key))
        if target is not None:
            present_object = before.get((change.kind, formerly.get(change.name, change.name)))
            objects[key] = _with_load_of(target, present_object, expected)
    refuse_stale(stale)

    reverted = state_of(objects)
    if reverted is None or present is None:
        return reverted
    spec = structs.replace(reverted.spec, comments=present.spec.comments)
    return structs.replace(reverted, spec=spec)


def refuse_stale(names: list[str]) -> None:
    """Raise `Conflict` if objects were changed later than the change that is undone."""
    if names:
        others_text = f" and {len(names) - 1} more" if len(names) > 1 else ""
        raise Conflict(
            f"{names[0]}{others_text} changed since then, and that would be lost",
            remedy="undo the later change first: flowctl history",
        )


def objects_of(spec: NetworkSpec | None) -> dict[_Key, Any]:
    """Return the objects of a network; processors contain their sockets."""
    if spec is None:
        return {}
    # Comments change nothing: they are stored with the next change.
    objects: dict[_Key, Any] = {("network", spec.name): structs.replace(spec.alone(), comments=())}
    for processor in spec.processors:
        objects["processor", processor.name] = processor
        for socket in processor.sockets:
            objects["socket", socket_name(processor.name, socket.name)] = socket
    objects |= {("plug", plug_name(plug)): plug for plug in spec.plugs}
    objects |= {("agent", agent.name): agent for agent in spec.agents}
    objects |= {("deployment", deployment.name): deployment for deployment in spec.deployments}
    return objects


def _settings(state: DesiredState | None) -> dict[_Key, Any]:
    """Return what people can change of a network beside its recipe."""
    if state is None:
        return {}
    settings: dict[_Key, Any] = {
        ("requested", name): status for name, status in state.requested.items()
    }
    settings |= {("gate", name): position for name, position in state.gates.items()}
    settings |= {("code", f"{task.processor}.{task.name}"): task for task in state.code}
    settings |= {("lock", lock.key): lock for lock in state.locks}
    return settings


def without_load(spec: Any) -> Any:
    """Return a processor without its concurrency if autoscaling, not a user, sets that."""
    is_scaled = isinstance(spec, ProcessorSpec) and spec.scale is not None
    return structs.replace(spec, concurrency=0) if is_scaled else spec


def _with_load_of(spec: Any, present: Any, former: Any) -> Any:
    """Return a processor with its present concurrency if it autoscales within the same limits.

    A change of the concurrency itself, from that of `former`, is kept.
    """
    if not isinstance(spec, ProcessorSpec) or not isinstance(present, ProcessorSpec):
        return spec
    is_same = spec.scale is not None and spec.scale == present.scale
    is_chosen = former is not None and former.concurrency != spec.concurrency
    return (
        structs.replace(spec, concurrency=present.concurrency)
        if is_same and not is_chosen
        else spec
    )


def _without_sockets(value: Any) -> Any:
    """Return an object without its sockets, which have separate differences."""
    return structs.replace(value, sockets=()) if isinstance(value, ProcessorSpec) else value


def _in_order(keys: Iterable[_Key]) -> list[_Key]:
    return sorted(keys, key=lambda key: (_ORDER[key[0]], key[1]))


def _change(key: _Key, before: _Objects, after: _Objects) -> Change:
    old = before.get(key)
    new = after.get(key)
    is_update = old is not None and new is not None
    kind: Any = key[0]

    action: Action
    if old is None:
        action = "add"
    elif new is None:
        action = "remove"
    else:
        action = "update"

    return Change(
        action=action,
        kind=kind,
        name=key[1],
        before=old,
        after=new,
        fields=_differing_fields(old, new) if is_update else (),
        restarts=_restarts(key, before, after),
    )


def as_update(addition: Change, present: Any) -> Change:
    """Return the change that gives an existing object the spec of an addition."""
    fields = _differing_fields(present, addition.after)
    return structs.replace(addition, action="update", before=present, fields=fields, restarts=True)


def _differing_fields(old: Any, new: Any) -> tuple[str, ...]:
    # `structs.fields` also evaluates all annotations, which takes milliseconds
    names = zip(new.__struct_encode_fields__, new.__struct_fields__, strict=True)
    return tuple(stored for stored, name in names if getattr(old, name) != getattr(new, name))


def _restarts(key: _Key, before: _Objects, after: _Objects) -> bool:
    """Return whether a change of a processor or socket needs new executors."""
    owner = "processor", processor_of(SocketName(key[1]))
    if key[0] not in {"processor", "socket"} or owner not in before or owner not in after:
        return False
    tasks = _tasks(before[owner]) ^ _tasks(after[owner])
    if key == owner:
        old = before[owner]
        new = after[owner]
        other_gpus = old.resources.gpu != new.resources.gpu
        return bool(tasks or other_gpus or _RESTARTING.intersection(_differing_fields(old, new)))
    sockets = [objects[key] for objects in (before, after) if key in objects]
    return any(tasks.intersection(socket.functions()) for socket in sockets)


def _tasks(processor: ProcessorSpec) -> frozenset[str]:
    """Return the functions that executors must load; a command has none."""
    if processor.source.kind is SourceKind.COMMAND:
        return frozenset()
    return frozenset(name for socket in processor.sockets for name in socket.functions())


def state_of(objects: _Objects) -> DesiredState | None:
    """Return the network that consists of these objects."""
    by_kind: dict[str, dict[str, Any]] = {kind: {} for kind in TYPES}
    for kind, name in sorted(objects):
        by_kind[kind][name] = objects[kind, name]
    if not by_kind["network"]:
        refuse_stale([" ".join(key) for key in objects][:1])
        return None

    sockets: dict[str, list[SocketSpec]] = {name: [] for name in by_kind["processor"]}
    for name, socket in by_kind["socket"].items():
        sockets.setdefault(processor_of(SocketName(name)), []).append(socket)

    (network,) = by_kind["network"].values()
    spec = structs.replace(
        network,
        processors=tuple(
            structs.replace(processor, sockets=tuple(sockets[name]))
            for name, processor in by_kind["processor"].items()
        ),
        plugs=tuple(by_kind["plug"].values()),
        agents=tuple(by_kind["agent"].values()),
        deployments=tuple(by_kind["deployment"].values()),
    )

    gates = {
        name: position for name, position in by_kind["gate"].items() if name in by_kind["processor"]
    }
    return DesiredState(
        spec=spec,
        requested=by_kind["requested"],
        gates=gates,
        code=tuple(by_kind["code"].values()),
        locks=tuple(by_kind["lock"].values()),
    )
