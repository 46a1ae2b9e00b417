"""The health of each network in one row."""

from collections.abc import Sequence

from flowctl.errors import BrokerUnavailable
from flowctl.features.monitoring.services.flow_graphs import group_by
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import Processor
from flowctl.model.states import Desired
from flowctl.model.summaries import NetworkRow, QueueRow, count_backlog
from flowctl.services.cluster.health import check_desired
from flowctl.services.control import Control
lazy from flowctl.services.cluster import locks
lazy from flowctl.services.networks import unfinished_removals
lazy from flowctl.services.queues import queues


def list_flows(control: Control, network: str = "") -> list[NetworkRow]:
    """Return a row for each network, and for each copy whose deletion is not complete.

    Numbers of the broker are None while it is unavailable.
    """
    try:
        queue_rows = queues.list_with_orphans(control, network)
    except BrokerUnavailable:
        queue_rows = None
    deleting = map(_deleting_row, unfinished_removals.find(control, network))
    return [*with_queues(control, network, queue_rows), *deleting]


def _deleting_row(deletion: Entry) -> NetworkRow:
    return NetworkRow(
        name=deletion.network,
        status="deleting",
        sockets=0,
        processors=0,
        plugs=0,
        concurrency=0,
        running_concurrency=0,
        workers=0,
        ready=0,
        waiting=0,
        dead=0,
        revision=0,
        updated_at=deletion.at,
        reason=f"to finish: {unfinished_removals.command_for(deletion.network)}",
    )


def with_queues(
    control: Control, network: str, queue_rows: Sequence[QueueRow] | None
) -> list[NetworkRow]:
    """Return the same from queues that were read before, or None during an outage."""
    store = control.store
    by_network = group_by(queue_rows or (), lambda queue: queue.network)
    is_known = queue_rows is not None
    processors = store.flows.processors(network)
    plugs = store.flows.plugs(network)
    workers = store.fleet.workers(network=network)

    rows = []
    for record in locks.with_locks(control, store.flows.networks()):
        if network not in ("", record.name):
            continue

        network_processors = [
            processor for processor in processors if processor.network == record.name
        ]
        states = [check_desired(processor) for processor in network_processors]
        reasons = [state.sentence for state in states if not state.done]
        own_queues = by_network.get(record.name, [])

        rows.append(
            NetworkRow(
                name=record.name,
                status=_status(network_processors, is_ready=not reasons),
                sockets=sum(len(processor.spec.sockets) for processor in network_processors),
                processors=len(network_processors),
                plugs=sum(plug.network == record.name for plug in plugs),
                concurrency=sum(processor.spec.concurrency for processor in network_processors),
                running_concurrency=sum(
                    processor.running_concurrency for processor in network_processors
                ),
                workers=sum(worker.network == record.name for worker in workers),
                ready=_count_messages(own_queues, "socket", "plug") if is_known else None,
                waiting=count_backlog(own_queues) if is_known else None,
                dead=_count_messages(own_queues, "dead") if is_known else None,
                revision=record.revision,
                updated_at=record.updated_at,
                reason=reasons[0] if reasons else "",
                lock=record.lock,
            )
        )

    return rows


def _status(processors: Sequence[Processor], *, is_ready: bool) -> str:
    """Return the status of a network with these processors."""
    if any(processor.error for processor in processors):
        return "error"
    if not is_ready:
        return "starting"
    requested = {processor.requested_status for processor in processors}
    if len(requested) == 1 and requested <= {Desired.PAUSED, Desired.STOPPED}:
        return str(*requested)
    return "running" if processors else "ready"


def _count_messages(queue_rows: Sequence[QueueRow], *roles: str) -> int:
    return sum(queue.total for queue in queue_rows if queue.role in roles)
