"""`--dry-run` writes nothing: every command that has it is found and run with arguments that matter."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl.base.config.settings import load as load_settings
from flowctl.cli.command_list import COMMANDS
from flowctl.cli.frame.lazy import load
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.values import Value
from flowctl.services.calls import calls
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.editing import library
from flowctl.services.maintenance import database
from flowctl.services.networks import recipes, sockets
from flowctl.services.queues import queues, trash
from tests.support import stores
from tests.support.command import Command
from tests.support.screen import home, shop

EXAMPLES: dict[str, list[list[str]]] = {
    "restore": [["shop@1", "-y"]],
    "replay": [["--ran-by", "shop/parse@1", "-y"]],
    "schedule backfill": [["store.do", "--from", "3d"]],
    "library insert": [["webhook", "--into", "shop"]],
    "library update": [["mine", "-y"]],
    "gc": [
        ["--keep", "calls=14d"],
        ["--keep", "journal=1s", "events", "journal"],
        ["--older-than", "0", "-y"],
    ],
}
"""Arguments with which each command changes something when `--dry-run` is left out."""


def leaves(command: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Go through the commands at the ends of the tree."""
    below = getattr(command, "commands", {})
    if not below:
        yield path, command
    for name, item in below.items():
        yield from leaves(item, f"{path} {name}")


def dry() -> list[str]:
    """Return the commands that have the option."""
    found = [leaf for name, place in COMMANDS.items() for leaf in leaves(load(place, name), name)]
    return [path for path, item in found if any("--dry-run" in p.opts for p in item.params)]


def full_state(control: Control) -> dict[str, Any]:
    """Return all that a command could change: tables, messages, files of the home."""
    rows = [*queues.list_queues(control), *trash.list_trash(control)]
    files = control.settings.paths.config.parent.rglob("*")
    kept = [file for file in files if file.is_file() and ".db" not in file.name]
    return {
        "tables": database.dump(control),
        "queues": {row.name: queues.all_messages(control, row.name) for row in rows},
        "files": {str(item): item.read_bytes() for item in kept},
    }


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """A home in which there is something to remove, to keep and to move."""
    with home(tmp_path / "home") as made:
        recipe = shop()
        recipe["processors"]["store"]["sockets"] = {"do": {"task": "do", "cron": "@daily"}}
        made.apply(recipe)
        control = made.control.for_user("cli", "flowctl test")
        socket = sockets.find(control, "parse.do")
        calls.send(control, socket, [calls.json_payload("1"), calls.json_payload("2")])
        queues.purge(control, "shop.parse.do")
        calls.send(control, socket, [calls.json_payload("3")])
        control.store.traffic.recorder.commit([stores.finished_commit("a" * 32)])
        ran = stores.call("b" * 32, socket="parse.do", version=1)
        control.store.traffic.recorder.commit([Finished(call=ran, given=keep(Value(b"1")))])
        processors.scale(control, "parse", "5")
        processors.scale(control, "parse", "6")
        library.add(control, "parser", ["parse"])
        recipes.apply(control, library.plan_insert(control, "parser", "shop", "mine"))
        processors.scale(control, "parse", "7")
        library.add(control, "parser", ["parse"])
    return Command(tmp_path / "home")


def test_every_command_with_a_dry_run_is_tried() -> None:
    # `host passwd` needs servers and hosts: tests/acceptance/test_host_passwords.py tries it.
    # `recover` needs a backup and an empty cluster: tests/acceptance/test_backup_files.py tries it.
    assert set(dry()) - {"host passwd", "recover"} == EXAMPLES.keys()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "arguments"),
    [(name, example) for name, examples in EXAMPLES.items() for example in examples],
)
def test_a_dry_run_writes_nothing(flowctl: Command, command: str, arguments: list[str]) -> None:
    with open_control(load_settings(flowctl.environment), name="test") as control:
        before = full_state(control)
        flowctl.ok(*command.split(), *arguments, "--dry-run")
        assert full_state(control) == before
        flowctl.ok(*command.split(), *arguments)
        assert full_state(control) != before, "the arguments change something"
