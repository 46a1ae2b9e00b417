"""Refuses a plan after which an `after` between networks would be invalid, such as a circle."""

from collections.abc import Iterator, Sequence

from flowctl.errors import FlowError, NotFound, Refused
from flowctl.model.addresses import address_of_queue, network_of, split_name
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.period_graph import PeriodGraph, schedules_in
from flowctl.model.networks.period_needs import SAME_ZONE, SPLIT_HOURS
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan


def review(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return the plans of networks that are applied together, with their refusals."""
    if not any(map(_needs_check, plans)):
        return list(plans)

    before = PeriodGraph.of_sockets(control.store.flows.sockets())
    specs = {planned.recipe.spec.name: planned.recipe.spec for planned in plans}
    kept = {name: one for name, one in before.schedules.items() if network_of(name) not in specs}
    new = {name: one for spec in specs.values() for name, one in schedules_in(spec).items()}
    after = PeriodGraph(kept | new)

    reviewed = []
    for planned in plans:
        refusal = next(_refusals(planned.recipe.spec, before, after), None)
        reviewed.append(planned.with_refusal(refusal) if refusal else planned)
    return reviewed


def _needs_check(planned: Plan) -> bool:
    if planned.recipe.is_private:
        return False
    specs = (spec for one in planned.changes.of("socket") for spec in (one.before, one.after))
    return any(isinstance(s, SocketSpec) and s.schedule and s.schedule.period for s in specs)


def _refusals(spec: NetworkSpec, before: PeriodGraph, after: PeriodGraph) -> Iterator[FlowError]:
    circle = after.circle()
    if spec.name in map(network_of, circle):
        names = " after ".join(map(address_of_queue, circle))
        yield Refused(f"a circle through several networks: {names}", remedy="remove one `after`")

    for name in after.schedules:
        known = before.unknown(name) if name in before.schedules else []
        address = address_of_queue(name)
        for other in after.misaligned(name):
            if spec.name in (network_of(name), network_of(other)):
                message = f"{address} cannot run after {address_of_queue(other)}: {SPLIT_HOURS}"
                yield Refused(message, remedy=SAME_ZONE)

        for text in (text for text in after.unknown(name) if text not in known):
            network = split_name(text)[0]
            if network_of(name) == spec.name:
                message = f"{address} runs after {text}, but there is no such task with a period"
                remedy = f"apply {network} first, or correct `after`"
                yield NotFound("task", text, message=message, remedy=remedy)
            elif network == spec.name:
                message = f"{address} runs after {text}, which would be gone or lack a period"
                yield Refused(message, remedy=f"first remove it from the `after` of {address}")
