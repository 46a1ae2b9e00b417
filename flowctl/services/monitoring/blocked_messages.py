"""Why messages are not consumed: the reasons for listings, `why`, `status` and the cockpit."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.naming import with_queue
from flowctl.model.states import Desired
from flowctl.model.summaries import QueueRow
from flowctl.recipe.syntax.units import rate_text
from flowctl.services.cluster import health
from flowctl.services.cluster.obstacles import Reason
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.queues.orphaned_queues import LEFT

UNREAD = "no consumer"
_ORPHAN = "its socket or plug was removed"


def of_processor(found: Processor) -> list[Reason]:
    """Return what prevents a processor from accepting calls, most important first; empty if it accepts them."""
    if requests := list(asked(found)):
        return requests
    state = health.check_desired(found)
    return [] if state.done else [Reason(what=state.sentence, remedy=f"flowctl why {found.name}")]


def asked(found: Processor) -> Iterator[Reason]:
    """Yield user requests that prevent a processor from accepting calls."""
    name, spec = found.name, found.spec
    if not spec.enabled:
        what = f"{name} is disabled (`enabled: false`)"
        yield Reason(what=what, remedy="change the recipe and apply it")
    elif found.requested_status is not Desired.RUNNING:
        what = f"{name} is {found.requested_status} on request"
        yield Reason(what=what, remedy=f"flowctl start {name}")
    if found.closed:
        what = f"gate {name} is closed"
        yield Reason(what=what, remedy=f"flowctl gate open {name}")
    if not spec.cpus and not spec.scale:
        what = f"{name} is scaled to concurrency 0"
        yield Reason(what=what, remedy=f"flowctl scale {name}=1")


def rate_of(found: Processor) -> list[Reason]:
    """Return the rate limit of a processor, if any, which delays calls."""
    rate = found.spec.rate
    if rate is None:
        return []
    allowed = rate_text(rate.calls, rate.per) or f"{rate.calls:g} calls in {rate.per:g} s"
    what = f"the rate limit of {found.name} allows {allowed}"
    return [Reason(what=what, remedy="raise `rate` in its recipe and apply it")]


def queues_of(control: Control, found: Processor) -> list[Socket | Plug]:
    """Return the sockets and plugs whose queues a processor consumes."""
    flows = control.store.flows
    plugs = [plug for plug in flows.plugs(found.network) if _reader(plug) == found.name]
    return [*flows.sockets(found.network, found.name), *plugs]


def explained(control: Control, rows: Sequence[QueueRow], network: str = "") -> list[QueueRow]:
    """Return queues with the reason why their messages are not consumed, if any."""
    if not any(row.ready for row in rows):
        return list(rows)
    flows = control.store.flows
    ends: list[Socket | Plug] = [
        *flows.sockets(network),
        *with_queue(flows.plugs(network)),
    ]
    known = {
        (processor.network, processor.name): processor
        for processor in health.as_they_are(control, network)
    }
    readers = {end.queue: known.get((end.network, _reader(end))) for end in ends}
    limits = {end.queue: end.spec.queue.max_length for end in ends}
    return [
        replace(row, reason=_reason(row, readers.get(row.name), limits.get(row.name, 0)))
        for row in rows
    ]


def reason(control: Control, queue: str) -> str:
    """Return why the messages of a queue are not consumed; empty if they are."""
    depth = control.broker.depth([queue]).get(queue)
    if depth is None:
        return ""
    rows = [row for row in queues.rows_of(control) if row.name == queue]
    row = rows[0] if rows else QueueRow(queue, "", LEFT, queue)
    return explained(control, [replace(row, ready=depth.ready, consumers=depth.consumers)])[
        0
    ].reason


def _reader(end: Socket | Plug) -> str:
    return end.processor if isinstance(end, Socket) else end.spec.target.partition(".")[0]


def _reason(row: QueueRow, reader: Processor | None, limit: int) -> str:
    if not row.ready or row.role in ("dead", "trash"):
        return ""
    if reader is None:
        return _ORPHAN
    full = (
        f"the queue is full ({limit:,} messages): senders wait"
        if limit and row.ready >= limit
        else ""
    )
    causes = of_processor(reader) or rate_of(reader)
    why = causes[0].what if causes else "" if row.consumers else UNREAD
    return "; ".join(filter(None, (why, full)))
