"""What the hosts have no room for after some plans, by the planner of the scheduler."""

from collections import Counter
from collections.abc import Iterator, Sequence, Set
from functools import reduce

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural, size
from flowctl.errors import Denied, StateDenied
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.flow import NetworkSpec, Processor
from flowctl.model.states import GONE
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.planning.forecast import Forecast, forecast, with_network
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.placement import Key
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
lazy from flowctl.services.networks import embedded_recipes


def review(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return plans that are applied together, with notices on slots, memory and GPUs."""
    try:
        present = control.store.fleet.snapshot()
    except Denied, StateDenied:
        return list(plans)

    # Other messages report that no agent runs.
    if not plans or all(agent.status in GONE for agent in present.agents):
        return list(plans)

    now = control.clock.now()
    applied = present
    for planned in plans:
        spec = _with_used_networks(control, planned, plans)
        applied = with_network(applied, spec, now, is_copy=bool(planned.recipe.environment))

    after = forecast(applied, now)
    largest = _fully_scaled(applied)
    layout = Layout((after if largest == applied else forecast(largest, now)).fleet)

    notices = [
        [*_pending(after, planned.changes.network), *_memory(layout, planned.changes.network)]
        for planned in plans
    ]
    if after.moved or after.unplaced:
        own = {planned.changes.network for planned in plans}
        notices[-1] += _effects_on_others(forecast(present, now), after, own)

    return [reduce(Plan.with_notice, texts, one) for one, texts in zip(plans, notices, strict=True)]


def _with_used_networks(control: Control, planned: Plan, together: Sequence[Plan]) -> NetworkSpec:
    """Return the network of a plan, with the processors of the networks that it uses."""
    recipe = planned.recipe
    if not any(processor.network for processor in recipe.spec.processors):
        return recipe.spec

    return embedded_recipes.with_used(control, recipe, [plan.recipe for plan in together])


def _pending(after: Forecast, network: str) -> Iterator[str]:
    desired = {
        processor.name: target_concurrency(processor)
        for processor in after.fleet.processors
        if processor.network == network
    }

    for lack in after.unplaced:
        if lack.network == network and lack.reason:
            total = desired[lack.processor]
            placed = total - lack.concurrency
            state = f"get concurrency {placed} of {total}" if placed else "stay pending"
            yield f"processor {lack.processor} would {state}: {lack.reason}"


def _effects_on_others(before: Forecast, after: Forecast, own: Set[str]) -> Iterator[str]:
    """Yield the moves and the shortages that the plans cause."""
    if (moved := after.moved - before.moved) > 0:
        yield f"{plural(moved, 'executor')} would move to another host to make room"

    lacked = {(lack.network, lack.processor): lack.concurrency for lack in before.unplaced}
    reduced = [
        f"{address_of(lack.network, lack.processor)} by {loss}"
        for lack in after.unplaced
        if lack.network not in own
        if (loss := lack.concurrency - lacked.get((lack.network, lack.processor), 0)) > 0
    ]
    if reduced:
        yield f"to make room, the scheduler would reduce the concurrency of {first_of(reduced)}"


def _fully_scaled(fleet: Fleet) -> Fleet:
    """Return a fleet in which autoscaling has raised all processors with a memory limit."""

    def scaled(processor: Processor) -> Processor:
        spec = processor.spec
        if not (spec.memory and spec.scale):
            return processor

        return replace(processor, spec=replace(spec, concurrency=spec.scale.max))

    return replace(fleet, processors=tuple(map(scaled, fleet.processors)))


def _memory(layout: Layout, network: str) -> Iterator[str]:
    """Yield a notice if the memory limits on hosts of a network add up to more than they offer."""
    texts = {name: _excess(layout, agent, network) for name, agent in layout.agents.items()}
    exceeded = [name for name, text in texts.items() if text]
    if not exceeded:
        return

    more = f" (also too much on {first_of(exceeded[1:])})" if exceeded[1:] else ""
    yield f"{texts[exceeded[0]]}{more}; reduce the concurrency, or reserve memory with `resources`"


def _excess(layout: Layout, agent: Agent, network: str) -> str:
    """Return how the limits on an agent exceed its offer, if those of a network are among them."""
    limits = Counter[Key]()
    for deployment in layout.on_agent[agent.name]:
        if memory := layout.processor(deployment).spec.memory:
            limits[owner_of(deployment)] += memory * layout.executors(deployment)

    offer = agent.resources.offer.memory
    own = [processor for (owner, processor), _ in limits.most_common() if owner == network]
    if not (own and 0 < offer < limits.total()):
        return ""

    others = " and of other apps" if len(own) < len(limits) else ""
    return (
        f"`memory` times the executors of {first_of(own)}{others} is {size(limits.total())} "
        f"on agent {agent.name}, which offers {size(offer)} of memory"
    )
