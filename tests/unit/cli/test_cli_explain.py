"""`flowctl explain kinds` says what each kind of object is."""

import json
from pathlib import Path

import pytest

from flowctl.output.render.basics.kinds import KINDS
from tests.support.command import Command


def test_every_kind_has_synonyms_and_a_meaning(tmp_path: Path) -> None:
    items = json.loads(Command(tmp_path).ok("explain", "kinds", "-o", "json").out)["items"]
    assert {item["kind"]: tuple(item["also"]) for item in items} == KINDS
    assert len({item["means"] for item in items}) == len(KINDS)


def test_the_table_shows_the_meaning(tmp_path: Path) -> None:
    titles, *rows = Command(tmp_path).ok("explain", "kinds").out.splitlines()
    assert titles.split() == ["KIND", "ALSO", "MEANS"]
    assert any(row.startswith("worker ") and "serves a deployment" in row for row in rows)


@pytest.mark.slow
def test_only_the_schemas_for_editors_accept_variables(tmp_path: Path) -> None:
    def strategy(*words: str) -> dict[str, object]:
        schema = json.loads(Command(tmp_path).ok("explain", *words, "-o", "json").out)
        return dict(schema["properties"]["strategy"])

    assert strategy()["type"] == "string"
    assert "anyOf" in strategy("recipe").keys() & strategy("refinement").keys()
