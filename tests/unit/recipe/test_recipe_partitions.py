"""`limit`, `fair` and `debounce` in recipes."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse


def network(keys: str, other: str = "", processor: str = "") -> NetworkSpec:
    return parse(
        "network: crm\nprocessors:\n  p:\n    source: {code: 'def f(x): return x'}\n"
        f"    {processor}\n    sockets:\n      a: {{task: f, {keys}}}\n      b: {{task: f, {other}}}\n",
        source="crm.yaml",
    )


def test_all_keys_are_exported() -> None:
    keys = (
        "limit: {by: order.id, concurrency: 1, rate: 10/s, name: api}",
        "fair: {by: tenant}",
        "debounce: {by: document, wait: 5s, max: 1m}",
    )
    spec = network(", ".join(keys))
    assert parse(dump(spec), source="crm.yaml").processors == spec.processors
    assert keys[0] in dump(spec)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["limit: {by: account}"], "requires `concurrency` or `rate`"),
        (["limit: {concurrency: 1, rate: 1/s, covers: composition}"], "has no rate"),
        (["limit: {concurrency: 0}"], "limit.concurrency"),
        (["limit: {by: 'a b', concurrency: 1}"], "limit.by"),
        (["limit: {key: account, concurrency: 1}"], "by"),
        (["limit: {rate: {calls: 1, scope: worker}}"], "all workers together"),
        (["limit: {name: x, rate: 1/s}", "limit: {name: x, rate: 2/s}"], "another concurrency or"),
        (["fair: {}"], "by"),
        (["fair: {by: a}, queue: {ttl: 1m}"], "calls wait in the database"),
        (["debounce: {by: a}"], "wait"),
        (["debounce: {wait: 5s, max: 1s}"], "shorter than `wait`"),
        (["debounce: {wait: 5s}", "", "track: errors"], "track: errors"),
    ],
)
def test_keys_without_effect_are_refused(arguments: list[str], message: str) -> None:
    with pytest.raises(RecipeError) as raised:
        network(*arguments)
    (problem,) = raised.value.problems
    assert message in repr(problem)
