"""The JSON Schema of recipes and the parser read by the same tables."""

import json

import jsonschema_rs
import pytest

from flowctl.recipe.syntax.schema import describe

GOOD = {
    "version": 1,
    "network": "shop",
    "processors": {
        "a": {
            "source": {"path": ".", "module": "m"},
            "retry": 3,
            "rate": {"calls": 5},
            "timeout": "30s",
            "sockets": {"x": "f", "y": {"cron": "* * * * *", "payload": [1]}},
        }
    },
    "plugs": ["a.x -> a.y", {"from": "a.x", "to": "a.y", "on": "error"}],
}


def test_valid_recipe_matches_the_schema() -> None:
    assert jsonschema_rs.validator_for(describe()).is_valid(GOOD)


@pytest.mark.parametrize(
    "wrong",
    [
        {"network": "a.b"},
        {"netwerk": "a"},
        {"processors": {"a": {"cpus": -1, "source": {"command": "x"}}}},
        {"processors": {"a": {}}},
        {"processors": {"a": {"source": {"git": "https://x.org/y", "code": "z"}}}},
        {"plugs": [{"from": "a.x"}]},
        {"strategy": "very wild"},
    ],
)
def test_invalid_recipe_does_not_match_the_schema(wrong: dict[str, object]) -> None:
    assert not jsonschema_rs.validator_for(describe()).is_valid({**GOOD, **wrong})


def test_schema_is_json_and_describes_every_key() -> None:
    schema = json.loads(json.dumps(describe()))
    processor = schema["properties"]["processors"]["additionalProperties"]
    assert (
        processor["properties"]["concurrency"]["description"]
        == "Concurrent calls over all hosts; auto: one per core of this machine. Default: 1."
    )
    assert all(key["description"] for key in processor["properties"].values())
