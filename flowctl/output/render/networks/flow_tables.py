"""Tables and sheets of networks, processors, sockets, tasks, plugs and queues.

A `Table` lists objects, with a `Field` for each column; `wide` fields appear only with `-o wide`. A
`Sheet` shows one object: its fields as properties, then tables of related objects, then long texts.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from flowctl.base.text.environments import PRODUCTION
from flowctl.base.text.formatting import NOTHING, age, clock_time, duration, first_of, plain, size
from flowctl.model.addresses import address_of, short_name_of
from flowctl.model.networks.flow import (
    Network,
    Plug,
    Processor,
    Socket,
    SocketSpec,
    Source,
    SourceKind,
    Task,
    Topology,
    join_text,
    on_failure_text,
    schedule_text,
)
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.waits import Join
from flowctl.model.networks.webhooks import PATH, Webhook

if TYPE_CHECKING:
    from flowctl.model.summaries import QueueRow
from flowctl.output.render.basics.table import (
    Document,
    Field,
    Sheet,
    Table,
    attributes,
    build,
    builtin,
    number,
    short,
    to_document,
)

_cut_text = short(48)


def _duration_text(value: Any, _now: datetime) -> str:
    return duration(value) if value else NOTHING


LOCK = Field("lock", show=lambda lock, _now: f"by {lock.locked_by}" if lock else NOTHING, wide=True)


PAUSED = Field("paused", show=lambda paused, _now: "yes" if paused else NOTHING, wide=True)
PAUSED_SOCKETS = Field(
    "paused_sockets",
    lambda processor: list(processor.paused_sockets),
    lambda names, _now: first_of([short_name_of(name) for name in names]) if names else NOTHING,
    wide=True,
    title="PAUSED",
)
_LOCK_AND_PAUSE_FIELDS = {"lock": LOCK, "paused": PAUSED, "paused_sockets": PAUSED_SOCKETS}


def table_with_locks_and_pauses(
    kind: str, fields: Sequence[Field], values: Iterable[Any], now: datetime
) -> Table:
    """Return a table that shows the columns of locks and pauses whenever a row has one."""
    rows = list(values)
    used = [
        field
        for name, field in _LOCK_AND_PAUSE_FIELDS.items()
        if field in fields and any(getattr(row, name) for row in rows)
    ]
    shown = [replace(field, wide=False) if field in used else field for field in fields]
    return build(kind, shown, rows, now)


NETWORKS = (
    Field("name"),
    Field("revision", right=True),
    Field("strategy", lambda network: network.strategy.lower()),
    Field("recipe"),
    Field("description", wide=True),
    LOCK,
    Field("updated_at", show=age, title="UPDATED"),
    Field("created_at", show=age, wide=True, title="CREATED"),
)
_BY_URGENCY = ("error", "pending", "starting", "stopping", "paused", "running", "ready", "stopped")
"""The status of a network is the first of these that one of its processors has."""


def networks(
    existing: Sequence[Network],
    processors: Iterable[Processor],
    now: datetime,
    environments: Mapping[str, str],
    deleted: Sequence[Network] = (),
) -> Table:
    """Return the table of networks, each with the most urgent status of its processors.

    `deleted` are networks of environments whose deletion is not complete.
    """
    listed = [*existing, *deleted]
    statuses = {(processor.network, processor.status.value) for processor in processors}

    def status(network: Network) -> str:
        if network in deleted:
            return "deleting"
        return next((name for name in _BY_URGENCY if (network.name, name) in statuses), "ready")

    has_environments = any(environments.values())
    environment = Field(
        "environment",
        lambda network: environments[network.name] or PRODUCTION,
        wide=not has_environments,
    )
    name, *others = NETWORKS
    return table_with_locks_and_pauses(
        "networks", (name, environment, Field("status", status), *others), listed, now
    )


def source_text(source: Source) -> str:
    """Return the source of the code in one line."""
    match source.kind:
        case SourceKind.GIT:
            ref = f"@{source.ref}" if source.ref else ""
            commit = f" (commit {source.commit[:12]})" if source.commit else ""
            return f"git {source.url}{ref} {source.module}{commit}"
        case SourceKind.PROJECT:
            snapshot = f" (snapshot {source.snapshot[:12]})" if source.snapshot else ""
            return f"project {source.project} {source.module or source.application}{snapshot}"
        case SourceKind.PATH:
            return f"path {source.path} {source.module or source.application}"
        case SourceKind.CODE:
            return "code"
        case SourceKind.COMMAND:
            return "command " + " ".join(source.command)


def _source_of_processor(processor: Processor) -> str:
    # Not the network that contains the processor, but one that is used as this processor.
    network = processor.spec.network
    return f"network {network}" if network else source_text(processor.spec.source)


PROCESSORS = (
    *attributes("name network status"),
    LOCK,
    PAUSED_SOCKETS,
    Field("desired", lambda processor: processor.requested_status),
    Field("concurrency", lambda processor: processor.spec.concurrency, right=True),
    Field(
        "deployed_concurrency",
        lambda processor: processor.deployed_concurrency,
        right=True,
        title="DEPLOYED",
    ),
    Field(
        "running_concurrency",
        lambda processor: processor.running_concurrency,
        right=True,
        title="RUNNING",
    ),
    Field("source", _source_of_processor, _cut_text),
    Field("type", lambda processor: processor.spec.type, wide=True),
    Field("gate", lambda processor: "closed" if processor.closed else "", wide=True),
    Field(
        "timeout", lambda processor: processor.spec.timeout, _duration_text, wide=True, right=True
    ),
    Field("retries", lambda processor: processor.spec.retry.max, wide=True, right=True),
    Field("track", lambda processor: processor.spec.track, wide=True),
    Field("generation", wide=True, right=True),
    Field(
        "network_version",
        show=lambda value, _: f"@{value}" if value else NOTHING,
        wide=True,
        right=True,
        title="VERSION",
    ),
    Field("updated_at", show=age, wide=True, title="UPDATED"),
    Field("error", show=_cut_text),
)
processors = partial(table_with_locks_and_pauses, "processors", PROCESSORS)

SOCKETS = (
    *attributes("name network"),
    PAUSED,
    Field("task", lambda socket: socket.spec.task),
    Field("schedule", lambda socket: schedule_text(socket.spec.schedule)),
    Field(
        "join",
        lambda socket: join_text(socket.spec, for_json=True),
        wide=True,
        text=lambda socket: join_text(socket.spec),
    ),
    Field(
        "arguments",
        lambda socket: (
            [argument.name for argument in socket.task.arguments] if socket.task else None
        ),
    ),
    Field("queue"),
)
sockets = partial(table_with_locks_and_pauses, "sockets", SOCKETS)

TASKS = (
    *attributes("name processor module"),
    Field("arguments", lambda task: [argument.name for argument in task.arguments]),
    Field("overridden", lambda task: bool(task.code)),
)

_TASKS_OF_SOCKETS = (
    Field("name", attrgetter("task.name")),
    *attributes("network processor"),
    Field("module", attrgetter("task.module")),
    Field("arguments", lambda socket: [argument.name for argument in socket.task.arguments]),
    Field("overridden", lambda socket: bool(socket.task.code)),
)

ARGUMENTS = (
    Field("name"),
    Field("position", right=True),
    Field("kind"),
    Field("has_default", title="DEFAULT"),
)


def tasks(values: Iterable[Socket], now: datetime) -> Table:
    """Return the table of loaded tasks; a task that serves several sockets is listed once."""
    distinct = {
        (socket.network, socket.processor, socket.task.name): socket
        for socket in values
        if socket.task
    }
    return build("tasks", _TASKS_OF_SOCKETS, distinct.values(), now)


PLUGS = (
    *attributes("name network"),
    Field("source", lambda plug: plug.spec.source),
    Field("target", lambda plug: plug.spec.target),
    Field("on", lambda plug: plug.spec.kind),
    Field("route", lambda plug: plug.spec.route, wide=True),
    Field("argument", lambda plug: plug.spec.argument),
    Field("gather", lambda plug: plug.spec.gather, wide=True),
    Field(
        "on_failure",
        lambda plug: plug.spec.on_failure,
        wide=True,
        text=lambda plug: on_failure_text(plug.spec) or NOTHING,
    ),
    Field("delay", lambda plug: plug.spec.delay.text, wide=True),
    Field("queue", wide=True),
)
plugs = partial(build, "plugs", PLUGS)

QUEUES = (
    Field("name"),
    Field("network", wide=True),
    Field("role"),
    Field("owner", wide=True),
    Field("waiting", show=number, right=True),
    Field("ready", show=number, right=True),
    Field("held_calls", show=number, right=True, title="HELD"),
    Field("unacked", show=number, right=True),
    Field("consumers", show=number, right=True),
    Field("delayed", show=number, right=True),
    Field("reason"),
)


def queues(values: Iterable[QueueRow], now: datetime) -> Table:
    """Return the table of queues; a footer explains unknown numbers."""
    rows = list(values)
    is_broker_silent = any(row.ready is None for row in rows)
    footer = "? means unknown: the broker does not respond; run `flowctl doctor`"
    return build("queues", QUEUES, rows, now, footer=footer if is_broker_silent else "")


def network_sheet(topology: Topology, now: datetime) -> Sheet:
    """Return everything about one network."""
    network = topology.network
    return Sheet(
        kind="network",
        name=network.name,
        properties=properties(NETWORKS, network, now),
        document={
            **builtin(network),
            "processors": [processor.name for processor in topology.processors],
            "sockets": [socket.name for socket in topology.sockets],
            "plugs": [plug.name for plug in topology.plugs],
        },
        tables=(
            ("Processors", processors(topology.processors, now)),
            ("Sockets", sockets(topology.sockets, now)),
            ("Plugs", plugs(topology.plugs, now)),
        ),
    )


def _without_pauses(fields: Sequence[Field]) -> list[Field]:
    """Return the fields for a sheet, whose findings name the pauses."""
    return [field for field in fields if field not in (PAUSED, PAUSED_SOCKETS)]


def processor_sheet(
    processor: Processor,
    own_sockets: Sequence[Socket],
    tables: Sequence[tuple[str, Table]],
    now: datetime,
    newer: int = 0,
) -> Sheet:
    """Return everything about one processor; `newer` is a later version in the library, or 0."""
    spec = processor.spec
    hint = f" (version {newer} exists: flowctl library update {processor.address})" if newer else ""
    optional_properties = {
        "requirements": ", ".join(spec.requirements),
        "env": ", ".join(spec.env),
        "labels": plain(spec.labels),
        "container": spec.container.image,
        "calls per executor": str(spec.calls_per_executor) if spec.calls_per_executor > 1 else "",
        "fork executors": "" if spec.fork_executors is None else str(spec.fork_executors).lower(),
        "replace after calls": str(spec.replace_after.calls or ""),
        "replace above": size(spec.replace_after.memory) if spec.replace_after.memory else "",
        "idle after": duration(spec.idle_after) if spec.idle_after else "",
        "canary": f"{spec.canary.share:g}% for new code" if spec.canary else "",
        "memory": size(spec.memory) if spec.memory else "",
        "reserved memory": size(spec.resources.memory) if spec.resources.memory else "",
        "reserved GPUs": str(spec.resources.gpu) if spec.resources.gpu else "",
        "copy of": address_of(spec.original.network, spec.original.name) if spec.original else "",
        "library": f"{spec.library}{hint}",
        "group": spec.group,
        "description": spec.description,
    }

    texts = [("Code", spec.source.code)] if spec.source.code else []
    if processor.error:
        texts.append(("Error", processor.error))

    return Sheet(
        kind="processor",
        name=processor.name,
        properties=properties(_without_pauses(PROCESSORS), processor, now)
        + tuple(
            (key, value) for key, value in optional_properties.items() if value and value != NOTHING
        ),
        document={**to_document(processor), "sockets": [socket.name for socket in own_sockets]},
        tables=(("Sockets", sockets(own_sockets, now)), *tables),
        texts=tuple(texts),
    )


def _socket_properties(spec: SocketSpec) -> tuple[tuple[str, str], ...]:
    timeout = ""
    if spec.timeout is not None:
        timeout = duration(spec.timeout) if spec.timeout else "none"

    settings = {
        "timeout": timeout,
        "retries": str(spec.retry.max) if spec.retry else "",
        "rate": f"{spec.rate.calls:g} in {duration(spec.rate.per)}" if spec.rate else "",
        "priority": spec.priority,
        **_partition_rules(spec),
        "batch": f"{spec.batch.size} within {duration(spec.batch.wait)}" if spec.batch else "",
        "stream": "yes" if spec.stream else "",
        "max rounds": str(spec.max_rounds or ""),
        "tags": ", ".join(f"{name} from {path}" for name, path in spec.tags.items()),
        "pure": "yes" if spec.pure else "",
        "at most once": "yes" if spec.at_most_once else "",
        "hide input": "yes" if spec.hide_input else "",
    }
    return tuple((key, text) for key, text in settings.items() if text)


def _partition_rules(spec: SocketSpec) -> dict[str, str]:
    rules: dict[str, list[object]] = {}
    if limit := spec.limit:
        rules["limit"] = [
            limit.concurrency and f"{limit.concurrency} at once",
            limit.rate and f"{limit.rate.calls:g} in {duration(limit.rate.per)}",
            limit.by and f"by {limit.by}",
            limit.name and f"shared as {limit.name}",
            limit.covers_composition and "covers the composition",
        ]

    if spec.fair:
        rules["fair"] = [f"by {spec.fair.by}"]

    if debounce := spec.debounce:
        waits = f"{duration(debounce.wait)}, at most {duration(debounce.longest)}"
        rules["debounce"] = [waits, debounce.by and f"by {debounce.by}"]

    return {key: ", ".join(str(part) for part in parts if part) for key, parts in rules.items()}


def with_webhook(sheet: Sheet, socket: Socket, webhook: Webhook, path: str) -> Sheet:
    """Return the sheet of a socket or task with a webhook; `path` is empty if it is not visible.

    Of several webhooks of a task, the document has the last.
    """
    secrets = " or ".join(webhook.secrets())
    signature = f"{webhook.signature}, with secret {secrets}" if secrets else "none"
    address = f"POST {path}" if path else "the address needs the right send"
    if sheet.kind == "task":  # several sockets may call it
        address += f" (socket {socket.name})"

    added = [("webhook", address), ("signature", signature)]
    # A webhook of an earlier release has the ID of its socket as its address, which is no secret.
    if path == PATH + socket.id and not secrets:
        remedy = f"flowctl update socket {socket.address} --new-address"
        added.append(
            ("warning", f"accounts without the right send could read this address: {remedy}")
        )

    return replace(
        sheet,
        properties=(*sheet.properties, *added),
        document=sheet.document | ({"webhook": path} if path else {}),
    )


def _fields_of(socket: Socket, inbound: Sequence[Plug]) -> list[Field]:
    """Return the fields for the sheet of a socket, without the join rule if it cannot join."""
    spec = socket.spec
    has_join = spec.join != Join() or spec.wait_all or any(plug.spec.argument for plug in inbound)
    # Without `task`, the parameters of the function are unknown.
    may_join = has_join or socket.task is None
    return [field for field in _without_pauses(SOCKETS) if may_join or field.key != "join"]


def socket_sheet(
    socket: Socket,
    own_plugs: Sequence[Plug],
    now: datetime,
    joins: Table | None = None,
    queues: Table | None = None,
) -> Sheet:
    """Return everything about one socket: arguments, plugs, joins and queues."""
    inbound = [plug for plug in own_plugs if plug.spec.target == socket.name]
    outbound = [plug for plug in own_plugs if plug.spec.source == socket.name]
    tables = [("Plugs in", plugs(inbound, now)), ("Plugs out", plugs(outbound, now))]
    if joins:
        tables.append(("Joins", joins))
    if queues:
        tables.append(("Queues", queues))

    texts = []
    if task := socket.task:
        tables.insert(0, ("Arguments", build("arguments", ARGUMENTS, task.arguments, now)))
        texts.append(_code_section(task))

    return Sheet(
        kind="socket",
        name=socket.name,
        properties=properties(_fields_of(socket, inbound), socket, now)
        + _socket_properties(socket.spec),
        document=builtin(socket)
        | ({"joins": list(joins.items)} if joins else {})
        | ({"queues": list(queues.items)} if queues else {}),
        tables=tuple((title, table) for title, table in tables if table.rows),
        texts=tuple((title, text) for title, text in texts if text),
    )


def plug_sheet(
    plug: Plug, source: Socket, target: Socket, now: datetime, queues: Table | None = None
) -> Sheet:
    """Return everything about one plug, with its queue."""
    return Sheet(
        kind="plug",
        name=plug.name,
        properties=(
            *properties(PLUGS, plug, now),
            ("source task", source.spec.task),
            ("target task", target.spec.task),
        ),
        document=builtin(plug) | ({"queues": list(queues.items)} if queues else {}),
        tables=(("Queue", queues),) if queues else (),
    )


def task_sheet(task: Task, task_sockets: Sequence[Socket], now: datetime) -> Sheet:
    """Return everything about one task; its code is the override where there is one."""
    return Sheet(
        kind="task",
        name=task.name,
        properties=properties(TASKS, task, now),
        document=builtin(task),
        tables=(
            ("Arguments", build("arguments", ARGUMENTS, task.arguments, now)),
            ("Sockets", sockets(task_sockets, now)),
        ),
        texts=(_code_section(task),) if task.code or task.source else (),
    )


def _code_section(task: Task) -> tuple[str, str]:
    return ("Code, overridden", task.code) if task.code else ("Code", task.source)


def properties(
    fields: Sequence[Field], subject: object, now: datetime
) -> tuple[tuple[str, str], ...]:
    """Return the fields of one object as pairs; those that hold nothing are left out."""
    shown = ((_property_label(field), _property_text(field, subject, now)) for field in fields)
    return tuple((key, text) for key, text in shown if text not in ("", NOTHING))


def _property_label(field: Field) -> str:
    if field.key == "sentence":  # that key names only the form of its value
        return field.column.title.lower()
    return field.key.removesuffix("_at").replace("_", " ")


def row_sheet(
    kind: str,
    name: str,
    fields: Sequence[Field],
    subject: object,
    now: datetime,
    *tables: tuple[str, Table],
) -> Sheet:
    """Return the columns of an object as its details, with tables of related objects."""
    (document,) = build(kind, fields, [subject], now, name=lambda _: name).items
    return Sheet(kind, name, properties(fields, subject, now), document, tables)


def _property_text(field: Field, subject: object, now: datetime) -> str:
    if field.text:
        return field.text(subject)
    value = field.value(subject)
    if isinstance(value, datetime):
        return f"{clock_time(value)} ({age(value, now)})"
    if isinstance(value, Lock):
        return value.sentence.removeprefix("locked ")
    if field.show is _cut_text:  # the other lines are in a separate section
        return plain(value).partition("\n")[0]
    return field.show(value, now)


def document_of(topology: Topology, shown: Sequence[Socket]) -> Document:
    """Return a whole network as one JSON document, with its sockets as the user may see them."""
    return {
        **builtin(topology.network),
        "processors": to_document(topology.processors),
        "sockets": builtin(shown),
        "plugs": builtin(topology.plugs),
    }
