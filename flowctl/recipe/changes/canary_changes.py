"""Which changes can have two sides in a rollout, and which apply to both.

The two sides of a processor are the canary, whose new code gets a share of the runs, and the
previous code. Only the `CODE_FIELDS` can differ between the sides; everything else applies to both,
except for sockets that are added with the canary. `names` are the processors that are to have two
sides.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from flowctl.model.addresses import processor_of, reference_to
from flowctl.model.cluster.rollouts import CODE_FIELDS
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec, Track
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.synonyms import current_of
from flowctl.recipe.changes.diff import Change, Changes
from flowctl.recipe.changes.renames import moves

_WITH_FUNCTIONS = frozenset({ProcessorType.TASK, ProcessorType.ROUTER, ProcessorType.GATE})
_SHARED = {
    "processor": {"type", "network", "calls_per_executor", "resources", "run_as", "track"},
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
        if _has_new_code(change)
    ]


def new_sockets(changes: Changes, names: Collection[str]) -> tuple[str, ...]:
    """Return the sockets that only the canary gets; one that moves has calls of both sides."""
    moved = set(moves(changes).values())
    added = (change for change in changes.of("socket", "add") if change.owner in names)
    return tuple(change.name for change in added if change.name not in moved)


def _has_new_code(change: Change) -> bool:
    return change.restarts or not set(change.fields).isdisjoint(CODE_FIELDS)


def _is_shared(change: Change) -> bool:
    """Return whether a change of a processor or socket needs code that fits it."""
    fields = _SHARED.get(change.kind)
    return fields is not None and (change.action != "update" or bool(fields & set(change.fields)))


def disturbed(changes: Changes) -> set[str]:
    """Return the existing processors that could not keep two sides after these changes."""
    added = {change.name for change in changes.of("processor", "add")}
    return {
        change.owner
        for change in changes.changes
        if _is_shared(change) or (change.kind == "processor" and _has_new_code(change))
    } - added


def obstacles(changes: Changes, names: Collection[str]) -> Iterator[str]:
    """Yield why these processors cannot run with and without the changes at the same time."""
    for change in _of_both_sides(changes, names):
        owners = [change.name]
        if isinstance(plug := change.after or change.before, PlugSpec):
            owners = [plug.source, plug.target]
        if not any(processor_of(reference_to(owner)) in names for owner in owners):
            continue
        if change.kind == "plug" or _is_shared(change):
            text = _describe(change, _SHARED.get(change.kind, change.fields))
            yield f"{text}, which both versions would share"
        if change.kind == "processor":
            yield from _processor_obstacles(change)


def _of_both_sides(changes: Changes, names: Collection[str]) -> list[Change]:
    new = {("socket", name) for name in new_sockets(changes, names)}
    return [change for change in changes.changes if (change.kind, change.name) not in new]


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


def immediate(changes: Changes, names: Collection[str]) -> Iterator[str]:
    """Yield the changes that affect all calls at once, if only these processors have two sides."""
    added_or_removed = {
        change.name for change in changes.of("processor") if change.action != "update"
    }
    for change in _of_both_sides(changes, names):
        if change.kind == "processor" and change.action == "update":
            ignored = _HARMLESS.union(CODE_FIELDS if change.name in names else ())
            fields = set(change.fields) - ignored
            if fields or (change.edited and change.name not in names):
                yield _describe(change, fields)
        elif change.kind in ("processor", "plug") or (
            change.kind == "socket" and change.owner not in added_or_removed
        ):
            yield _describe(change, change.fields)


def _describe(change: Change, among: Collection[str]) -> str:
    """Return a text such as `socket price.total is changed (batch)`, with the fields in `among`."""
    fields = ", ".join(current_of(change.kind, name) for name in change.fields if name in among)
    return f"{change.kind} {change.name} is {_PAST[change.action]}" + (fields and f" ({fields})")
