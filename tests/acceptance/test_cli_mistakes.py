"""What a person mistypes is refused, with its place and a remedy, and never taken for something else."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.model.networks.flow import Task
from flowctl.state.store import open_store
from tests.support.command import Command

RECIPE = """\
network: shop
processors:
  a:
    source: {code: "def go(x): return x"}
    sockets: {go: go, come: go}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "code", "expected"),
    [
        ("ls", 2, "which kind?"),
        ("ls processors -n nope", 4, 'network "nope" not found'),
        ("status -n nope", 4, 'network "nope" not found'),
        ("top -n nope", 4, 'network "nope" not found'),
        ("tree -n nope", 4, 'network "nope" not found'),
        ("queue ls -n nope", 4, 'network "nope" not found'),
        ("schedule ls -n nope", 4, 'network "nope" not found'),
        ("gate ls -n nope", 4, 'network "nope" not found'),
        ("alerts ls -n nope", 4, 'network "nope" not found'),
        ("errors nope", 4, 'processor "nope" not found'),
        ("ls processors --filter cpus>", 2, "concurrency>: a number is missing"),
        ("kill nope", 4, 'worker "nope" not found'),
        ("agent rm nope", 4, 'agent "nope" not found'),
        ("ls sockets --processor nope", 4, "try: flowctl ls processors"),
        ("ls workers --agent nope", 4, "try: flowctl ls agents"),
        ("ls calls --socket a.nope", 4, 'socket "a.nope" not found'),
        ("ls processors --status running", 2, "--status is for calls, runs, not for processors"),
        ("ls sockets --all", 2, "--all is for queues"),
        ("wait network nope", 4, 'network "nope" not found'),
        ("ls processors -o", 2, "requires an argument"),
        ("ls calls --since 99999999999d", 2, "exceeds 100 years"),
    ],
)
def test_usage_errors_are_reported(shop: Command, line: str, code: int, expected: str) -> None:
    answer = shop(*line.split())
    assert answer.code == code
    assert expected in answer.err
    assert answer.out == ""


@pytest.mark.parametrize("verb", ["show", "ls", "get"])
@pytest.mark.slow
def test_existing_objects_are_shown_despite_missing_ones(shop: Command, verb: str) -> None:
    answer = shop(verb, "processors", "nope", "a", "-o", "name")
    assert (answer.code, answer.out) == (3, "a\n")
    assert 'processor "nope" not found' in answer.err


def test_invalid_boolean_is_not_treated_as_false(shop: Command) -> None:
    answer = shop("stop", "a", FLOWCTL_READONLY="maybe")
    assert answer.code == 2
    assert 'FLOWCTL_READONLY: invalid boolean "maybe"' in answer.err


def test_help_works_as_a_subcommand(shop: Command) -> None:
    assert shop.ok("help", "queue", "peek").out == shop.ok("queue", "peek", "--help").out
    assert "\n  recover " in shop.ok("help", "--all").out
    assert "Did you mean 'errors retry'?" in shop("retry").err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "code", "expected"),
    [
        ("add network shop", 5, 'network "shop" already exists'),
        ("add processor b --code nope.py", 2, "cannot read nope.py: No such file"),
        ("add socket a.b --task go --payload 1", 2, "add --cron or --interval"),
        (
            "add socket a.b --task none",
            10,
            "network shop: processors.a.sockets.b.task: there is no",
        ),
        ("update socket a.go --interval 5s --no-schedule", 2, "not both"),
        ("update processor a --code /dev/null", 2, "is empty"),
        ("edit processor a", 2, "set EDITOR"),
        ("edit processor", 2, "flowctl edit processor NAME"),
        ("apply recipes/hello --plan x", 2, "give a recipe or --plan, not both"),
        ("history abc", 2, "expected a valid integer"),
        ("token add a --role boss", 2, "'--role': 'boss' is not one of"),
    ],
)
def test_contradictory_change_is_rejected(
    shop: Command, line: str, code: int, expected: str
) -> None:
    before = shop.ok("export").out
    answer = shop(*line.split(), EDITOR="", VISUAL="")
    assert answer.code == code
    assert expected in answer.err
    assert shop.ok("export").out == before


def test_unreadable_rules_are_invalid_input(shop: Command) -> None:
    answer = shop("alerts", "set", "-", stdin="[queue-deep\n")
    assert (answer.code, answer.out) == (10, "")
    assert "error: stdin:1: " in answer.err


def test_empty_name_matches_no_object(shop: Command) -> None:
    assert shop("agent", "stop", "").code == 4
    assert shop("agent", "rm", "", "-y").code == 4


def test_invalid_json_line_is_identified(shop: Command) -> None:
    answer = shop("send", "a.go", "-", "--each", stdin="1\n\nbad\n")
    assert (answer.code, answer.out) == (2, "")
    assert "line 3: the data is not JSON" in answer.err


def test_recipe_exported_as_json_is_a_valid_recipe(shop: Command) -> None:
    text = shop.ok("export", "-o", "json").out
    assert "nothing to change" in shop.ok("plan", "-", stdin=text).out


def test_undecodable_argument_is_reported(shop: Command) -> None:
    odd = os.fsdecode(b'"\xff"')
    assert "the data is not JSON" in shop("send", "a.go", odd).err
    assert "the data is not UTF-8 text" in shop("send", "a.go", odd, "--text").err
    assert "internal error" not in shop("show", "processor", odd).err


@pytest.mark.slow
def test_purging_an_empty_queue_records_no_change(shop: Command) -> None:
    before = shop.ok("history", "-o", "name").out
    shop.ok("queue", "purge", "a.go", "-y")
    assert shop.ok("history", "-o", "name").out == before


def test_confirmation_details_go_to_stderr(shop: Command) -> None:
    answer = shop("delete", "processor", "a")
    assert (answer.code, answer.out) == (2, "")
    assert "- processor a" in answer.err


def test_help_shows_option_values_and_complete_sentences(shop: Command) -> None:
    found = shop("queue", "--help", COLUMNS="60").out
    assert "..." not in found.partition("Commands:")[2]
    assert "--since TIME" in shop.ok("logs", "--help").out


def test_rejected_code_from_the_editor_is_preserved(shop: Command, tmp_path: Path) -> None:
    task = Task(name="go", processor="a", module="a", source="def go(x): return x\n")
    with closing(open_store(load(shop.environment).state)) as store:
        store.flows.save_tasks("shop", "a", (task,))
    result = shop("task", "edit", "a.go", EDITOR="sed -i s/return/retrun/", TMPDIR=str(tmp_path))
    assert result.code == 2
    assert Path(result.err.split()[-1]).read_text() == "def go(x): retrun x\n"
