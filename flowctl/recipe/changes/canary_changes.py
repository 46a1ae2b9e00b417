"""Divides the changes of a release into those that its canary tries, and those that are deferred.

A processor with new code has two sides: the canary, which gets a share of the runs, and the stable
side. The canary also has the added processors and sockets, since its code may call them. All other
changes are deferred until the promotion, so the calls of the stable side notice nothing. The
trial is the network that is stored meanwhile. `names` are the processors with two sides.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from flowctl.model.addresses import SocketName, processor_of, reference_to
from flowctl.model.cluster.journal import Difference
from flowctl.model.cluster.rollouts import CALL_FIELDS, CODE_FIELDS, with_code_of
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec, Track
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.synonyms import current_of
from flowctl.portable.celery.names import BEAT_PROCESSOR
from flowctl.recipe.changes.diff import Change, Changes, objects_of
from flowctl.recipe.changes.renames import moves

_WITH_FUNCTIONS = frozenset({ProcessorType.TASK, ProcessorType.ROUTER, ProcessorType.GATE})
_SHARED = {
    "processor": {"type", "network", "calls_per_executor", "resources", "track"},
    "socket": {"task", "routes", "batch", "stream", "join", "wait_all", "schemas"},
}
"""Fields that the code depends on, but that a worker has only once."""
_HARMLESS = frozenset(
    {"cpus", "scale", "idle_after", "description", "group", "library", "canary", "sockets"}
)
"""Fields of a processor that cannot make calls fail; sockets have separate changes."""
_PAST = {"add": "added", "remove": "removed", "update": "changed"}


def new_code(changes: Changes) -> list[Change]:
    """Return the changes that give existing processors with functions new code or environments."""
    return [
        change
        for change in changes.of("processor", "update")
        if isinstance(change.before, ProcessorSpec) and change.before.type in _WITH_FUNCTIONS
        if _has_new_code(change) and not _is_beat(change.after)
    ]


def _has_new_code(change: Change) -> bool:
    return change.restarts or not set(change.fields).isdisjoint(CODE_FIELDS)


def _is_beat(spec: object) -> bool:
    """Return whether this is Celery's scheduler, of which two versions cannot run side by side."""
    is_celery = isinstance(spec, ProcessorSpec) and bool(spec.source.celery)
    return is_celery and getattr(spec, "name", "") == BEAT_PROCESSOR


def disturbed(changes: Changes) -> set[str]:
    """Return the existing processors that could not keep two sides after these changes."""
    added = {change.name for change in changes.of("processor", "add")}
    return {
        change.owner
        for change in changes.changes
        if change.kind in _SHARED
        if change.action != "update" or _shared_fields(change) or _has_new_code(change)
    } - added


def _shared_fields(change: Change) -> set[str]:
    return _SHARED.get(change.kind, set()).intersection(change.fields)


# What prevents two sides


def obstacles(changes: Changes, target: NetworkSpec, name: str) -> Iterator[str]:
    """Yield why a processor cannot run with and without the changes at the same time."""
    own_plugs = _plugs_of_canary(changes, target)
    for change in changes.changes:
        if change.kind == "plug" and change.name not in own_plugs and name in _ends(change):
            yield f"{_describe(change, change.fields)}, which both versions would share"
        elif (fields := _shared_fields(change)) and change.owner == name:
            yield f"{_describe(change, fields)}, which both versions would share"

        if (change.kind, change.name) == ("processor", name):
            yield from _processor_obstacles(change)


def _processor_obstacles(change: Change) -> Iterator[str]:
    old = change.before
    new = change.after
    name = change.name
    assert isinstance(old, ProcessorSpec)
    assert isinstance(new, ProcessorSpec)

    if new.track is not Track.ALL:
        yield (
            f"{name} does not record all its calls (`track: {new.track}`), "
            "so they cannot be compared"
        )
    if new.resources:
        yield f"{name} reserves memory or GPUs, and none are reserved for the executors of a canary"
    if bool(old.container.image) != bool(new.container.image):
        yield f"only one version of {name} has a container"


def missing_parts(changes: Changes, target: NetworkSpec, names: Collection[str]) -> Iterator[str]:
    """Yield the changes that the new code may need, but that a trial cannot contain."""
    for old, new in moves(changes).items():
        yield f"{old} moves to {new}, and each version would send to another queue"

    added = _added_sockets(changes)
    has_one_side = {change.name for change in new_code(changes)} - {*names}
    for change in changes.of("socket", "add"):
        if change.owner in has_one_side:
            yield f"{_describe(change, ())}, but {change.owner} cannot run in two versions"

    own_plugs = _plugs_of_canary(changes, target)
    for change in changes.of("plug", "add"):
        assert isinstance(change.after, PlugSpec)
        if change.after.source in added and change.name not in own_plugs:
            yield f"{_describe(change, ())}, which both versions would share"


def _ends(change: Change) -> set[str]:
    """Return the processors that a changed plug connects."""
    plugs = (spec for spec in (change.before, change.after) if isinstance(spec, PlugSpec))
    return {processor_of(reference_to(end)) for plug in plugs for end in (plug.source, plug.target)}


def _added_sockets(changes: Changes) -> set[str]:
    """Return the added sockets of a trial: all but those that only their schedules would call."""
    self_starting = {
        change.name
        for change in changes.of("processor")
        if isinstance(change.after, ProcessorSpec)
        if _is_beat(change.after) or (change.before and change.after.type is ProcessorType.DATA)
    }
    sockets = changes.of("socket", "add")
    return {change.name for change in sockets if change.owner not in self_starting}


def _plugs_of_canary(changes: Changes, target: NetworkSpec) -> dict[str, PlugSpec]:
    """Return the added plugs that only calls of the canary reach, and that change no join."""
    added = _added_sockets(changes)
    deferred = {change.name for change in changes.of("socket", "add")} - added
    objects = objects_of(target) if added else {}

    def is_own(plug: PlugSpec) -> bool:
        receiver = objects.get(("socket", plug.target))
        joins = plug.argument or plug.gather or (receiver and receiver.wait_all)
        can_deliver = plug.target in added or not (joins or plug.target in deferred)
        return plug.source in added and can_deliver

    plugs = (change.after for change in changes.of("plug", "add"))
    return {plug_name(plug): plug for plug in plugs if isinstance(plug, PlugSpec) and is_own(plug)}


# The trial


def trial(
    stable: NetworkSpec, target: NetworkSpec, changes: Changes, names: Collection[str]
) -> NetworkSpec:
    """Return the stable network with the new code of these processors, and with the additions."""
    new = {processor.name: processor for processor in target.processors}
    processors = {processor.name: processor for processor in stable.processors}
    added = {name for name in new.keys() - processors.keys() if not _is_beat(new[name])}

    for name in names:
        processors[name] = with_code_of(processors[name], new[name])
    for name in added:
        processors[name] = replace(new[name], sockets=())

    in_trial = _added_sockets(changes)
    for change in changes.of("socket", "add"):
        if change.name in in_trial and isinstance(change.after, SocketSpec):
            owner = processors[change.owner]
            sockets = [*owner.sockets, replace(change.after, schedule=None)]
            sockets.sort(key=lambda socket: socket.name)
            processors[owner.name] = replace(owner, sockets=tuple(sockets))

    plugs = _plugs_of_canary(changes, target).values()
    pinned = [deployment for deployment in target.deployments if deployment.processor in added]
    return replace(
        stable,
        processors=tuple(processors[name] for name in sorted(processors)),
        plugs=tuple(sorted((*stable.plugs, *plugs), key=plug_name)),
        deployments=(*stable.deployments, *pinned),
    )


def canary_of(spec: ProcessorSpec, promoted: ProcessorSpec) -> ProcessorSpec:
    """Return a processor of a trial as its canary runs it; `promoted` is its form after that."""
    later = {socket.name: socket for socket in promoted.sockets}
    sockets = tuple(
        replace(socket, **{name: getattr(later[socket.name], name) for name in CALL_FIELDS})
        for socket in spec.sockets
        if socket.name in later
    )
    return replace(spec, sockets=sockets, **{name: getattr(promoted, name) for name in CALL_FIELDS})


def concerned(changed: Iterable[Difference]) -> set[str]:
    """Return the processors that stored differences name."""
    names = set[str]()
    for change in changed:
        if change.kind in ("processor", "socket"):
            names.add(processor_of(SocketName(change.name)))
        elif change.kind in ("plug", "deployment"):
            spec = change.after or change.before
            names |= {spec[key].partition(".")[0] for key in _NAMING_KEYS if key in spec}
    return names


_NAMING_KEYS = ("source", "target", "gather", "processor")


# Descriptions


def deferred_texts(deferred: Changes, names: Collection[str]) -> Iterator[str]:
    """Yield the changes from a trial to the new version that no call of the canary has."""
    for change in _without_implied(deferred):
        if change.action != "update":
            yield _describe(change, ())
            continue

        has_two_sides = change.kind in _SHARED and change.owner in names
        fields = set(change.fields) - {"sockets", *(CALL_FIELDS if has_two_sides else ())}
        if fields:
            yield _describe(change, fields)


def risky(changes: Changes, names: Collection[str] = ()) -> Iterator[str]:
    """Yield the changes that can make calls fail, apart from the code of these processors."""
    for change in _without_implied(changes):
        if change.kind == "processor" and change.action == "update":
            ignored = _HARMLESS.union(CODE_FIELDS if change.name in names else ())
            fields = set(change.fields) - ignored
            if fields or (change.edited and change.name not in names):
                yield _describe(change, fields)
        elif change.kind in ("processor", "plug", "socket"):
            yield _describe(change, change.fields)


def _without_implied(changes: Changes) -> list[Change]:
    """Return changes without those of the sockets of added or removed processors."""
    whole = {change.name for change in changes.of("processor") if change.action != "update"}
    return [
        change for change in changes.changes if change.kind != "socket" or change.owner not in whole
    ]


def _describe(change: Change, among: Collection[str]) -> str:
    """Return a text such as `socket price.total is changed (batch)`, with the fields in `among`."""
    fields = ", ".join(current_of(change.kind, name) for name in change.fields if name in among)
    return f"{change.kind} {change.name} is {_PAST[change.action]}" + (fields and f" ({fields})")
