"""Listings and documents answer to `concurrency`, `slots` and `desired`, and to their older names."""

import json

import pytest
from msgspec.structs import replace

from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output_filters import shape_table
from flowctl.output.render.basics.table import to_document
from flowctl.output.render.cluster import fleet
from flowctl.output.render.networks import changes, flow_tables
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.parse import parse
from tests.support import fleets

AGENTS = fleet.agents([fleets.agent("h1", slots=4), fleets.agent("h2", slots=8)], fleets.START)
PROCESSORS = flow_tables.processors(
    [fleets.processor("a", concurrency=2), fleets.processor("b", concurrency=5)], fleets.START
)


def test_headers_use_concurrency_slots_and_desired() -> None:
    titles = [[column.title for column in table.columns] for table in (PROCESSORS, AGENTS)]
    assert {"CONC.", "DESIRED"} <= set(titles[0])
    assert {"SLOTS", "DESIRED"} <= set(titles[1])
    assert not {"CPUS", "WANTED"} & {title for both in titles for title in both}


@pytest.mark.parametrize(
    ("table", "name"),
    [(AGENTS, "slots"), (AGENTS, "cpus"), (PROCESSORS, "concurrency"), (PROCESSORS, "cpus")],
)
def test_columns_sort_and_filter_take_both_names(table, name) -> None:
    found = shape_table(table, replace(Flags(), columns=f"name,{name}", sort=f"-{name}"))
    values = [item[name] for item in table.items]
    assert [item[name] for item in found.items] == sorted(values, reverse=True)
    assert [row[1] for row in found.rows] == [str(item[name]) for item in found.items]
    (kept,) = shape_table(table, replace(Flags(), filter=f"{name}>4")).items
    assert kept[name] == max(values)


@pytest.mark.parametrize("name", ["desired", "requested_status"])
def test_the_desired_state_has_two_names(name: str) -> None:
    assert len(shape_table(PROCESSORS, replace(Flags(), filter=f"{name}=running")).items) == 2
    assert not shape_table(PROCESSORS, replace(Flags(), filter=f"{name}=stopped")).items


def test_documents_have_both_names_and_hosts_keep_the_number_of_their_cores() -> None:
    agent = to_document(fleets.agent("h1", slots=4))
    assert (agent["cpus"], agent["slots"]) == (4, 4)
    assert "slots" not in agent["resources"]
    assert "concurrency" not in agent["resources"]
    processor = to_document([fleets.processor("a", concurrency=2)])[0]
    assert (processor["spec"]["cpus"], processor["spec"]["concurrency"]) == (2, 2)
    assert processor["running_concurrency"] == processor["running_cpus"]


def test_a_plan_names_fields_as_recipes_do() -> None:
    text = "network: n\nprocessors: {a: {source: {command: cat}, cpus: 1}}\nagents: {h: {cpus: 1}}"
    found = diff(parse(text), parse(text.replace("1", "3")))
    shown = changes.plan_text(found, {})
    assert "concurrency: 1 -> 3" in shown
    assert "slots: 1 -> 3" in shown
    assert "+concurrency: 3" in changes.diff_text(found)
    assert "cpus" not in shown + changes.diff_text(found)
    (agent, _) = json.loads(json.dumps(changes.plan_document(found, {}, 1)))["changes"]
    assert (agent["after"]["cpus"], agent["after"]["slots"]) == (3, 3)
