"""What a worker decides about routers, gates, data, schemas and sockets that wait for all."""

import json
from dataclasses import replace as replaced
from typing import Any

import msgspec
import pytest

from agentd.worker.call.builtin_processors import BuiltinProcessors, call_extras, overrides
from agentd.worker.call.joins import arrival, complete, is_join
from agentd.worker.call.routing import CallRoute, route_outcome
from flowctl.base.clock import SystemClock
from flowctl.model.calls.joining import Slot
from flowctl.model.networks.flow import Argument, PlugKind, Socket
from flowctl.model.networks.nodes import Inline, InlineKind, ProcessorType
from tests.support.flows import NOW, item, message, outcome, plug, processor, route, socket

BIG = plug("parse.rows", "big.take", route="big")
BIG2 = plug("parse.rows", "copy.take", route="big")
REST = plug("parse.rows", "rest.take", route="unmatched")
PASSED = plug("parse.rows", "next.take")
REJECTED = plug("parse.rows", "bin.take", kind=PlugKind.REJECT)
ROW = Argument(name="row", position=0, kind="POSITIONAL_OR_KEYWORD")


def node(type_: ProcessorType, *outbound: Any, **spec: Any) -> CallRoute:
    through = route(*outbound, type=type_)
    return replaced(through, socket=socket("parse.rows", **spec))


def output_plugs(through: CallRoute, **fields: Any) -> list[str]:
    finished = route_outcome(through, message(), outcome(**fields), NOW, 0.5)
    return [outgoing.message.plug for outgoing in finished.outgoing]


@pytest.mark.parametrize(
    ("routes", "plugs"),
    [(["big"], [BIG, BIG2]), (["big", "odd"], [BIG, BIG2]), ([], [REST]), (None, [REST])],
)
def test_a_router_sends_over_the_plugs_of_the_routes(routes: Any, plugs: list[Any]) -> None:
    through = node(ProcessorType.ROUTER, BIG, BIG2, REST)
    assert output_plugs(through, routes=routes) == [entry.name for entry in plugs]


@pytest.mark.parametrize(("routes", "way"), [(["pass"], PASSED), ([], REJECTED)])
def test_a_gate_sends_one_way_or_the_other(routes: list[str], way: Any) -> None:
    assert output_plugs(node(ProcessorType.GATE, PASSED, REJECTED), routes=routes) == [way.name]


def test_task_return_value_is_never_rejected() -> None:
    assert output_plugs(node(ProcessorType.TASK, PASSED, REJECTED)) == [PASSED.name]


def desk(through: CallRoute) -> BuiltinProcessors:
    assert through.is_builtin
    return BuiltinProcessors(SystemClock())


@pytest.mark.parametrize(
    ("body", "path"), [(b"1", ""), (b"-1", "/row"), (b"{", ""), (b'{"row":-1}', "/row")]
)
def test_arguments_are_checked_before_the_function(body: bytes, path: str) -> None:
    through = node(ProcessorType.TASK, schemas={"row": '{"minimum": 0}'})
    call = item(through, body=body)
    call.named = body.startswith(b'{"')
    answer = desk(through).answer(call, [ROW])
    if body == b"1":
        assert answer is None
        return
    assert answer is not None
    assert answer.failure is not None
    assert answer.failure.type == "schema"
    assert json.loads(msgspec.json.encode(answer.failure.details))[0]["path"] == path


def test_valid_value_passes_a_schema_unchanged() -> None:
    through = node(ProcessorType.SCHEMA, schemas={"": '{"type": "object"}'})
    answer = desk(through).answer(item(through, body=b'{ "b":1e2,"a":[] }'), [])
    assert answer is not None
    assert (answer.result.body, answer.failure) == (b'{ "b":1e2,"a":[] }', None)


def test_data_of_the_recipe_needs_no_executor() -> None:
    inline = Inline(kind=InlineKind.CSV, text="a,b\n1\n1,2\n")
    through = node(ProcessorType.DATA, inline=inline)
    answer = desk(through).answer(item(through), [])
    assert answer is not None
    assert json.loads(answer.result.body) == [{"a": "1", "b": None}, {"a": "1", "b": "2"}]


def test_a_row_with_more_cells_than_the_header_fails_the_call() -> None:
    through = node(ProcessorType.DATA, inline=Inline(kind=InlineKind.CSV, text="a,b\n1,2,3\n"))
    answer = desk(through).answer(item(through), [])
    assert answer is not None
    assert answer.failure is not None
    assert answer.failure.message.startswith("csv:2: the row has 3 cells")


def test_module_data_is_emitted_by_a_function_that_rereads_it() -> None:
    spec = processor("parse", type=ProcessorType.DATA).spec
    sockets: list[Socket] = [socket("parse.a-b", task="X"), socket("parse.w", inline=Inline(
        kind=InlineKind.URL, text="https://example.org/'\""))]  # fmt: skip
    found = overrides(spec, sockets)
    assert sorted(found) == ["flowctl_emit_a_b", "flowctl_emit_w"]
    for text in found.values():
        compile(text, "x", "exec")
    assert call_extras(spec, sockets[0], [])["task"] == "flowctl_emit_a_b"
    assert overrides(processor("parse").spec, sockets) == {}


def test_a_socket_that_waits_for_all_is_a_join_of_its_plugs() -> None:
    first, second = plug("a.x", "parse.rows"), plug("b.x", "parse.rows")
    through = replaced(route(inbound=first), waits=(first.name, second.name))
    call = item(through)
    assert is_join(call, lambda _: [ROW])
    found = arrival(call, [ROW])
    assert (found.slot.argument, found.needs) == (first.name, (first.name, second.name))
    assert not is_join(item(replaced(through, inbound=None)), lambda _: [ROW])


def slot(argument: str, body: bytes, content_type: str = "application/json") -> Slot:
    return Slot(
        socket="s", key="", argument=argument, message=message(body=body, content_type=content_type)
    )


def test_values_of_several_types_are_joined_as_parts() -> None:
    through = replaced(route(inbound=plug("a.x", "parse.rows", argument="a")))
    call = item(through)
    complete(
        call,
        arrival(call, []),
        [slot("a", b"1"), slot("b", b"\xff\x00", "application/octet-stream")],
    )
    assert (call.named, call.input.body) == (True, b"1\xff\x00")
    assert call.parts == (("a", "application/json", 1), ("b", "application/octet-stream", 2))
    waits = replaced(through, waits=("p", "q", through.inbound.name))
    call = item(waits)
    complete(call, arrival(call, []), [slot("p", b"1"), slot("q", b"[2]"), slot("gone", b"3")])
    assert (call.named, call.input.body, call.parts) == (False, b"[1,[2]]", ())
