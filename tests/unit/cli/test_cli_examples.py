"""The examples at the end of `flowctl COMMAND --help` are command lines that flowctl accepts."""

import shlex
from collections.abc import Iterator
from itertools import takewhile
from typing import Any

import pytest
import typer

from flowctl.cli.app import COMMANDS
from flowctl.cli.frame.lazy import load
from tests.support import advice


def commands(command: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield a command and its subcommands."""
    yield path, command
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from commands(subcommand, f"{path} {name}")


PUBLIC = {
    path: command
    for name, place in COMMANDS.items()
    if place.module != "flowctl.features.hosts.commands.resident"
    for path, command in commands(load(place, name), name)
}
"""All commands except those that only `flowctl host` runs."""


def parse_line(line: str) -> Any:
    """Return the command that a line runs, after parsing all of its arguments up to a pipe or file."""
    program, *words = takewhile(lambda word: word not in ("|", "<", ">"), shlex.split(line))
    assert program == "flowctl"
    return advice.parse(words).command


def test_the_tree_of_commands_is_complete() -> None:
    assert len(PUBLIC) > 90


@pytest.mark.parametrize("path", PUBLIC)
@pytest.mark.slow
def test_the_help_of_a_command_ends_with_valid_examples(path: str) -> None:
    command = PUBLIC[path]
    text = command.get_help(typer.Context(command, info_name=path))
    _, heading, examples = text.partition("\nExamples:\n")
    assert heading, f"add `epilog` to the declaration of {path}"
    lines = examples.splitlines()
    assert len(lines) in (1, 2)
    for line in lines:
        assert line.startswith("  flowctl ")
        run = parse_line(line)
        own = [item for _, item in commands(command, path) if item.callback]
        assert run.callback.__wrapped__ in [item.callback.__wrapped__ for item in own], line


def test_an_example_with_an_unknown_option_or_argument_is_refused() -> None:
    for line in ("flowctl scale price=4 --speed 3", "flowctl undo 1 2", "flowctl queue look x"):
        with pytest.raises(typer.TyperException):
            parse_line(line)
