"""Documents have `concurrency`, `slots` and `desired`; listings also answer to their older names."""

import json

import pytest
from msgspec.structs import replace

from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output_filters import shape_table
from flowctl.model.synonyms import OLDER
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


@pytest.mark.parametrize("is_older", [False, True])
@pytest.mark.parametrize(("table", "key"), [(AGENTS, "slots"), (PROCESSORS, "concurrency")])
def test_columns_sort_and_filter_take_both_names(table, key, is_older) -> None:
    name = "cpus" if is_older else key
    values = sorted((item[key] for item in table.items), reverse=True)

    found = shape_table(table, replace(Flags(), columns=f"name,{name}", sort=f"-{name}"))
    assert [item[name] for item in found.items] == values
    assert [row[1] for row in found.rows] == [str(value) for value in values]

    (kept,) = shape_table(table, replace(Flags(), filter=f"{name}>4")).items
    assert kept[key] == max(values)


@pytest.mark.parametrize("table", [AGENTS, PROCESSORS])
def test_a_row_has_one_key_for_each_column(table) -> None:
    assert list(table.items[0]) == [column.key for column in table.columns]


@pytest.mark.parametrize("name", ["desired", "requested_status"])
def test_the_desired_state_has_two_names(name: str) -> None:
    assert len(shape_table(PROCESSORS, replace(Flags(), filter=f"{name}=running")).items) == 2
    assert not shape_table(PROCESSORS, replace(Flags(), filter=f"{name}=stopped")).items


def test_documents_have_the_current_keys_and_hosts_keep_the_number_of_their_cores() -> None:
    agent = to_document(fleets.agent("h1", slots=4))
    assert (agent["slots"], agent["desired"]) == (4, "running")
    assert agent["resources"].keys() & {"cpus", "slots", "concurrency"} == {"cpus"}

    processor = to_document([fleets.processor("a", concurrency=2)])[0]
    assert processor["spec"]["concurrency"] == 2
    assert processor.keys() >= {"desired", "deployed_concurrency", "running_concurrency"}
    assert {*agent, *processor, *processor["spec"]}.isdisjoint(OLDER.values())


def test_a_plan_names_fields_as_recipes_do() -> None:
    text = "network: n\nprocessors: {a: {source: {command: cat}, cpus: 1}}\nagents: {h: {cpus: 1}}"
    found = diff(parse(text), parse(text.replace("1", "3")))
    shown = changes.plan_text(found, {})
    assert "concurrency: 1 -> 3" in shown
    assert "slots: 1 -> 3" in shown
    assert "+concurrency: 3" in changes.diff_text(found)
    assert "cpus" not in shown + changes.diff_text(found)
    (agent, _) = json.loads(json.dumps(changes.plan_document(found, {}, 1)))["changes"]
    assert (agent["fields"], agent["after"]["slots"]) == (["slots"], 3)
    assert "cpus" not in agent["after"]
