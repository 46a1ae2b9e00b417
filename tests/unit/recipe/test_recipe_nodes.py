"""What a recipe may say of routers, gates, data, schemas and sockets that wait for all."""

import json
from typing import Any

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import PlugKind
from flowctl.model.networks.nodes import InlineKind, ProcessorType
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

CODE = "ROWS = [1]\ndef f(x): return x\ndef g(x): return x\n"


def recipe(**processors: Any) -> str:
    plugs = processors.pop("plugs", [])
    known = {"t": {"source": {"code": CODE}, "sockets": {"f": "f", "g": "g"}}, **processors}
    return json.dumps({"network": "n", "processors": known, "plugs": plugs})


def processor_of_type(type_: str, **sockets: Any) -> dict[str, Any]:
    return {"type": type_, "source": {"code": CODE}, "sockets": sockets}


def test_nodes_are_read_and_written_in_natural_form() -> None:
    text = """\
version: 1
network: n

processors:
  d:
    type: data
    sockets:
      a: {json: [1, {x: null}]}
      b: {csv: 'a,b'}
      c: {every: 1h, url: 'https://example.org/x.json'}
  g:
    type: gate
    sockets:
      in: {}
  r:
    type: router
    source:
      code: |
        def big(x): return x > 9
    sockets:
      in: {routes: {big: big}}
  s:
    type: schema
    sockets:
      in: {wait: all, schema: {type: integer}}

plugs:
- d.a -> r.in
- {from: g.in, to: s.in, on: reject}
- r.in:big -> g.in
- {from: r.in, to: s.in, route: unmatched, name: rest}
"""
    spec = parse(text)
    assert dump(spec) == text
    data, gate, _, schema = spec.processors
    assert data.type is ProcessorType.DATA
    assert data.sockets[0].inline is not None
    assert (data.sockets[0].inline.kind, data.sockets[0].inline.text) == (
        InlineKind.JSON, '[1,{"x":null}]',
    )  # fmt: skip
    assert gate.sockets[0].task == ""
    assert schema.sockets[0].wait_all
    assert schema.sockets[0].schemas == {"": '{"type":"integer"}'}
    assert spec.plugs[1].kind is PlugKind.REJECT
    assert [plug.route for plug in spec.plugs] == ["", "", "big", "unmatched"]


@pytest.mark.parametrize(
    ("text", "path", "expected"),
    [
        (recipe(x={"type": "router"}), "processors.x", '"source" is missing'),
        (recipe(x={"type": "roter"}), "processors.x.type", "expected one of task, router"),
        (recipe(x=processor_of_type("gate", i={"routes": {"a": "f"}})), "i.routes", '"routes" requires the type router'),
        (recipe(x=processor_of_type("router", i={"routes": {"a": "h"}})), "routes.a", 'no function "h"'),
        (recipe(x=processor_of_type("router", i={"routes": {"unmatched": "f"}})), "unmatched", "is reserved for values"),
        (recipe(x=processor_of_type("task", i={"task": "f", "json": 1})), "i.json", '"json" requires the type data'),
        (recipe(x=processor_of_type("data", i="NONE")), "i.task", 'there is no object "NONE"'),
        (recipe(x={"type": "data", "sockets": {"i": "A"}}), "sockets.i", "has neither an object nor a source"),
        (recipe(x={"type": "data", "sockets": {"i": {"url": "file:///x"}}}), "i.url", "expected an"),
        (recipe(x={"type": "schema", "sockets": {"i": {}}}), "sockets.i", '"schema" is missing'),
        (recipe(x={"type": "schema", "sockets": {"i": {"schema": {"type": "intger"}}}}), "i.schema",
         "not a JSON Schema"),
        (recipe(x={"type": "schema", "sockets": {"i": {"schema": {"$ref": "http://x/y"}}}}),
         "i.schema", "refers to parts of itself only"),
        (recipe(x=processor_of_type("task", i={"task": "f", "arguments": {"x": {"schema": 3}}})),
         "arguments.x.schema", "a schema is a mapping"),
        (recipe(plugs=[{"from": "t.f", "to": "t.g", "on": "reject"}]), "plugs[0].on",
         "only gates and approvals reject values"),
        (recipe(x=processor_of_type("router", i="f"), plugs=["x.i -> t.f"]), "plugs[0]", "the route of the router is missing"),
        (recipe(x=processor_of_type("router", i={"routes": {"big": "f"}}), plugs=["x.i:bg -> t.f"]),
         "plugs[0].route", 'has no route "bg"'),
        (recipe(plugs=["t.f:a !> t.g"]), "plugs[0].route", "a plug with `on: error` cannot have a route"),
        (recipe(x=processor_of_type("data", i="ROWS"), plugs=["t.f -> x.i"]), "plugs[0].to", "has no input"),
        (recipe(x=processor_of_type("task", i={"task": "f", "wait": "all"}),
                plugs=[{"from": "t.f", "to": "x.i", "argument": "x"}]), "plugs[0].argument",
         "gets their values by position"),
        (recipe(x={"type": "router", "source": {"command": "cat"}, "sockets": {"i": {}}}),
         "sockets.i", "a program cannot select"),
    ],
    ids=lambda it: it if " " in it and len(it) < 60 else "",
)  # fmt: skip
def test_keys_invalid_for_a_type_are_reported(text: str, path: str, expected: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(text)
    found = [(problem.path, str(problem)) for problem in caught.value.problems]
    assert any(where.endswith(path) and expected in what for where, what in found), found


def test_unparsable_time_is_not_reported_as_missing() -> None:
    tick = {"task": "tick", "at": "2027-01-31T06:00", "payload": 1, "timezone": "UTC"}
    work = {"source": {"code": "def tick(x): pass"}, "sockets": {"tick": tick}}
    with pytest.raises(RecipeError) as refused:
        parse(recipe(work=work))
    assert [problem.path for problem in refused.value.problems] == [
        "processors.work.sockets.tick.at"
    ]
