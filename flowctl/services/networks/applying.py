"""Plan and apply several recipes together: the steps of `flowctl apply`, for all interfaces."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec
from flowctl.recipe.changes.change_text import summary
from flowctl.recipe.changes.diff import with_edited
from flowctl.services.cluster import connections
from flowctl.services.control import Control
from flowctl.services.networks import edited_files, outdated_copies, recipes
from flowctl.services.networks.recipes import Plan, Recipe
from flowctl.services.sources.planned_code import Origin
from flowctl.text.formatting import first_of, plural


class Applied(Struct, frozen=True, kw_only=True):
    """The outcome of one plan."""

    plan: Plan
    is_changed: bool
    sentence: str
    notes: tuple[str, ...]
    """What the user may have to act on."""


def plan(control: Control, found: Sequence[Recipe]) -> list[Plan]:
    """Return the plans of recipes that are applied together, with their warnings.

    Raises:
        RecipeError: a network that one uses as a processor does not exist, or lacks a socket.
        Refused: the code of a processor does not exist.
    """
    if any(processor.network for recipe in found for processor in recipe.spec.processors):
        from flowctl.services.networks import embedded_recipes

        embedded_recipes.check(control, found)
    return _review_all(
        control, [recipes.plan(control, item, origin=Origin.RECIPE) for item in found]
    )


def reload(control: Control, content: bytes, source: str) -> list[Plan]:
    """Return the plans that the file `source` contains; see `recipes.reload`."""
    return _review_all(control, recipes.reload(control, content, source))


def _review_all(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Review plans; the last one also gets the warnings about all of them together."""
    found = [_review(control, planned) for planned in plans]
    shared = connections.warnings(control, [planned.recipe.spec for planned in plans])
    return [
        *found[:-1],
        *(replace(last, warnings=(*last.warnings, *shared)) for last in found[-1:]),
    ]


def _review(control: Control, planned: Plan) -> Plan:
    """Add to a plan the code that differs from its recipe, and probable mistakes."""
    spec, changes = planned.recipe.spec, planned.changes
    warnings = [*planned.warnings, *recipes.warnings(spec)]
    if planned.revision is not None:
        edited = edited_files.ask(control, spec.name, spec.processors)
        changes = with_edited(changes, spec, edited.files)
        warnings += [*edited.warnings(), *_overridden(control, spec)]
    return replace(planned, changes=changes, warnings=tuple(warnings))


def _overridden(control: Control, spec: NetworkSpec) -> Iterator[str]:
    names = {processor.name for processor in spec.processors}
    for socket in control.store.flows.sockets(spec.name):
        if socket.task and socket.task.code and socket.processor in names:
            yield f"{socket.name} runs code that overrides its function, not that of the recipe"


def carry_out(
    control: Control,
    plans: Sequence[Plan],
    action: str = "apply",
    on_applied: Callable[[Applied], None] = lambda _applied: None,
) -> bool:
    """Apply plans, each in one transaction, and return whether anything changed.

    `action` is their name in the change log. For errors, see `recipes.apply`.
    """
    is_changed = False
    for planned in by_dependency(plans):
        applied = _apply(control, planned, action)
        on_applied(applied)
        is_changed |= applied.is_changed
    return is_changed


def _apply(control: Control, planned: Plan, action: str) -> Applied:
    name = planned.changes.network
    if planned.changes.is_empty and not planned.changes.new:
        done = "nothing to change"
        with suppress(Denied):
            if recipes.apply_comments(control, planned, action):
                done = "comments changed"
        is_changed = outdated_copies.renew(control, name)
        sentence = f"network {name}: {'copies of other networks updated' if is_changed else done}"
    else:
        recipes.apply(control, planned, action)
        is_changed = True
        sentence = f"network {name} applied: {summary(planned.changes, applied=True)}"
    notes = tuple(_notes(control, planned))
    return Applied(plan=planned, is_changed=is_changed, sentence=sentence, notes=notes)


def _notes(control: Control, planned: Plan) -> Iterator[str]:
    for queue, count in planned.waiting.items():
        yield f"{plural(count, 'message')} left in {queue}: flowctl queue move {queue} OTHER"
    if any(spec.network or spec.secrets() for spec in planned.recipe.spec.processors):
        from flowctl.services.access import secret_values  # loads `cryptography`

        for secret in secret_values.missing(control, planned.changes.network):
            yield f"secret {secret} has no value: flowctl secret set {secret}"
    for change in planned.changes.changes:
        if change.edited:
            yield f"changed on disk since {change.name} loaded it: {first_of(change.edited)}"


def by_dependency(plans: Sequence[Plan]) -> list[Plan]:
    """Return plans in an order in which each network finds the sockets and networks that it needs.

    There is none if two networks need each other; these come last.
    """
    # A new plug needs the other network first; a network can only lose a socket after its plugs.
    before: dict[str, set[str]] = {plan.changes.network: set() for plan in plans}
    for plan in plans:
        name = plan.changes.network
        for change in (*plan.changes.of("plug"), *plan.changes.of("processor")):
            old, new = (_other_networks(spec) for spec in (change.before, change.after))
            before[name] |= (new - old) & before.keys()
            for other in (old - new) & before.keys():
                before[other].add(name)
    sorter, found = TopologicalSorter(before), list[str]()
    with suppress(CycleError):
        sorter.prepare()
    while ready := sorter.get_ready():
        found += ready
        sorter.done(*ready)
    places = {name: place for place, name in enumerate(found)}
    return sorted(plans, key=lambda plan: places.get(plan.changes.network, len(places)))


def _other_networks(spec: object) -> set[str]:
    if isinstance(spec, ProcessorSpec):
        return {spec.network} - {""}
    ends = (spec.source, spec.target) if isinstance(spec, PlugSpec) else ()
    return {end.partition("/")[0] for end in ends if "/" in end}
