"""Limits of applied networks: on a canvas, and shared between the ends of a plug."""

import pytest
from msgspec import structs

from agentd.worker.intake.partition_demand import held_lengths
from flowctl.errors import RecipeError
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.limits import PartitionLimit
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control
from flowctl.services.networks import network_edits
from tests.support import stores

CANVAS = """network: shop
processors:
  c: {type: pipeline, steps: [p.f, p.f], sockets: {start: {limit: {%s}}}}
  p: {source: {code: 'def f(x): return x'}, sockets: {f: f}}
"""
SHARED = """network: shop
processors:
  a:
    source: {code: 'def f(x): yield x'}
    sockets: {f: {stream: true, limit: {name: api, concurrency: 1}}}
  b:
    source: {code: 'def f(x): return x'}
    sockets: {same: {task: f, limit: {name: api, concurrency: 1}}}
  c:
    source: {code: 'def f(x): return x'}
    sockets: {other: {task: f, limit: {name: mail, concurrency: 1}}}
plugs:
  - {from: a.f, to: b.same, name: same, queue: {max_length: 5}}
  - {from: a.f, to: c.other, name: other, queue: {max_length: 7}}
"""


def with_concurrency(network: NetworkSpec) -> NetworkSpec:
    canvas, steps = network.processors
    sockets = tuple(
        structs.replace(own, limit=own.limit and PartitionLimit(concurrency=1))
        for own in canvas.sockets
    )
    return structs.replace(network, processors=(structs.replace(canvas, sockets=sockets), steps))


def test_concurrency_on_a_canvas_is_refused_unless_it_is_stored(control: Control) -> None:
    paced = parse(CANVAS % "rate: 1/s")
    with pytest.raises(RecipeError) as in_recipe:
        parse(CANVAS % "concurrency: 1")
    with pytest.raises(RecipeError) as in_edit:
        network_edits.validate(paced, with_concurrency(paced))
    for raised in (in_recipe, in_edit):
        assert "no effect on a canvas" in raised.value.problems[0].message

    stores.apply(control.store, with_concurrency(paced))
    added = structs.replace(paced.processors[1], name="q")
    planned = network_edits.edit(control, "shop", network_edits.with_processor(added))
    network_edits.carry_out(control, planned)
    assert control.store.flows.spec("shop").processors == (
        *with_concurrency(paced).processors,
        added,
    )


def test_no_source_waits_for_held_calls_that_need_its_place(control: Control) -> None:
    stores.apply(control.store, parse(SHARED))
    stores.beat(control.store, "host")
    for name in "abc":
        place = Create(network="shop", processor=name, agent="host", deployment=name, concurrency=1)
        control.store.fleet.place([place], term=None)
    source, same, other = (control.store.fleet.assignment(name, "shop") for name in "abc")
    assert source
    assert same
    assert other
    assert source.unpaced == {"same"}
    assert (held_lengths(same), held_lengths(other)) == ({}, {"shop.other": 7})
