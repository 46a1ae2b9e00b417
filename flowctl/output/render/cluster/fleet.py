"""Tables and sheets of nodes, agents, schedulers, deployments and workers."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import NOTHING, age, percent, size
from flowctl.model.cluster.extensions import HostExtension
from flowctl.model.cluster.fleet import Agent, Deployment, Node, Worker
from flowctl.model.networks.reservations import Offer
from flowctl.output.render.basics.table import (
    Field,
    Sheet,
    Table,
    attributes,
    build,
    short,
    to_document,
)
from flowctl.output.render.cluster.executors import executors
from flowctl.output.render.networks.flow_tables import properties


def _size(value: Any, _now: datetime) -> str:
    return size(value) if value else NOTHING


def _decimal(value: Any, _now: datetime) -> str:
    return f"{value:.2f}"


def _percent(value: Any, _now: datetime) -> str:
    return percent(value, 100)


def _free(thing: Node | Agent) -> int:
    """Return the available memory in percent; 0 if the host has reported none."""
    resources = thing.resources
    if not resources.memory_total:
        return 0
    return round(100 * resources.memory_available / resources.memory_total)


NODES = (
    *attributes("name hostname"),
    Field("cpus", lambda node: node.resources.cores, right=True),
    Field("load", lambda node: node.resources.load, _decimal, right=True),
    Field("memory", lambda node: node.resources.memory_total, _size, right=True),
    Field("free_memory_percent", _free, _percent, right=True, title="FREE MEM"),
    Field(
        "used_memory_percent",
        lambda node: 100 - _free(node),
        _percent,
        right=True,
        title="USED MEM",
    ),
    Field("disk_free", lambda node: node.resources.disk_free, _size, right=True),
    Field("boot_id", wide=True),
    Field("updated_at", show=age, title="UPDATED"),
)
nodes = partial(build, "nodes", NODES)

AGENTS = (
    *attributes("name status"),
    Field("desired", lambda agent: agent.requested_status),
    Field("slots", lambda agent: agent.slots, right=True),
    Field(
        "cpu_percent", lambda agent: agent.resources.cpu_percent, _percent, right=True, title="CPU"
    ),
    Field("load", lambda agent: agent.resources.load, _decimal, right=True),
    Field("free_memory_percent", _free, _percent, right=True, title="FREE MEM"),
    Field("heartbeat_at", show=age, title="HEARTBEAT"),
    Field("version"),
    *attributes("labels node", wide=True),
    *attributes("pid port", right=True, wide=True),
    Field("sentence", show=short(60), title="ACTIVITY"),
)


def offer_fields(
    agent_of: Callable[[Any], Agent], unreserved: Callable[[Any], Offer]
) -> tuple[Field, ...]:
    """Return the columns for the memory and the GPUs that agents offer for reservations."""
    return (
        Field(
            "offered_memory",
            lambda row: agent_of(row).resources.offer.memory,
            _size,
            right=True,
            wide=True,
            title="OFFERED MEM",
        ),
        Field(
            "unreserved_memory",
            lambda row: unreserved(row).memory,
            _size,
            right=True,
            wide=True,
            title="UNRESERVED",
        ),
        Field("gpus", lambda row: agent_of(row).resources.offer.gpus, right=True, wide=True),
        Field(
            "unreserved_gpus",
            lambda row: unreserved(row).gpus,
            right=True,
            wide=True,
            title="FREE GPUS",
        ),
    )


def agents(
    listed: Iterable[Agent], now: datetime, unreserved: Mapping[str, Offer] | None = None
) -> Table:
    """Return the table of agents, with `unreserved` also their memory and GPUs for reservations."""
    return build("agents", _agent_fields(unreserved), listed, now)


def _agent_fields(unreserved: Mapping[str, Offer] | None) -> tuple[Field, ...]:
    if unreserved is None:
        return AGENTS
    offers = offer_fields(lambda agent: agent, lambda agent: unreserved.get(agent.name, Offer()))
    return (*AGENTS, *offers)


SCHEDULERS = (
    Field("name", lambda scheduler: scheduler.holder),
    Field("role"),
    Field("term", right=True),
    Field("expires_at", show=age, title="LEASE ENDS"),
    Field("hostname", title="HOST"),
    Field("release", title="VERSION"),
    Field("heartbeat_at", show=age, title="HEARTBEAT"),
    Field("pid", lambda scheduler: scheduler.pid or None, right=True, wide=True),
)
schedulers = partial(build, "schedulers", SCHEDULERS, name=lambda scheduler: str(scheduler.holder))

DEPLOYMENTS = (
    *attributes("name network processor agent"),
    Field("concurrency", lambda deployment: deployment.concurrency, right=True),
    Field("status"),
    Field("desired", lambda deployment: deployment.requested_status),
    Field("pinned", wide=True),
    Field("updated_at", show=age, title="UPDATED"),
    Field("reason", show=short(60)),
)
deployments = partial(build, "deployments", DEPLOYMENTS)

WORKERS = (
    *attributes("name processor agent status"),
    *attributes("executors busy", right=True),
    Field("cpu_percent", show=_percent, right=True, title="CPU"),
    Field("memory", show=_size, right=True),
    Field("restarts", right=True),
    Field("pid", wide=True, right=True),
    Field("commit", lambda worker: worker.short_commit, wide=True, title="CODE"),
    Field("release", wide=True, title="VERSION"),
    Field("network", wide=True),
    Field("heartbeat_at", show=age, title="HEARTBEAT"),
    Field("reason", show=short(60)),
)
workers = partial(build, "workers", WORKERS)


def _result(extension: HostExtension) -> str:
    """Return the facts that an agent's extension reports, or the verdict of its health check.

    A check has no verdict before its first run, or if the extension itself fails (`fault`).
    """
    if extension.kind != "check":
        return ", ".join(f"{key}={value}" for key, value in extension.facts.items())
    if extension.reason:
        return f"unhealthy: {extension.reason}"
    return "" if extension.is_pending or extension.fault else "healthy"


EXTENSIONS = (*attributes("name kind"), Field("result", _result), Field("fault"))


def node_sheet(node: Node, own: Sequence[Agent], now: datetime) -> Sheet:
    """Return everything about one node."""
    return _sheet("node", NODES, node, now, ("Agents", agents(own, now)))


def agent_sheet(
    agent: Agent,
    agent_deployments: Sequence[Deployment],
    own: Sequence[Worker],
    now: datetime,
    unreserved: Mapping[str, Offer] | None = None,
) -> Sheet:
    """Return everything about one agent."""
    tables = [("Deployments", deployments(agent_deployments, now)), ("Workers", workers(own, now))]
    if extensions := agent.resources.extensions:
        tables.append(("Extensions", build("extensions", EXTENSIONS, extensions, now)))
    return _sheet("agent", _agent_fields(unreserved), agent, now, *tables)


def deployment_sheet(deployment: Deployment, own: Sequence[Worker], now: datetime) -> Sheet:
    """Return everything about one deployment."""
    return _sheet("deployment", DEPLOYMENTS, deployment, now, ("Workers", workers(own, now)))


def worker_sheet(worker: Worker, now: datetime) -> Sheet:
    """Return everything about one worker."""
    table = executors([worker], now)
    sheet = _sheet("worker", WORKERS, worker, now, ("Executors", table))
    notes = [("note", table.footer)] if table.footer else []
    return replace(sheet, properties=(*sheet.properties, *notes))


def _sheet(
    kind: str, fields: Sequence[Field], record: Any, now: datetime, *tables: tuple[str, Table]
) -> Sheet:
    """Return the details of an object; a reason of several lines is a separate text."""
    reason = getattr(record, "reason", "")
    texts = (("Reason", reason),) if "\n" in reason else ()
    shown = properties(fields, record, now)
    return Sheet(kind, record.name, shown, to_document(record), tables, texts)
