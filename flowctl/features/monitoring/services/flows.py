"""The health of each network in one row."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.errors import BrokerUnavailable
from flowctl.model.networks.flow import Processor
from flowctl.model.states import Desired
from flowctl.model.summaries import NetworkRow
from flowctl.services.cluster import locks
from flowctl.services.cluster.health import check_desired
from flowctl.services.control import Control
from flowctl.services.queues import queues


def list_flows(control: Control, network: str = "") -> list[NetworkRow]:
    """Return a row for each network; numbers of the broker are None while it is unavailable."""
    store = control.store
    depths = _depths(control, network)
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
        ready, dead = depths.get(record.name, (0, 0)) if depths is not None else (None, None)
        rows.append(
            NetworkRow(
                name=record.name,
                status=_status(network_processors, is_ready=not reasons),
                processors=len(network_processors),
                plugs=sum(plug.network == record.name for plug in plugs),
                concurrency=sum(processor.spec.concurrency for processor in network_processors),
                running_concurrency=sum(
                    processor.running_concurrency for processor in network_processors
                ),
                workers=sum(worker.network == record.name for worker in workers),
                ready=ready,
                dead=dead,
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


def _depths(control: Control, network: str) -> dict[str, tuple[int, int]] | None:
    """Return the number of waiting messages and dead letters by network.

    The result is None if the broker is unavailable.
    """
    rows = queues.rows_of(control, network)
    try:
        held = queues.count_waiting(control, [row.name for row in rows])
    except BrokerUnavailable:
        return None
    by_network: dict[str, tuple[int, int]] = {}
    for row in rows:
        ready, dead = by_network.get(row.network, (0, 0))
        more = held.get(row.name, 0)
        is_dead = row.role == "dead"
        by_network[row.network] = (ready, dead + more) if is_dead else (ready + more, dead)
    return by_network
