"""Answers as one wants them: fewer rows, in order, these columns, through jq; who takes what."""

import json
from pathlib import Path

import pytest

from flowctl.model.cluster.alerts import Alert
from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture(scope="module")
def flowctl(tmp_path_factory: pytest.TempPathFactory) -> Command:
    folder: Path = tmp_path_factory.mktemp("shaped") / "home"
    with home(folder) as made:
        made.apply(shop())
    return Command(folder)


@pytest.mark.slow
def test_rows_columns_and_order_are_chosen(flowctl: Command) -> None:
    result = flowctl.ok(
        "ls", "processors", "--columns", "name,cpus", "--sort", "-name", "--no-headers"
    )
    assert [line.split() for line in result.out.splitlines()] == [
        ["store", "2"],
        ["parse", "2"],
        ["mail", "2"],
    ]
    found = flowctl.ok("ls", "processors", "--filter", "!mail name=*r*", "-o", "name")
    assert sorted(found.out.split()) == ["parse", "store"]
    items = flowctl.ok("ls", "procs", "-o", "jsonl", "--columns=name,cpus", "--sort=name")
    assert json.loads(items.out.splitlines()[0]) == {"name": "mail", "cpus": 2}


def test_unknown_column_or_filter_is_reported(flowctl: Command) -> None:
    wrong = flowctl("ls", "processors", "--columns", "name,cpux")
    assert wrong.code == 2
    assert 'did you mean "concurrency"' in wrong.err
    assert flowctl("ls", "processors", "--sort", "nothing").code == 2
    assert 'invalid number "many"' in flowctl("ls", "processors", "--filter", "cpus>many").err


@pytest.mark.slow
def test_jq_accepts_any_output_and_prints_raw_strings(flowctl: Command) -> None:
    names = flowctl.ok("ls", "processors", "--jq", '.items[] | select(.name != "mail") | .name')
    assert sorted(names.out.split()) == ["parse", "store"]
    lines = flowctl.ok("ls", "processors", "-o", "jsonl", "--jq", ".concurrency + 1")
    assert lines.out.split() == ["3", "3", "3"]
    wrong = flowctl("ls", "processors", "--jq", ".items[")
    assert wrong.code == 2
    assert "--jq" in wrong.err


@pytest.mark.slow
def test_top_shows_hosts_processors_and_queues(flowctl: Command) -> None:
    flowctl.ok("send", "shop/parse.do", "1")
    output = flowctl.ok("top").out
    assert "Hosts\n" in output
    assert "Processors\n" in output
    assert "shop.parse.do" in output
    whole = flowctl.ok("top", "-o", "json").json
    assert {"hosts", "processors", "queues"} <= set(whole)
    assert flowctl.ok("top", "processors", "--jq", ".items | map(.ready) | add").out == "1\n"
    assert flowctl("top", "cpus").code == 2
    lines = [json.loads(line) for line in flowctl.ok("top", "-o", "jsonl").out.splitlines()]
    assert {line["table"] for line in lines} == {"processors", "queues"}


@pytest.mark.slow
def test_top_prints_the_charts_of_an_object(flowctl: Command) -> None:
    assert flowctl.ok("top", "processor/parse").out == "no metrics yet\n"
    assert flowctl.ok("top", "task/parse.do").out == "no metrics yet\n"
    assert "parse messages" in flowctl.ok("top", "network/shop", "--since", "1h").out
    assert 'page "sales" not found' in flowctl("top", "page/shop/sales").err
    assert 'processor "mail2" not found' in flowctl("top", "processor/shop/mail2").err
    assert "has no charts" in flowctl("top", "call/1").err


@pytest.mark.slow
def test_alerts_are_listed_and_their_rules_are_changed_for_all_schedulers(flowctl: Command) -> None:
    assert flowctl("alerts", "--exit-code").code == 0
    wrong = flowctl("alerts", "set", "-", stdin="[queue-deep]\nabov = 1\n")
    assert wrong.code == 10
    assert 'stdin:2: queue-deep: invalid setting abov = 1 (did you mean "above"?)' in wrong.err
    flowctl.ok("alerts", "set", "-", stdin='[queue-deep]\nabove = "2k"\n')
    found = flowctl.ok("alerts", "rules", "--filter", "name=queue-deep", "--columns", "limit")
    assert found.out.split() == ["LIMIT", "above", "2k"]
    assert flowctl.ok("alerts", "rules", "--text").out == '[queue-deep]\nabove = "2k"\n'
    assert "alerts" in flowctl.ok("history", "-o", "jsonl", "--jq", ".action").out.split()
    with home(flowctl.home) as made:
        raised = Alert(
            rule="host-disk", kind="agent", network="", object="h1", severity="critical",
            at=made.clock.now(), value=97.0, sentence="agent h1: disk is 97%",
        )  # fmt: skip
        made.control.store.alerts.change([raised], [])
    assert flowctl("alerts", "--exit-code").code == 8
    assert flowctl.ok("ls", "alerts", "-o", "name").out == "host-disk:h1\n"
    assert "disk is 97%" in flowctl.ok("show", "alert/host-disk:h1").out
