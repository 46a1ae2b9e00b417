"""Nothing that a recipe can say is missing from the forms."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from flowctl.features.editor.rules.form import Setting, fields, set_text, with_settings
from flowctl.features.editor.rules.form_document import Path
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.schema import SOURCE, describe

EMPTY = NetworkSpec(name="shop")
ELSEWHERE = {
    ("version",): "there is only version 1",
    ("network",): "a new network gets its name from its first processor",
    ("nodes",): "a synonym of agents",
    ("source",): "it is stored in each processor",
    ("env",): "it is stored in each processor",
    ("env_file",): "it is stored in each processor",
    ("pages",): "charts are pinned on the monitor tab",
    ("variables",): "they are inserted when a file is read",
}
ANY = "*"
"""The name of an entry in a pattern of keys."""


def written_keys(schema: Any, pattern: Path = ()) -> Iterator[Path]:
    """Yield the keys of a JSON schema, in all of its alternatives."""
    if schema.get("deprecated"):
        return
    for choice in ("oneOf", "anyOf"):
        for inner in schema.get(choice, ()):
            yield from written_keys(inner, pattern)
    for name, inner in schema.get("properties", {}).items():
        if not inner.get("deprecated"):
            yield (*pattern, name)
            yield from written_keys(inner, (*pattern, name))
    for key in ("additionalProperties", "items"):
        if isinstance(schema.get(key), dict):
            yield from written_keys(schema[key], (*pattern, ANY))


def form_keys(settings: Sequence[Setting], path: Path = (), pattern: Path = ()) -> Iterator[Path]:
    """Yield the keys with a field that a user reaches from the form of the network."""
    for field in fields(EMPTY, path, settings):
        if field.is_new:
            inside = (*path, "new")
            if field.has_form:
                yield from form_keys([*settings, Setting(inside, {})], inside, (*pattern, ANY))
            return
        place = (*pattern, ANY if field.is_entry else field.name)
        if not field.is_entry:
            yield place
        if field.has_form:
            yield from form_keys(settings, (*path, field.name), place)


@pytest.mark.slow
def test_every_key_of_the_schema_has_a_field() -> None:
    found: set[Path] = set()
    for type_ in ProcessorType:
        for source, _ in SOURCE.records:
            values = {"type": str(type_), "source": {source: "x"}}
            found.update(form_keys([Setting(("processors", "price"), values)]))
    found.update(form_keys([Setting(("processors", "price"), {"network": "other"})]))
    known = set(written_keys(describe()))
    assert len(known) > 100
    missing = {key for key in known - found if key[:1] not in ELSEWHERE}
    missing -= {
        ("processors", ANY, "env_file", ANY, key) for key in ("path", "shell", "secret")
    }  # as text
    assert missing == set(), "no form can set these keys of recipes"


def test_a_key_without_a_field_would_be_found() -> None:
    schema = describe()
    socket = schema["properties"]["processors"]["additionalProperties"]["properties"]["sockets"]
    long = socket["additionalProperties"]["anyOf"][1]
    long["properties"]["importance"] = {"type": "integer"}
    new = set(written_keys(schema)) - set(written_keys(describe()))
    assert new == {("processors", ANY, "sockets", ANY, "importance")}


WHOLE = parse(
    """
network: shop
strategy: efficient
description: "Prices: today"
processors:
  price:
    source: {git: 'https://git.example.org/shop.git', ref: v2, path: src, module: shop.price}
    requirements: ['httpx>=0.27', numpy]
    concurrency: 3
    scale: {min: 1, max: 4, queue: 50, cooldown: 30s, policy: reserve, target: 60, options: {spare: "2"}}
    timeout: 1m30s
    retry: {max: 3, backoff: 2s, cap: 1m, on: [ValueError, shop.Late]}
    rate: {calls: 5, per: 2s, scope: worker}
    env: {MODE: 'a: b, {c}', TOKEN: {secret: token}}
    labels: {zone: 'on'}
    host: h1
    memory: 512M
    resources: {memory: 1G, gpu: 1}
    track: errors
    description: "two\\nlines"
    group: money
    sockets:
      total: {task: total, every: 5m, payload: {a: [1, null]}, catchup: all, join: {mode: latest, by: run}, arguments: {rate: {schema: {type: number}}}}
      again: {wait: all, schema: {type: array}, queue: {ttl: 1h, max_length: 5}}
  convert: {source: {command: 'jq --compact-output .', path: /srv}, sockets: {run: {}}}
  till: {source: {code: "def receipt(order):\\n    return order\\n"}, sockets: {receipt: receipt}, container: {image: 'python:3', volumes: ['/srv:/srv:ro']}}
  pick: {type: router, source: {path: /srv/shop, module: pick}, sockets: {in: {routes: {big: is_big}}}, enabled: false}
  rates: {type: data, sockets: {euro: {json: {rate: 1.1}}, table: {csv: "a,b\\n1,2\\n"}}}
  line: {type: funnel, steps: [till.receipt, 'convert.run | price.again'], final: price.total, errors: keep}
  parts: {type: segment, steps: [till.receipt], size: 10}
  billing: {network: money, open_sockets: {pay: invoice.total}, group: money}
plugs:
- {from: price.total, to: till.receipt, argument: order, name: sums, queue: {max_length: 9}}
- {from: till.receipt, to: price.total, argument: order, allow_cycle: true}
- pick.in:big -> convert.run
- price.again !> convert.run
agents:
  h1: {hostname: h1.example.org, slots: 8, labels: {zone: 'on'}, ssh: {user: ana, key: /home/ana/.ssh/id}, path: /opt/flowctl}
deployments:
  first: {processor: price, agent: h1, concurrency: 2}
"""
)


def retype(settings: list[Setting], path: Path = ()) -> None:
    """Add what the forms of `WHOLE` show to settings, by typing it into the forms of an empty network."""
    for field in fields(WHOLE, path):
        there = {item.name: item for item in fields(EMPTY, path, settings)}
        if field.is_new or not (field.text or field.is_entry):
            continue
        if field.is_entry and path == ("plugs",):
            plug = next(item for item in fields(WHOLE, ("plugs", field.name)) if item.name == "to")
            settings.append(Setting((*path, field.name), {"to": plug.text}))
        elif field.is_entry and field.name not in there:
            text = field.name if not field.is_typed else f"{field.name}: {field.text}"
            if path[2:] == ("sockets",):
                text = field.name
            settings.append(set_text(EMPTY, path, there["+"], text, settings))
        if field.has_form:
            retype(settings, (*path, field.name))
        elif field.name in there:
            settings.append(set_text(EMPTY, path, there[field.name], field.text, settings))


@pytest.mark.slow
def test_a_network_is_typed_into_forms() -> None:
    settings: list[Setting] = []
    retype(settings)
    made = with_settings(EMPTY, settings)
    for kind in ("processors", "plugs", "agents", "deployments"):
        assert getattr(made, kind) == getattr(WHOLE, kind)
    assert made == WHOLE


@pytest.mark.parametrize(
    ("key", "text", "after"),
    [
        ("git", "https://git.example.org/a.git", {"git", "module"}),
        ("command", "jq .", {"command"}),
        ("path", "/srv/shop", {"path", "module"}),
    ],
)
def test_another_source_replaces_the_former_one(key: str, text: str, after: set[str]) -> None:
    path = ("processors", "price", "source")
    start = [Setting(path[:2], {"source": {"code": "x = 1", "module": "shop"}})]
    field = next(item for item in fields(EMPTY, path, start) if item.name == key)
    settings = [*start, set_text(EMPTY, path, field, text, start)]
    assert {item.name for item in fields(EMPTY, path, settings) if item.text} == after
