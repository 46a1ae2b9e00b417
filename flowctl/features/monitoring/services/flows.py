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
        own = [processor for processor in processors if processor.network == record.name]
        wrong = [found.sentence for item in own if not (found := check_desired(item)).done]
        ready, dead = depths.get(record.name, (0, 0)) if depths is not None else (None, None)
        rows.append(
            NetworkRow(
                name=record.name,
                status=_status(own, is_ready=not wrong),
                processors=len(own),
                plugs=sum(plug.network == record.name for plug in plugs),
                concurrency=sum(item.spec.concurrency for item in own),
                running_concurrency=sum(item.running_concurrency for item in own),
                workers=sum(worker.network == record.name for worker in workers),
                ready=ready,
                dead=dead,
                revision=record.revision,
                updated_at=record.updated_at,
                reason=wrong[0] if wrong else "",
                lock=record.lock,
            )
        )  # fmt: skip
    return rows


def _status(processors: Sequence[Processor], *, is_ready: bool) -> str:
    """Return the status of a network with these processors."""
    if any(item.error for item in processors):
        return "error"
    if not is_ready:
        return "starting"
    requested = {item.requested_status for item in processors}
    if len(requested) == 1 and requested <= {Desired.PAUSED, Desired.STOPPED}:
        return str(*requested)
    return "running" if processors else "ready"


def _depths(control: Control, network: str) -> dict[str, tuple[int, int]] | None:
    """Return the number of waiting messages and dead letters by network; None if the broker is unavailable."""
    rows = queues.rows_of(control, network)
    try:
        held = queues.count_waiting(control, [row.name for row in rows])
    except BrokerUnavailable:
        return None
    found: dict[str, tuple[int, int]] = {}
    for row in rows:
        ready, dead = found.get(row.network, (0, 0))
        more = held.get(row.name, 0)
        is_dead = row.role == "dead"
        found[row.network] = (ready + more * (not is_dead), dead + more * is_dead)
    return found
