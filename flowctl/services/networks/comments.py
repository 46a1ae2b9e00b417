"""Locks and history for the comments of a recipe.

The comments are stored with the network, but make no version.
"""

from collections.abc import Iterator

from flowctl.model.addresses import has_network, processor_of
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.services.control import Control
lazy from flowctl.services import change_log


def write(control: Control, spec: NetworkSpec) -> None:
    """Store the comments of a recipe, in the transaction that applies and records its changes.

    Raises:
        Refused: another person locked an object whose comments change.
    """
    if objects := _replace(control, spec):
        change_log.check_locks(control, objects, spec.name)


def update(control: Control, spec: NetworkSpec, action: str, command: str) -> bool:
    """Store the comments of a recipe without other changes, and return whether they differed.

    Raises:
        Refused: another person locked an object whose comments change.
    """

    def work() -> bool:
        if objects := _replace(control, spec):
            result = "comments changed"
            change_log.note(control, action, command, objects, result, network=spec.name)
        return bool(objects)

    return control.store.journal.run_locked(work)


def _replace(control: Control, spec: NetworkSpec) -> tuple[str, ...]:
    """Store comments, and return the objects whose comments changed, such as `processor/price`."""
    paths = control.store.flows.comment(spec.name, spec.comments)
    return tuple(sorted({name for path in paths for name in _objects(spec, path)}))


def _objects(spec: NetworkSpec, path: str) -> Iterator[str]:
    """Yield what a comment belongs to: a processor, those at a plug's ends, or else the network."""
    if path.startswith("processors."):
        yield f"processor/{path.split('.')[1]}"
        return
    yield f"network/{spec.name}"
    for plug in spec.plugs:
        if path.startswith(f"plugs[{plug_name(plug)}]"):
            local_ends = (end for end in (plug.source, plug.target) if not has_network(end))
            yield from (f"processor/{processor_of(end)}" for end in local_ends)
