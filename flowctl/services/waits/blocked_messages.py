"""Why messages are not consumed: the reason of each queue, for listings and checks."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.model.addresses import QueueName, is_dead, processor_of
from flowctl.model.cluster.findings import Finding
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.naming import with_queue
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
from flowctl.services.queues.left_queues import LEFT
lazy from flowctl.planning import findings, socket_state
lazy from flowctl.services.cluster import health
lazy from flowctl.services.queues import backlog, queues

_ORPHAN = "its socket or plug was removed"


def explain_queues(
    control: Control,
    rows: Sequence[QueueRow],
    network: str = "",
    processors: Sequence[Processor] = (),
) -> list[QueueRow]:
    """Return queues with the reason why their messages are not consumed.

    The processors are read from the database unless `processors` has them.
    """
    if not any(row.ready for row in rows):
        return list(rows)

    flows = control.store.flows
    ends: list[Socket | Plug] = [
        *flows.sockets(network),
        *with_queue(flows.plugs(network)),
    ]
    known = {
        (processor.network, processor.name): processor
        for processor in processors or health.with_live_status(control, network)
    }
    readers: dict[str, Processor | None] = {
        end.queue: known.get((end.network, _reader(end))) for end in ends
    }
    by_queue: dict[QueueName, Socket | Plug] = {end.queue: end for end in ends}

    is_unread = any(row.ready and not row.consumers and readers.get(row.name) for row in rows)
    busy = _busy_executors(control, network) if is_unread else Counter()
    return [_explain(row, readers.get(row.name), by_queue.get(row.name), busy) for row in rows]


def _busy_executors(control: Control, network: str) -> Counter[tuple[str, str]]:
    """Return the number of running calls by (network, processor)."""
    busy: Counter[tuple[str, str]] = Counter()
    for worker in control.store.fleet.workers(network):
        busy[worker.network, worker.processor] += worker.busy
    return busy


def _why_unread(reader: Processor, busy: int) -> str:
    """Return why a queue has no consumer; it needs none while it waits for its turn."""
    if not busy:
        return findings.NO_CONSUMER
    return findings.ALL_BUSY if 0 < reader.running_concurrency <= busy else ""


def reason(control: Control, queue: QueueName) -> str:
    """Return why the messages of a queue are not consumed; empty if they are."""
    depth = backlog.due_depths(control, [queue]).get(queue)
    if depth is None:
        return ""
    rows = [row for row in queues.rows_of(control) if row.name == queue]
    row = rows[0] if rows else QueueRow(queue, "", LEFT, queue)
    measured = replace(row, ready=depth.ready, consumers=depth.consumers)
    return explain_queues(control, [measured])[0].reason


def finding(row: QueueRow) -> Finding | None:
    """Return the finding about a queue whose messages are not consumed; `row` needs its reason."""
    if not row.total:
        return None
    if has_dead_letters(row):
        return findings.dead_letters(row.name, row.reader if row.role == "dead" else "", row.total)
    if row.role == LEFT:
        # A call that began before a renaming or removal still runs, and needs no consumer.
        waiting = row.total - (row.unacked or 0)
        return findings.orphaned_messages(row.name, waiting) if waiting else None
    if not row.reason:
        return None
    return findings.waiting_messages(row.name, row.reader, row.waiting or 0, row.reason)


def has_dead_letters(row: QueueRow) -> bool:
    """Return whether a queue is for the dead letters of a socket, which may have been removed."""
    return row.role == "dead" or (row.role == LEFT and is_dead(row.name))


def _reader(end: Socket | Plug) -> str:
    return end.processor if isinstance(end, Socket) else processor_of(end.spec.target)


def _explain(
    row: QueueRow,
    reader: Processor | None,
    end: Socket | Plug | None,
    busy: Counter[tuple[str, str]],
) -> QueueRow:
    if not row.ready or row.role in ("dead", "trash"):
        return replace(row, reason="")
    if reader is None or end is None:
        return replace(row, reason=_ORPHAN)

    limit = end.spec.queue.max_length
    full = (
        f"the queue is full ({limit:,} messages): senders wait"
        if limit and row.ready >= limit
        else ""
    )

    socket = end.name if isinstance(end, Socket) else end.spec.target
    obstacle = socket_state.main_obstacle(reader, socket)
    why = "" if row.consumers else _why_unread(reader, busy[reader.network, reader.name])
    if obstacle:
        why = obstacle.finding.text

    is_paused = obstacle is not None and obstacle.reason in socket_state.PAUSES
    return replace(row, reason="; ".join(filter(None, (why, full))), is_paused=is_paused)
