"""What a run begins with, and what it reads out."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.parse import parse
from flowctl.services.calls.calls import json_payload, text_payload
from flowctl.services.local import private_instances, run_recipe

FLOW = """\
version: 1
network: shop
processors:
  a: {source: {code: "def f(): pass"}, sockets: {first: f, second: f}}
  b: {source: {code: "def f(x): pass"}, sockets: {middle: f, wrong: f}}
  c: {source: {code: "def f(x): pass"}, sockets: {last: f, tick: {task: f, every: 10s}}}
plugs:
  - a.first -> b.middle
  - b.middle -> c.last
  - {from: b.middle, to: b.wrong, on: error}
"""
CIRCLE = """\
version: 1
network: ring
processors:
  a: {source: {code: "def f(x): return x"}, sockets: {x: f, y: f}}
plugs:
  - a.x -> a.y
  - {from: a.y, to: a.x, allow_cycle: true}
"""

CANVAS = """\
version: 1
network: canvas
processors:
  a: {source: {code: "def f(x): return x"}, sockets: {x: f, y: f, z: f}}
  inner: {type: parallel, steps: [a.x, a.y]}
  outer: {type: pipeline, steps: [a.z, inner.start]}
plugs:
  - outer.complete -> a.y
"""


def flow(text: str = FLOW) -> NetworkSpec:
    return parse(text)


def test_sources_have_no_inbound_plug_and_no_schedule() -> None:
    assert run_recipe.sources(flow()) == ["a.first", "a.second"]


def test_sinks_pass_no_result_on() -> None:
    assert run_recipe.sinks(flow()) == ["a.second", "b.wrong", "c.last", "c.tick"]


def test_sources_get_a_null_where_nothing_is_given() -> None:
    assert [(feed.socket, feed.payloads[0].body) for feed in run_recipe.feeds(flow(), [])] == [
        ("a.first", b"null"),
        ("a.second", b"null"),
    ]
    given = [run_recipe.read_feed("b.middle=1", stdin=bytes)]
    assert run_recipe.feeds(flow(), given) == given


def test_cycle_has_no_source_to_start_from() -> None:
    with pytest.raises(InvalidInput, match="receives from another"):
        run_recipe.feeds(flow(CIRCLE), [])


def test_inputs_from_the_line_a_file_and_stdin(tmp_path: Path) -> None:
    one, many = tmp_path / "one.json", tmp_path / "many.jsonl"
    one.write_text('{"n":\n 1}')
    many.write_text("1\n\n2\n")
    assert run_recipe.read_feed('a.b={"x": 1}', stdin=bytes).payloads[0].body == b'{"x": 1}'
    assert run_recipe.read_feed(f"a.b=@{one}", stdin=bytes).payloads[0].body == b'{"n": 1}'
    assert [p.body for p in run_recipe.read_feed(f"a.b=@{many}", stdin=bytes).payloads] == [
        b"1",
        b"2",
    ]
    assert run_recipe.read_feed("a.b=-", stdin=lambda: b"[1]").payloads[0].body == b"[1]"


@pytest.mark.parametrize("text", ["a.b", "=1", "a.b=", "a.b={", "a.b=@/nowhere", "a.b=Infinity"])
def test_inputs_that_cannot_be_used(text: str) -> None:
    with pytest.raises(InvalidInput):
        run_recipe.read_feed(text, stdin=bytes)


def test_a_private_home_shares_only_the_cache(tmp_path: Path) -> None:
    environ = {
        "FLOWCTL_HOME": str(tmp_path),
        "FLOWCTL_STATE": "postgresql://u@h/d",
        "FLOWCTL_READONLY": "1",
        "FLOWCTL_ADAPTORS": "socket:ops/pager.notify",
        "HOME": "/root",
    }
    (tmp_path / "config.toml").write_text('adaptors = ["socket:ops/tickets.open"]')
    with private_instances.private_home(environ) as settings:
        home = settings.paths.config.parent
        assert settings.embedded
        assert not settings.readonly
        assert not load({**environ, **settings.environment()}).readonly  # that of its daemons
        assert load({**environ, **settings.environment()}).adaptors == ()
        assert str(home) in settings.state
        assert settings.paths.cache == tmp_path / "cache"
        assert home.is_dir()
    assert not home.exists()


def test_a_private_home_knows_no_context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prod = f'[contexts.prod]\nhome = "{tmp_path}/prod"\n'
    (tmp_path / "config.toml").write_text(prod)
    (tmp_path / "flowctl.toml").write_text('context = "prod"\n')
    monkeypatch.chdir(tmp_path)
    for more in ({}, {"FLOWCTL_CONTEXT": "prod"}):
        with private_instances.private_home({"FLOWCTL_HOME": str(tmp_path), **more}) as settings:
            assert not settings.paths.data.is_relative_to(tmp_path)
            assert settings.context == "default"


def test_payloads_are_checked_json() -> None:
    assert json_payload(' {"a": 1} ').body == b'{"a": 1}'
    assert text_payload('say "hi"').body == b'"say \\"hi\\""'
    with pytest.raises(InvalidInput, match="not JSON"):
        json_payload("[")
    with pytest.raises(InvalidInput, match="nested more than 250 levels"):
        json_payload("[" * 100_000)


def test_a_run_offers_room_for_every_processor() -> None:
    big = flow(FLOW.replace("sockets: {first", "cpus: 300, sockets: {first"))
    assert private_instances.needed_slots(big) == 302
    assert private_instances.needed_slots(flow()) >= 3


def test_canvas_steps_affect_sources_and_sinks() -> None:
    assert run_recipe.sources(flow(CANVAS)) == ["outer.start"]
    assert run_recipe.sinks(flow(CANVAS)) == ["a.y"]  # a plug leads there as well
    given = [
        run_recipe.read_feed("inner.start=1", stdin=bytes),
        run_recipe.read_feed("a.z=1", stdin=bytes),
    ]
    assert run_recipe.sinks(flow(CANVAS), given) == ["a.y", "a.z", "inner.complete"]
