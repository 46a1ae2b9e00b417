"""Small flows for tests: processors, sockets, plugs, messages and what the worker makes of them."""

from datetime import UTC, datetime
from typing import Any

from agentd.worker.applications.registry import new_call
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.routing import CallEnd, CallRoute
from flowctl.broker.base import Delivery
from flowctl.model.addresses import socket_queue
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import JSON, Value
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.collectors import Collectors, find_collectors
from flowctl.model.networks.flow import (
    Plug,
    PlugSpec,
    Processor,
    ProcessorSpec,
    Socket,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.networks.naming import plug_name, plug_queue
from flowctl.model.states import Desired, ProcessorStatus

NOW = datetime(2026, 11, 23, 12, 0, tzinfo=UTC)
NET = "shop"
RECORD = {"receipt": "r", "created_at": NOW, "updated_at": NOW}


def processor(name: str = "parse", **spec: Any) -> Processor:
    """Return a processor that runs inline code."""
    spec.setdefault(
        "source", Source(kind=SourceKind.CODE, module=name, code="def rows(x): return x")
    )
    return Processor(
        id=f"id-{name}", name=name, network=NET, spec=ProcessorSpec(name=name, **spec),
        generation=1, restarts=0, requested_status=Desired.RUNNING,
        status=ProcessorStatus.RUNNING, **RECORD,
    )  # fmt: skip


def socket(name: str = "parse.rows", **spec: Any) -> Socket:
    """Return a socket; `name` is `processor.socket`."""
    owner, _, short = name.partition(".")
    spec.setdefault("task", short)
    return Socket(
        id=f"id-{name}", name=name, network=NET, processor=owner,
        spec=SocketSpec(name=short, **spec), queue=socket_queue(NET, owner, short),
        timed_at=RECORD["updated_at"], **RECORD,
    )  # fmt: skip


def plug(source: str, target: str, **spec: Any) -> Plug:
    """Return a plug between two sockets."""
    declared = PlugSpec(source=source, target=target, **spec)
    return Plug(
        id=f"id-{source}-{target}", name=plug_name(declared), network=NET, spec=declared,
        queue=plug_queue(NET, declared), **RECORD,
    )  # fmt: skip


def message(call_id: str = "c1", body: bytes = b"1", **fields: Any) -> Message:
    """Return a message of run `r1`."""
    return Message(id=CallId(call_id), run_id=RunId("r1"), body=body, **fields)


def collectors(*plugs: Plug) -> Collectors:
    """Return the gathers and joins among some plugs."""
    names = {name for own in plugs for name in (own.spec.target, own.spec.gather) if name}
    return find_collectors(plugs, {name: (f"id-{name}", socket(name).spec) for name in names})


def route(
    *outbound: Plug, inbound: Plug | None = None, beyond: tuple[Plug, ...] = (), **spec: Any
) -> CallRoute:
    """Return the route of `parse.rows` (or of the inbound plug's target); `beyond` are other plugs."""
    name = inbound.spec.target if inbound else "parse.rows"
    own = {key: spec.pop(key, None) for key in ("join", "limit")}
    entry = socket(name, **{key: value for key, value in own.items() if value})
    return CallRoute(
        network=NET, worker="h1.shop.parse.worker.1", agent="h1",
        processor=processor(name.partition(".")[0], **spec), socket=entry,
        queue=inbound.queue if inbound else entry.queue, outbound=outbound, inbound=inbound,
        collectors=collectors(*outbound, *([inbound] if inbound else ()), *beyond),
    )  # fmt: skip


def outcome(result: bytes = b"1", content_type: str = JSON, **fields: Any) -> CallEnd:
    """Return an outcome of half a second."""
    return CallEnd(
        started_at=NOW, finished_at=NOW, duration=0.5, result=Value(result, content_type), **fields
    )


def delivery(number: int = 1, queue: str = "shop.parse.rows", **fields: Any) -> Delivery:
    """Return a delivery; `fields` go to its message but for `redelivered` and `deliveries`."""
    redelivered = fields.pop("redelivered", False)
    deliveries = fields.pop("deliveries", 0)
    fields.setdefault("call_id", f"c{number}")
    return Delivery(
        tag=(1, number), queue=queue, message=message(**fields), redelivered=redelivered,
        deliveries=deliveries,
    )  # fmt: skip


def item(through: CallRoute, state: CallState = CallState.READY, **fields: Any) -> ActiveCall:
    """Return the call that a delivery on the queue of `through` becomes; by default an admitted one."""
    call = new_call(delivery(queue=through.queue, **fields), through, NOW)
    call.state = state
    return call
