"""Refuses plugs that fill the arguments of a join of another network, if that has no rule.

No call of another network is a fork, so such a join cannot tell which values belong together.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import socket_name
from flowctl.model.networks.default_rules import join_inlets
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import leaves_network, resolve_target
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.load.combinations import RULES


def review(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return the plans of recipes that are applied together, with their refusals."""
    together = {planned.recipe.spec.name: planned.recipe.spec for planned in plans}
    reviewed = []
    for planned in plans:
        spec = planned.recipe.spec
        plugs = spec.plugs if planned.origin is Origin.RECIPE else ()
        refusal = next(_refusals(control, spec, plugs, together), None)
        reviewed.append(planned.with_refusal(refusal) if refusal else planned)
    return reviewed


def check_edit(control: Control, planned: Plan) -> None:
    """Refuse an edit that adds such a plug; the other plugs stay as they are."""
    if planned.origin is Origin.EDIT:
        added = (change.after for change in planned.changes.of("plug", "add"))
        plugs = [plug for plug in added if isinstance(plug, PlugSpec)]
        for refusal in _refusals(control, planned.recipe.spec, plugs, {}):
            raise refusal


def _refusals(
    control: Control,
    spec: NetworkSpec,
    plugs: Sequence[PlugSpec],
    together: Mapping[str, NetworkSpec],
) -> Iterator[Refused]:
    for plug in plugs:
        if not (plug.argument and leaves_network(plug)):
            continue

        network, socket = resolve_target(spec.name, plug)
        with suppress(NotFound):  # the check of plugs between networks reports it
            other = together.get(network) or control.store.flows.spec(network)
            own = join_inlets(other).get(socket, {})
            arguments = _linked_arguments(control, spec, plug).union(own)
            if len(arguments) > 1 and not _has_rule(other, socket):
                message = f"the join of {plug.target} needs a rule: it gets values of {spec.name}"
                yield Refused(message, remedy=f"in network {network}, {RULES}")


def _linked_arguments(control: Control, spec: NetworkSpec, plug: PlugSpec) -> set[str]:
    """Return the arguments at the target of a plug that other networks than its own fill."""
    stored = (other.spec for other in control.store.flows.plugs() if other.network != spec.name)
    linked = (other for other in (*spec.plugs, *stored) if other.target == plug.target)
    return {other.argument for other in linked} - {""}


def _has_rule(spec: NetworkSpec, name: str) -> bool:
    return any(
        socket.join.has_rule
        for processor in spec.processors
        for socket in processor.sockets
        if socket_name(processor.name, socket.name) == name
    )
