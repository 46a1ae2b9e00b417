"""Compares the connections that a cluster needs with the limits of its servers."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from math import ceil

from flowctl.base.config.addresses import nodes_of
from flowctl.base.text.formatting import plural
from flowctl.model.addresses import processor_of, reference_to, resolve_reference
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.states import GONE
from flowctl.planning.desired_concurrency import is_eligible, target_concurrency
from flowctl.services.control import Control
from flowctl.state.backends.connections import (
    LEAST_SPARE,
    POOLED_PER_AGENT,
    TOO_MANY_REMEDY,
    of_daemons,
)
lazy from flowctl.broker.rabbit.amqp.channel_limits import MAX_CONSUMERS
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.services.queues import queues

AT_BROKER = 3
"""Connections of a process to RabbitMQ: for publishing, consuming and administration."""
_CHANNELS = 4
"""Channels of a process besides those of consumers: to publish, reply, probe and administer."""
_TIMEOUT = 5.0


def warnings(control: Control, planned: Sequence[NetworkSpec]) -> list[str]:
    """Return a warning if the workers would need more connections than Postgres allows."""
    if control.settings.state.startswith("sqlite:"):
        return []
    finding = at_database(control, planned)
    return [finding.sentence] if finding.remedy else []


def at_database(control: Control, planned: Sequence[NetworkSpec] = ()) -> Finding:
    """Compare the need with the limit of Postgres; there is a remedy if it is too low.

    The networks in `planned` count instead of the present ones of their names.
    """
    fleet = control.store.fleet.snapshot()
    most = most_workers(fleet, planned)
    agents = max(1, _agents(fleet))
    # The least that workers need: those of one agent can share one connection.
    workers = min(most, agents)

    limit = control.store.connections.tightest_limit()
    if limit is None:
        needed = min(most, POOLED_PER_AGENT * agents) + of_daemons(agents) + LEAST_SPARE
        text = f"up to {needed} connections to the pooler; see its max_client_conn"
        return Finding("connections", Severity.OK, text)

    shares = {
        "workers": workers,
        "daemons": limit.daemons,
        "commands": limit.spare,
        "other applications": limit.others,
    }
    parts = ", ".join(f"{count} for {name}" for name, count in shares.items() if count)
    text = (
        f"{sum(shares.values())} connections to Postgres are needed ({parts});"
        f" {limit.name} allows {limit.limit}"
    )

    if workers <= limit.room:
        if more := min(most, limit.per_agent * agents, limit.room) - workers:
            text += f"; busy workers open up to {more} more"
        return Finding("connections", Severity.OK, text)

    text += (
        f", so the workers of {plural(min(agents, workers - limit.room), 'agent')} may have to wait"
    )
    return Finding("connections", Severity.NOTICE, text, TOO_MANY_REMEDY)


def at_broker(control: Control, management: str) -> Iterator[Finding]:
    """Compare the need with the limits of RabbitMQ; there is a remedy if one is too low.

    Raises:
        Unavailable: the management API does not answer, or refuses this user.
    """
    accounts = RabbitAccounts(control.settings.broker, management, _TIMEOUT)
    limits = accounts.limits()
    fleet = control.store.fleet.snapshot()
    has_several_nodes = len(nodes_of(control.settings.broker)) > 1
    needs = {
        # With one scheduler and one command.
        "connections": AT_BROKER * (most_workers(fleet) + _agents(fleet) + 2),
        # With `flowctl.lost`, and `flowctl._majority` for several nodes.
        "queues": len(queues.model_queue_names(control)) + 1 + has_several_nodes,
    }
    for noun, needed in needs.items():
        if (limit := limits.get(f"max-{noun}")) is not None:
            text = f"up to {needed} {noun} are needed at RabbitMQ; max-{noun} allows {limit}"
            remedy = "raise the limit: rabbitmqctl set_vhost_limits" if needed > limit else ""
            yield Finding("limits", Severity.NOTICE if remedy else Severity.OK, text, remedy)

    if (limit := accounts.channel_limit()) is not None:
        needed = _least_channels(control, fleet)
        text = f"at least {needed} channels are needed at RabbitMQ; max-channels allows {limit}"
        remedy = "raise the limit: rabbitmqctl set_user_limits" if needed > limit else ""
        yield Finding("limits", Severity.NOTICE if remedy else Severity.OK, text, remedy)


def _least_channels(control: Control, fleet: Fleet) -> int:
    """Return the channels of the present daemons and one command, if all consumers share them."""
    rows = (row for row in queues.rows_of(control) if row.role in ("socket", "plug"))
    ends = (resolve_reference(row.network, reference_to(row.target or row.owner)) for row in rows)
    inputs = Counter((network, processor_of(socket)) for network, socket in ends)
    consumers = (inputs[one.network, one.processor] + one.executors for one in fleet.workers)

    processes = len(fleet.workers) + _agents(fleet) + 2
    return _CHANNELS * processes + sum(ceil(count / MAX_CONSUMERS) for count in consumers)


def most_workers(fleet: Fleet, planned: Sequence[NetworkSpec] = ()) -> int:
    """Return the number of workers if each processor uses as many agents as it can.

    Processors with `idle_after` count with the workers that they have now.
    """
    agents = [agent for agent in fleet.agents if agent.status not in GONE]
    present = Counter((worker.network, worker.processor) for worker in fleet.workers)

    def count(network: str, specs: Iterable[ProcessorSpec]) -> int:
        total = 0
        for spec in specs:
            hosts = max(1, sum(is_eligible(agent, spec) for agent in agents))
            most = 0
            if not spec.idle_after:
                concurrency = spec.scale.max if spec.scale else spec.concurrency
                most = min(spec.executors_for(concurrency), hosts)
            if spec.enabled:
                total += max(most, present[network, spec.name])
        return total

    stored: dict[str, list[ProcessorSpec]] = {}
    for processor in fleet.processors:
        if target_concurrency(processor):
            stored.setdefault(processor.network, []).append(processor.spec)
    counts = {network: count(network, specs) for network, specs in stored.items()}
    for network in planned:
        counts[network.name] = count(network.name, network.processors)
        # A network that is used as a processor is copied with all of its processors.
        counts[network.name] += sum(counts.get(spec.network, 0) for spec in network.processors)
    return sum(counts.values())


def _agents(fleet: Fleet) -> int:
    return sum(agent.status not in GONE for agent in fleet.agents)
