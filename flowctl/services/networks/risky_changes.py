"""Refuses changes after which work would be done wrongly or twice.

`waiting_work.py` has those that leave work behind. Both accept a forced plan.
"""

from collections.abc import Iterator

from flowctl.errors import Refused
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.services.networks import (
    affected,
    changed_events,
    ordered_tasks,
    renamed_functions,
    renamed_queues,
)


def check(control: Control, planned: Plan) -> None:
    """Raise `Refused` for the first risk of a plan, unless it is forced."""
    if planned.is_forced:
        return

    forcing = "apply a recipe with --force" if planned.origin is Origin.EDIT else "add --force"
    for sentence, remedy in risks(control, planned):
        raise Refused(sentence, remedy=f"{remedy}; to make the change anyway, {forcing}")


def risks(control: Control, planned: Plan) -> Iterator[tuple[str, str]]:
    """Yield each risk of a plan with its remedy."""
    changes = planned.changes
    if changes.new and planned.origin is Origin.RECIPE:
        yield from renamed_queues.second_network(control, changes.network)
    if changes.of("socket", "update"):
        yield from changed_events.unmatched(control, changes)
    if changes.names or changes.of("socket", "remove"):
        yield from ordered_tasks.risks(changes, planned.recipe.spec)
        yield from renamed_functions.forgotten_keys(control, planned)
    yield from affected.reordered(control, changes)
    yield from affected.disturbed_joins(control, changes)
