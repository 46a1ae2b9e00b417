"""Edits of a network that add, change or remove one object.

An edit is a function that returns the changed network. The result is validated, planned and applied
like a recipe.
"""

from collections.abc import Callable

from msgspec.structs import replace

from flowctl.errors import Conflict, NotFound, Problem, RecipeError, Refused
from flowctl.model.addresses import SocketName, address_of, socket_name, socket_prefix, split_socket
from flowctl.model.networks.default_rules import with_rules_of_new_joins
from flowctl.model.networks.flow import (
    DeploymentSpec,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.naming import nearest, plug_name
from flowctl.model.networks.nodes import CANVASES
from flowctl.services.control import Control
from flowctl.services.networks.networks import waiting_text
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.load import validate as validation
lazy from flowctl.recipe.load.validate_edit import validate_edit
lazy from flowctl.services.networks import recipe_reading, recipes

Edit = Callable[[NetworkSpec], NetworkSpec]


def edit(
    control: Control,
    network: str,
    change: Edit,
    *,
    may_create: bool = False,
    origin: Origin = Origin.EDIT,
    environment: str | None = None,
) -> Plan:
    """Plan an edit of a network and validate the result.

    Raises:
        NotFound: there is no such network.
        RecipeError: the resulting network is invalid.
    """
    since = recipes.NOTHING
    try:
        since = recipes.present(control, network, origin)
    except NotFound:
        if not may_create:
            raise
    present = since[0] or NetworkSpec(name=network)
    target = validate(present, change(present))
    # Compared with the network that was edited, so that the plan does not revert changes of others.
    recipe = recipe_reading.Recipe(spec=target, source="", environment=environment)
    return recipes.plan(control, recipe, since, origin=origin)


def validate(present: NetworkSpec, target: NetworkSpec) -> NetworkSpec:
    """Return `target` as its recipe would be read, validated against the code on this host.

    Raises:
        RecipeError: it has problems that `present` does not have.
    """
    source = f"network {target.name}"
    target = with_rules_of_new_joins(present, target)
    try:
        return validate_edit(present, target, source=source, read=recipe_reading.source_text)
    except RecipeError as error:
        problems = error.problems
    # Code files may have changed since they were applied, which must not prevent other edits.
    old = [problem.message for problem in _problems(present)]
    new = []
    for problem in problems:
        if problem.message in old:
            old.remove(problem.message)
        else:
            new.append(problem)
    if new:
        raise RecipeError(tuple(new), source=source)
    return validation.validate(target, source=source, is_stored=True)


def _problems(spec: NetworkSpec) -> tuple[Problem, ...]:
    try:
        validation.validate(spec, source="", read=recipe_reading.source_text)
    except RecipeError as error:
        return error.problems
    return ()


def carry_out(control: Control, planned: Plan, *, force: bool = False) -> Plan:
    """Apply a planned change and return it.

    Raises:
        Refused: messages wait in queues that go out of use, or open runs need these, and `force` is
            false.
    """
    if planned.waiting and not force:
        total = sum(planned.waiting.values())
        # Only `delete` has these options for every object.
        remedy = (
            "add --force to leave them there, or --purge to drop them"
            if _verb(planned) == "delete"
            else f"empty the queue first: flowctl queue purge {next(iter(planned.waiting))}"
        )
        raise Refused(f"{waiting_text(total)} in {', '.join(planned.waiting)}", remedy=remedy)
    recipes.apply(control, replace(planned, is_forced=force), _verb(planned))
    return planned


def _verb(planned: Plan) -> str:
    """Return the action for the change log: `update`, unless objects are only added or removed."""
    actions = {change.action for change in planned.changes.changes if change.kind != "network"}
    if "add" in actions and "remove" not in actions:
        return "add"
    return "delete" if "remove" in actions and "add" not in actions else "update"


def with_processor(spec: ProcessorSpec) -> Edit:
    """Add a processor."""

    def change(network: NetworkSpec) -> NetworkSpec:
        if any(processor.name == spec.name for processor in network.processors):
            raise Conflict(
                f'processor "{spec.name}" exists', remedy=f"flowctl update processor {spec.name}"
            )
        return replace(network, processors=_sort_by_name([*network.processors, spec]))

    return change


def with_processor_changed(was: ProcessorSpec, spec: ProcessorSpec) -> Edit:
    """Replace a processor if it still is as it `was`."""

    def change(network: NetworkSpec) -> NetworkSpec:
        _refuse_other(was, _processor(network, was.name))
        rest = [processor for processor in network.processors if processor.name != was.name]
        return replace(network, processors=_sort_by_name([*rest, spec]))

    return change


def _refuse_other(was: ProcessorSpec | SocketSpec, present: ProcessorSpec | SocketSpec) -> None:
    if was != present:
        raise Conflict(f"another user changed {was.name} at the same time", remedy="try again")


def with_processor_restored(spec: ProcessorSpec) -> Edit:
    """Add a processor, or replace it in any state."""

    def change(network: NetworkSpec) -> NetworkSpec:
        rest = [processor for processor in network.processors if processor.name != spec.name]
        return replace(network, processors=_sort_by_name([*rest, spec]))

    return change


def with_parts(
    network: NetworkSpec, processors: list[ProcessorSpec], plugs: list[PlugSpec]
) -> NetworkSpec:
    """Return a network with further processors and plugs."""
    return replace(
        network,
        processors=_sort_by_name([*network.processors, *processors]),
        plugs=_plugs([*network.plugs, *plugs]),
    )


def with_socket(processor: str, socket: SocketSpec, *, was: SocketSpec | None = None) -> Edit:
    """Add a socket to a processor, or replace it if it still is as it `was`."""

    def change(network: NetworkSpec) -> NetworkSpec:
        owner = _processor(network, processor)
        others = [existing for existing in owner.sockets if existing.name != socket.name]
        present = next(
            (existing for existing in owner.sockets if existing.name == socket.name), None
        )
        name = socket_name(processor, socket.name)

        if was is not None:
            if present is None:
                raise NotFound("socket", name)
            _refuse_other(was, present)
        elif present is not None:
            raise Conflict(f'socket "{name}" exists', remedy=f"flowctl update socket {name}")

        grown = replace(owner, sockets=_sort_by_name([*others, socket]))
        rest = [existing for existing in network.processors if existing.name != processor]
        return replace(network, processors=_sort_by_name([*rest, grown]))

    return change


def with_plug(plug: PlugSpec) -> Edit:
    """Add a plug."""
    return lambda network: replace(network, plugs=_plugs([*network.plugs, plug]))


def with_plug_changed(name: str, change_plug: Callable[[PlugSpec], PlugSpec]) -> Edit:
    """Change a plug. A derived name follows the new ends; a given name is kept."""

    def change(network: NetworkSpec) -> NetworkSpec:
        old = _plug(network, name)
        rest = [plug for plug in network.plugs if plug is not old]
        return replace(network, plugs=_plugs([*rest, change_plug(old)]))

    return change


def with_deployment(deployment: DeploymentSpec) -> Edit:
    """Pin a part of the concurrency of a processor to an agent."""

    def change(network: NetworkSpec) -> NetworkSpec:
        if any(existing.name == deployment.name for existing in network.deployments):
            raise Conflict(f'deployment "{deployment.name}" exists')
        return replace(network, deployments=_sort_by_name([*network.deployments, deployment]))

    return change


def without_processor(name: str) -> Edit:
    """Remove a processor with its sockets, deployments and plugs."""

    def change(network: NetworkSpec) -> NetworkSpec:
        _processor(network, name)
        sockets = socket_prefix(name)
        return replace(
            network,
            processors=tuple(part for part in network.processors if part.name != name),
            deployments=tuple(part for part in network.deployments if part.processor != name),
            plugs=tuple(part for part in network.plugs if not _touches(part, sockets)),
        )

    return change


def without_socket(name: str) -> Edit:
    """Remove a socket with its plugs."""
    processor, short_name = split_socket(SocketName(name))

    def change(network: NetworkSpec) -> NetworkSpec:
        owner = _processor(network, processor)
        if owner.type in CANVASES:
            raise Refused(
                f"socket {name} cannot be deleted: each {owner.type} has it",
                remedy=f"delete its plugs, or the processor {processor}",
            )
        rest = tuple(part for part in owner.sockets if part.name != short_name)
        others = [part for part in network.processors if part.name != processor]
        return replace(
            network,
            processors=_sort_by_name([*others, replace(owner, sockets=rest)]),
            plugs=tuple(part for part in network.plugs if name not in (part.source, part.target)),
        )

    return change


def without_plug(name: str) -> Edit:
    """Remove a plug."""

    def change(network: NetworkSpec) -> NetworkSpec:
        gone = _plug(network, name)
        return replace(network, plugs=tuple(plug for plug in network.plugs if plug is not gone))

    return change


def without_deployment(name: str) -> Edit:
    """Remove a pinned deployment."""

    def change(network: NetworkSpec) -> NetworkSpec:
        rest = tuple(deployment for deployment in network.deployments if deployment.name != name)
        return replace(network, deployments=rest)

    return change


def _touches(plug: PlugSpec, sockets: str) -> bool:
    """Return whether a plug refers to a socket whose name has the prefix `sockets`."""
    ends = (plug.source, plug.target, plug.gather)
    return any(end.startswith(sockets) for end in ends)


def _processor(network: NetworkSpec, name: str) -> ProcessorSpec:
    for processor in network.processors:
        if processor.name == name:
            return processor
    _refuse_copy(network, name)
    raise NotFound("processor", name, near=nearest(name, [p.name for p in network.processors]))


def _plug(network: NetworkSpec, name: str) -> PlugSpec:
    for plug in network.plugs:
        if plug_name(plug) == name:
            return plug
    _refuse_copy(network, name)
    known = [plug_name(plug) for plug in network.plugs]
    raise NotFound("plug", name, near=nearest(name, known), remedy="flowctl ls plugs")


def _refuse_copy(network: NetworkSpec, name: str) -> None:
    """Refuse to change a copy of a part of another network."""
    for user in network.processors:
        if user.network and name.startswith(f"{user.name}-"):
            original = address_of(user.network, name.removeprefix(f"{user.name}-"))
            raise Refused(
                f"{name} is a copy of {original}", remedy=f"change {original}, and the copy follows"
            )


def _sort_by_name[T: (ProcessorSpec, SocketSpec, DeploymentSpec)](specs: list[T]) -> tuple[T, ...]:
    return tuple(sorted(specs, key=lambda spec: spec.name))


def _plugs(plugs: list[PlugSpec]) -> tuple[PlugSpec, ...]:
    """Return plugs sorted by name; raise `Conflict` if two have the same name."""
    names = [plug_name(plug) for plug in plugs]
    if len(set(names)) < len(names):
        name = next(name for name in names if names.count(name) > 1)
        raise Conflict(f'plug "{name}" exists', remedy="choose another name with --name")
    return tuple(sorted(plugs, key=plug_name))
