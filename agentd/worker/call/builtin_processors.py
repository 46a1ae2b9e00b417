"""Processors that need no user code: routers, gates, approvals, events, data and schemas.

What needs no executor is answered here: an input that violates its schema fails without reaching a
function, a valid one passes a `schema`, a gate without a function passes everything, and an object
given in the recipe is its own result.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.approvals import held_approval
from agentd.worker.call.awaited_events import held_or_refused
from agentd.worker.call.routing import CallEnd
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.flow import Argument, Plug, ProcessorSpec, Socket
from flowctl.model.networks.naming import leaves_network, named_target
from flowctl.model.networks.nodes import (
    CANVASES,
    UNMATCHED,
    Inline,
    InlineKind,
    ProcessorType,
)
from flowctl.portable.formats import tables
from flowctl.recipe.load import input_checks
from flowctl.recipe.syntax.json_schema import Violation

PASS = "pass"
"""The only test of a gate."""


class BuiltinProcessors:
    """Answers calls that need no executor; used only in the worker's thread."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tables: dict[str, bytes] = {}

    def answer(self, call: ActiveCall, arguments: Sequence[Argument]) -> CallEnd | HeldCall | None:
        """Return the outcome of a call that needs no executor, how it is held, or None."""
        spec = call.route.socket.spec
        type_ = call.route.processor.spec.type
        if type_ is ProcessorType.EVENT:
            held = held_or_refused(call)
            return self._outcome(failure=held) if isinstance(held, Failure) else held
        if spec.schemas and (violations := _violations(call, arguments)):
            return self._outcome(failure=input_checks.schema_failure(violations))
        return held_approval(call) if type_ is ProcessorType.APPROVAL else self._pass_on(call)

    def _pass_on(self, call: ActiveCall) -> CallEnd | None:
        spec = call.route.socket.spec
        type_ = call.route.processor.spec.type
        if type_ in CANVASES or type_ is ProcessorType.SCHEMA:
            return self._outcome(result=call.input)
        if type_ is ProcessorType.GATE and not spec.task:
            passed = self._outcome(result=call.input)
            passed.routes = [PASS]
            return passed
        if spec.inline is not None and spec.inline.kind is not InlineKind.URL:
            return self._emit(spec.inline)
        return None

    def _outcome(self, **fields: Any) -> CallEnd:
        now = self._clock.now()
        return CallEnd(started_at=now, finished_at=now, duration=0.0, **fields)

    def _emit(self, inline: Inline) -> CallEnd:
        try:
            return self._outcome(result=Value(self._object(inline)))
        except ValueError as error:
            return self._outcome(failure=Failure(type=type(error).__name__, message=str(error)))

    def _object(self, inline: Inline) -> bytes:
        if inline.kind is InlineKind.JSON:
            return inline.text.encode()
        if inline.text not in self._tables:
            self._tables = {inline.text: msgspec.json.encode(list(tables.read(inline.text, "csv")))}
        return self._tables[inline.text]


def _violations(call: ActiveCall, arguments: Sequence[Argument]) -> list[Violation]:
    try:
        return input_checks.violations(call.route.socket.spec, _values(call, arguments))
    except msgspec.DecodeError as error:
        return [Violation(path="", message=f"invalid JSON: {error}")]


def _values(call: ActiveCall, arguments: Sequence[Argument]) -> Mapping[str, Any]:
    """Return the values of an input by argument name; the whole input has an empty name."""
    assert not isinstance(call.fetched, Failure)
    bodies = call.fetched or [part.body for part in call.input_parts()]
    if call.parts:
        pairs = zip(call.parts, bodies, strict=True)
        return {name: decoding.json_value(body) for (name, kind, _), body in pairs if kind == JSON}
    value = decoding.json_value(bodies[0])
    return input_checks.values_by_name(
        call.route.socket.spec, arguments, value, is_named=call.named
    )


def call_extras(
    processor: ProcessorSpec, socket: Socket, outbound: Sequence[Plug]
) -> dict[str, Any]:
    """Return what the CALL frames of a socket contain beside what every call needs."""
    spec = socket.spec
    head: dict[str, Any] = {}
    if spec.wait_all:
        head["args"] = True

    if named := {plug.spec.route for plug in outbound if plug.spec.route}:
        head["routes"] = sorted({*named, *spec.routes} - {UNMATCHED})
    if targets := _targets([plug for plug in outbound if plug.network == socket.network]):
        head["targets"] = targets

    if spec.routes:
        head["tests"] = spec.routes
    elif processor.type is ProcessorType.GATE:
        head["tests"] = {PASS: spec.task}
    elif processor.type is ProcessorType.DATA:
        head["task"] = emitter(socket)

    return head


def _targets(plugs: Sequence[Plug]) -> list[str]:
    """Return the targets that a function may use as names, except those in the names of plugs.

    The name of a plug into another network contains its target in another form
    (`billing.price.total`). With such a plug, the targets of all plugs are returned, and executors
    accept no others.
    """
    if any(leaves_network(plug.spec) for plug in plugs):
        return sorted(
            {name for plug in plugs for name in (plug.spec.target, named_target(plug.spec))}
        )
    return [plug.spec.target for plug in plugs if plug.spec.name]


def emitter(socket: Socket) -> str:
    """Return the name of the function that emits the object of a socket."""
    return f"flowctl_emit_{socket.spec.name.replace('-', '_')}"


def overrides(spec: ProcessorSpec, sockets: Sequence[Socket]) -> dict[str, str]:
    """Return the source of the functions that emit the objects of a data processor.

    It is added to the module, which runs again at each emission, so that the object is up to date.
    """
    if spec.type is not ProcessorType.DATA:
        return {}
    cls = spec.source.module.partition(":")[2]
    sources = {}
    for socket in sockets:
        name = emitter(socket)
        inline = socket.spec.inline
        if inline is None:
            sources[name] = _OBJECT.format(function=name, cls=cls, name=socket.spec.task)
        elif inline.kind is InlineKind.URL:
            sources[name] = _URL_OBJECT.format(function=name, url=inline.text)
    return sources


_OBJECT = """\
def {function}(*_):
    import importlib, linecache, sys
    module = sys.modules[__name__]
    file = "<code of " + __name__ + ">"
    code = "".join(linecache.getlines(file))
    if code:
        exec(compile(code, file, "exec", dont_inherit=True), vars(module))
    else:
        module = importlib.reload(module)
    owner = getattr(module, {cls!r})() if {cls!r} else module
    value = getattr(owner, {name!r})
    return value() if callable(value) else value
"""
_URL_OBJECT = """\
def {function}(*_):
    from flowctl.portable.http_requests.http_client import download
    url = {url!r}
    return download(url)
"""
"""The URL has a separate line, because tracebacks show lines, and it may contain a password."""
