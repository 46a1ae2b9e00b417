"""Routers, gates, approvals, events, webhooks, data and schemas in recipes: reading and checks."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from flowctl.model.addresses import processor_of, socket_name
from flowctl.model.calls.awaited_events import WAIT_PREFIX
from flowctl.model.declarations import declared_fields
from flowctl.model.networks.flow import (
    PlugKind,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
    Track,
)
from flowctl.model.networks.nodes import (
    CANVASES,
    HOLDING,
    REJECTING,
    SOURCELESS,
    UNMATCHED,
    Inline,
    InlineKind,
    ProcessorType,
)
from flowctl.model.networks.waiting_cycles import waiting_cycle
from flowctl.model.networks.webhooks import Scheme, Webhook
from flowctl.recipe.load.canvases import check_canvases
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.json_schema import schema_problem
lazy from flowctl.model.calls import field_paths

Values = Mapping[str, Any]
Placed = Sequence[tuple[str, PlugSpec]]
"""Plugs with their paths in the recipe."""
_WITHOUT_TASKS = CANVASES | HOLDING | {ProcessorType.SCHEMA}
_LONGEST_BATCH_WAIT = 300.0
"""Seconds; RabbitMQ takes back deliveries that are not acknowledged within 30 minutes."""
_OF_APPROVALS = frozenset(
    {
        "task",
        "link",
        "with_approver",
        "timeout",
        "retry",
        "rate",
        "queue",
        "priority",
        "webhook",
        "tags",
    }
)
_OF_WAITS = frozenset({"task", "queue", "priority"})
_OF_EVENTS = _OF_WAITS | {"named_by", "timeout", "webhook", "tags"}
INLINE = tuple(kind.value for kind in InlineKind)
"""The keys of a socket that contain an object or its URL."""
_HEADER = r"[A-Za-z0-9][A-Za-z0-9_-]*"
_CREDENTIALS = r"auth|cookie|token|secret|signature|hmac|password|credential|jwt|(api|access).?key"


def no_source(processor: str) -> Source:
    """Return the source of a processor without code: an empty module."""
    return Source(kind=SourceKind.CODE, module=processor.replace("-", "_"))


def is_without_code(spec: ProcessorSpec) -> bool:
    """Return whether a processor has no code."""
    return (spec.type in SOURCELESS or bool(spec.network)) and spec.source == no_source(spec.name)


def needs_task(processor: ProcessorSpec, socket: SocketSpec) -> bool:
    """Return whether a socket refers to a name of the module."""
    if processor.source.kind is SourceKind.COMMAND or processor.type in _WITHOUT_TASKS:
        return False
    if processor.type is ProcessorType.GATE and is_without_code(processor):
        return False
    return not socket.routes and socket.inline is None


def inline(values: Values) -> Inline | None:
    """Return the object in a socket."""
    inline_key = next((key for key in INLINE if key in values), None)
    return Inline(kind=InlineKind(inline_key), text=values[inline_key]) if inline_key else None


def schemas(values: Values) -> dict[str, str]:
    """Return the schemas of a socket, by argument."""
    of_input = {"": values["schema"]} if "schema" in values else {}
    arguments = values.get("arguments", {}).items()
    return of_input | {name: value["schema"] for name, value in arguments if "schema" in value}


def check_nodes(processors: Sequence[ProcessorSpec], placed: Placed, notes: Notes) -> None:
    """Report settings that the type of a processor does not allow."""
    processor_by_name = {processor.name: processor for processor in processors}
    check_canvases(processors, placed, notes)

    for processor in processors:
        for socket in processor.sockets:
            path = f"processors.{processor.name}.sockets.{socket.name}"
            _check_socket(path, processor, socket, notes)
            _check_webhook(path, processor, socket, notes)

    for path, plug in placed:
        check_ends(path, plug, processor_by_name, notes)

    streams = {
        socket_name(p.name, socket.name)
        for p in processors
        for socket in p.sockets
        if socket.stream
    }
    for path, plug in placed:
        is_limited = plug.source in streams and plug.queue.max_length
        if is_limited and waiting_cycle([plug for _, plug in placed], plug):
            message = f"the stream {plug.source} would block the processor that empties this queue"
            remedy = f"remove max_length, or move {plug.source} to a separate processor"
            notes.add(f"{path}.queue.max_length", message, remedy)


def check_ends(
    path: str, plug: PlugSpec, processors: Mapping[str, ProcessorSpec], notes: Notes
) -> None:
    """Report what the types of the processors at the ends of a plug do not allow."""
    source = processors.get(processor_of(plug.source))
    target = processors.get(processor_of(plug.target))
    if source is not None and not source.network:
        _check_outbound(path, plug, source, notes)
    if target is not None:
        _check_inbound(path, plug, target, notes)


def _check_socket(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    for key, is_there, type_ in (
        ("routes", bool(socket.routes), ProcessorType.ROUTER),
        ("link", bool(socket.link), ProcessorType.APPROVAL),
        ("with_approver", socket.with_approver, ProcessorType.APPROVAL),
        ("named_by", bool(socket.named_by), ProcessorType.EVENT),
        (
            socket.inline.kind.value if socket.inline else "",
            bool(socket.inline),
            ProcessorType.DATA,
        ),
    ):
        if is_there and owner.type is not type_:
            message = (
                f'"{key}" requires the type {type_}, but {owner.name} has the type {owner.type}'
            )
            notes.add(f"{path}.{key}", message, f"write `type: {type_}`")

    for name, text in socket.schemas.items():
        if why := schema_problem(text):
            notes.add(f"{path}.arguments.{name}.schema" if name else f"{path}.schema", why)

    if UNMATCHED in socket.routes:
        message = f'the route "{UNMATCHED}" is reserved for values that match no other route'
        notes.add(f"{path}.routes.{UNMATCHED}", message, "remove it")

    if socket.batch:
        _check_batch(f"{path}.batch", owner, socket, notes)
    _check_stream(f"{path}.stream", owner, socket, notes)
    _check_pure(f"{path}.pure", owner, socket, notes)
    _check_at_most_once(f"{path}.at_most_once", owner, socket, notes)
    _check_hide_input(f"{path}.hide_input", owner, socket, notes)
    _check_max_rounds(f"{path}.max_rounds", owner, socket, notes)
    _check_celery_queue(f"{path}.celery_queue", owner, socket, notes)
    if rule := _RULES.get(owner.type):
        rule(path, owner, socket, notes)


def _check_max_rounds(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if socket.max_rounds is None or owner.type in HOLDING:  # it lists its own keys
        return
    if not owner.may_return_compositions:
        notes.add(path, "only a task of an App can return a call of itself", "remove it")


def _check_celery_queue(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if socket.celery_queue and not owner.source.celery:
        notes.add(path, f"{owner.name} runs no Celery application", "remove it")


def _check_pure(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if socket.pure and (owner.network or owner.type in CANVASES):
        notes.add(path, f"{owner.name} has no functions", "mark the sockets that it calls")


def _check_at_most_once(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not socket.at_most_once or owner.type in HOLDING:  # it lists its own keys
        return
    if owner.network or owner.type is not ProcessorType.TASK:
        notes.add(path, f"{owner.name} has no tasks", "mark the tasks that it leads to")
    elif socket.batch:
        notes.add(path, "a failed batch starts again in halves", "remove `batch`")
    elif socket.pure:
        notes.add(path, "`flowctl plan --against` runs pure functions again", "remove `pure`")


def _check_hide_input(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not socket.hide_input or owner.type in HOLDING:  # it lists its own keys
        return
    if owner.network or owner.type is not ProcessorType.TASK:
        notes.add(path, f"{owner.name} has no tasks", "send such inputs directly to a task")
    elif owner.source.django:
        notes.add(path, "the result of a Django task contains its arguments", "remove it")


def _check_batch(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if owner.type is not ProcessorType.TASK:
        notes.add(path, f"a processor of the type {owner.type} takes no batches", "remove it")
    elif owner.source.kind is SourceKind.COMMAND:
        notes.add(path, "a program takes no batches", "write the function in Python")
    elif owner.source.application:
        notes.add(path, "a task of Celery or Django takes no batches", "remove it")
    elif other := next((s for s in owner.sockets if s.task == socket.task and not s.batch), None):
        message = f"the socket {other.name} calls {socket.task} with single values"
        notes.add(path, message, "add `batch` there, or use another function")
    if socket.batch and socket.batch.wait > _LONGEST_BATCH_WAIT:
        notes.add(f"{path}.wait", "a value can wait for at most 5m", "use a shorter time")


def _check_stream(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not socket.stream:
        return
    if owner.type is not ProcessorType.TASK:
        notes.add(path, f"a processor of the type {owner.type} cannot stream", "remove it")
    elif owner.source.kind is SourceKind.COMMAND:
        notes.add(path, "a program has one answer per call", "write a generator in Python")
    elif owner.source.application:
        notes.add(path, "a task of Celery or Django has one result", "remove it")
    elif socket.batch:
        message = "a batch has one result for each value, so it cannot stream"
        notes.add(path, message, "put `batch` on the socket that receives the stream")


def _check_data(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if socket.inline is None and is_without_code(owner):
        message = f"{owner.name} has neither an object nor a source"
        notes.add(
            path, message, f"write one of {', '.join(INLINE)}, or the source of the processor"
        )
    if socket.wait_all:
        notes.add(f"{path}.wait", "a data processor has no input", "remove it")


def _check_schema(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not socket.schemas and not notes.has(path):
        notes.add(path, '"schema" is missing', "add the JSON Schema of valid input")


def _check_approval(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not is_without_code(owner):
        notes.add(f"processors.{owner.name}.source", "an approval runs no code", "remove it")
    _check_keys(path, socket, _OF_APPROVALS, "an approval", notes)


def _check_event(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if not is_without_code(owner):
        remedy = "remove it, or give the tasks another processor"
        notes.add(f"processors.{owner.name}.source", "an event runs no code", remedy)
    is_wait = socket.name.startswith(WAIT_PREFIX)
    other = socket.name.removeprefix(WAIT_PREFIX) if is_wait else WAIT_PREFIX + socket.name
    if all(sibling.name != other for sibling in owner.sockets):
        notes.add(path, f"{socket.name} needs the socket {other} beside it", "add it")
    if not (is_wait or socket.named_by):
        notes.add(path, '"named_by" is missing', "add the field with the name of an event")
    if is_wait:
        _check_keys(path, socket, _OF_WAITS, "a wait for an event", notes)
    else:
        _check_keys(path, socket, _OF_EVENTS, "an event", notes)


def _check_keys(
    path: str, socket: SocketSpec, allowed: frozenset[str], noun: str, notes: Notes
) -> None:
    plain = SocketSpec(name=socket.name)
    for field in declared_fields(SocketSpec):
        if field.key.name in allowed:
            continue
        if getattr(socket, field.name) != getattr(plain, field.name):
            message = f'"{field.key.name}" does not apply to {noun}'
            notes.add(
                f"{path}.{field.key.name}", message, "put it on the socket before or after it"
            )


def _check_router(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    if owner.source.kind is SourceKind.COMMAND:
        notes.add(path, "a program cannot select routes", "write the router in Python")


_RULES: dict[ProcessorType, Callable[[str, ProcessorSpec, SocketSpec, Notes], None]] = {
    ProcessorType.APPROVAL: _check_approval,
    ProcessorType.EVENT: _check_event,
    ProcessorType.DATA: _check_data,
    ProcessorType.SCHEMA: _check_schema,
    ProcessorType.ROUTER: _check_router,
}


def _check_outbound(path: str, plug: PlugSpec, source: ProcessorSpec, notes: Notes) -> None:
    if plug.kind is PlugKind.REJECT and source.type not in REJECTING:
        message = (
            f"only gates and approvals reject values, but {source.name} has the type {source.type}"
        )
        notes.add(f"{path}.on", message, "use `on: error` for failures")
    if plug.kind is PlugKind.REQUEST and source.type is not ProcessorType.APPROVAL:
        message = f"only approvals send requests, but {source.name} has the type {source.type}"
        notes.add(f"{path}.on", message, "remove it")
    if plug.kind is PlugKind.REQUEST and plug.gather:
        notes.add(f"{path}.gather", "requests cannot be gathered", "remove it")
    if plug.route and plug.kind is not PlugKind.RESULT:
        notes.add(
            f"{path}.route",
            f"a plug with `on: {plug.kind}` cannot have a route",
            "remove one of them",
        )

    if source.type is not ProcessorType.ROUTER or plug.kind is not PlugKind.RESULT:
        return

    socket = next(
        (s for s in source.sockets if socket_name(source.name, s.name) == plug.source), None
    )
    if not plug.route:
        notes.add(
            path, "the route of the router is missing", f'such as "{plug.source}:ROUTE -> ..."'
        )
    elif socket and socket.routes and plug.route not in {*socket.routes, UNMATCHED}:
        hint = notes.hint(plug.route, [*socket.routes, UNMATCHED])
        notes.add(f"{path}.route", f'{plug.source} has no route "{plug.route}"', hint)


def _check_inbound(path: str, plug: PlugSpec, target: ProcessorSpec, notes: Notes) -> None:
    socket = next(
        (s for s in target.sockets if socket_name(target.name, s.name) == plug.target), None
    )
    if target.type is ProcessorType.DATA:
        notes.add(f"{path}.to", f"{target.name} is a data processor, which has no input")
    if target.type in HOLDING and (plug.argument or plug.gather):
        key = "argument" if plug.argument else "gather"
        message = f"{target.name} is an {target.type}, which holds single values"
        notes.add(f"{path}.{key}", message, "combine them in a function before it")
    if socket and socket.wait_all and (plug.argument or plug.gather):
        key = "argument" if plug.argument else "gather"
        message = f"{plug.target} waits for all its plugs and gets their values by position"
        notes.add(f"{path}.{key}", message, f"remove `{key}`, or `wait: all` there")


def _check_webhook(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    """Report keys of a webhook that would have no effect, or would store credentials."""
    if (webhook := socket.webhook) is None or notes.has(path := f"{path}.webhook"):
        return
    for key, message, remedy in (*_unused_webhook_keys(webhook), *_invalid_webhook_names(webhook)):
        notes.add(f"{path}.{key}", message, remedy)
    if socket.wait_all:
        remedy = "put the webhook on another socket, and plug that into this one"
        notes.add(path, "a socket that waits for all plugs takes no deliveries", remedy)
    if owner.track is not Track.ALL and (webhook.secrets() or webhook.delivery_id):
        message = (
            f"repeats are recognized by their records, but {owner.name} has track: {owner.track}"
        )
        notes.add(path, message, "write `track: all`")


def _unused_webhook_keys(webhook: Webhook) -> Iterator[tuple[str, str, str]]:
    has_tolerance = webhook.tolerance != Webhook().tolerance
    if webhook.signature is Scheme.NONE:
        signature_keys = ["secret", "previous_secret"]
        if has_tolerance:
            signature_keys.append("tolerance")
        for key in signature_keys:
            if getattr(webhook, key):
                remedy = "add signature: github, stripe, slack or standard"
                yield key, f'"{key}" requires a signature', remedy
    if webhook.signature is Scheme.GITHUB and has_tolerance:
        yield "tolerance", "the signatures of GitHub contain no time", "remove it"


def _invalid_webhook_names(webhook: Webhook) -> Iterator[tuple[str, str, str]]:
    source = webhook.delivery_id
    if source.startswith("."):
        try:
            field_paths.parse(source)
        except ValueError as error:
            yield "delivery_id", str(error), ""
    elif source and not re.fullmatch(_HEADER, source):
        remedy = "a path into the body begins with a dot: .event.id"
        yield "delivery_id", f"invalid name of a header {source!r}", remedy

    for name in webhook.headers:
        if not re.fullmatch(_HEADER, name):
            yield (
                "headers",
                f"invalid name of a header {name!r}",
                "write one such as X-GitHub-Event",
            )
        elif re.search(_CREDENTIALS, name, re.IGNORECASE):
            yield "headers", f"{name} is a credential, and inputs are recorded", "remove it"
