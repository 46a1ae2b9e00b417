"""Makes stored changes in a network that was changed meanwhile, and keeps those later changes.

The end of a rollout needs this: an operator may have paused a schedule or set a concurrency while
the canary ran. Unlike `diff.revert`, it never refuses.
"""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.model.addresses import SocketName, has_network, processor_of
from flowctl.model.cluster.journal import RECIPE_KINDS, Difference
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.recipe.changes.diff import TYPES, objects_of, state_of


def rebase(present: NetworkSpec, changed: Iterable[Difference]) -> NetworkSpec:
    """Return a network with differences; a field that was changed meanwhile keeps its value."""
    objects = objects_of(present)
    for change in changed:
        if change.kind not in RECIPE_KINDS:
            continue
        key = change.kind, change.name
        before, after = (
            None if value is None else decoding.convert(value, TYPES[change.kind])
            for value in (change.before, change.after)
        )

        if after is None:
            objects.pop(key, None)
        elif before is None:
            objects.setdefault(key, after)
        elif key in objects:
            objects[key] = _merge(before, after, objects[key])

    state = state_of(objects)
    assert state is not None
    return _without_orphans(replace(state.spec, comments=present.comments))


def _merge(before: Any, after: Any, present: Any) -> Any:
    """Return an object with the fields of `after`, except those that differ from `before` now."""
    kept = {
        name: getattr(present, name)
        for name in present.__struct_fields__
        if getattr(present, name) != getattr(before, name)
    }
    merged = replace(after, **kept)

    if isinstance(merged, SocketSpec):
        return _with_schedule(merged, before, after, present)
    if isinstance(merged, ProcessorSpec):
        return _with_concurrency(merged, before, after)
    return merged


def _with_schedule(
    merged: SocketSpec, before: SocketSpec, after: SocketSpec, present: SocketSpec
) -> SocketSpec:
    """Return a socket with the new schedule, if the former one was only paused or resumed."""
    old, now = before.schedule, present.schedule
    if old and now and now == replace(old, paused=not old.paused):
        return replace(
            merged, schedule=after.schedule and replace(after.schedule, paused=now.paused)
        )
    return merged


def _with_concurrency(
    merged: ProcessorSpec, before: ProcessorSpec, after: ProcessorSpec
) -> ProcessorSpec:
    """Return a processor within its limits of autoscaling, whose choices end with it."""
    if scale := merged.scale:
        return replace(merged, concurrency=max(scale.min, min(merged.concurrency, scale.max)))
    is_scaling_removed = before.scale and not after.scale
    return replace(merged, concurrency=after.concurrency) if is_scaling_removed else merged


def _without_orphans(spec: NetworkSpec) -> NetworkSpec:
    """Return a network without the plugs and deployments of sockets or processors that it lacks."""
    processors = {processor.name: processor for processor in spec.processors}
    objects = objects_of(spec)

    def exists(end: str) -> bool:
        if not end or has_network(end):
            return True
        owner = processors.get(processor_of(SocketName(end)))
        # The sockets of a placeholder are those of another network.
        return bool(owner and owner.network) or ("socket", end) in objects

    def is_connected(plug: PlugSpec) -> bool:
        return all(map(exists, (plug.source, plug.target, plug.gather)))

    return replace(
        spec,
        plugs=tuple(filter(is_connected, spec.plugs)),
        deployments=tuple(pinned for pinned in spec.deployments if pinned.processor in processors),
    )
