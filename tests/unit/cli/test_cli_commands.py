"""The table of commands and the commands behind it."""

import pytest
import typer

from flowctl.cli.app import app
from flowctl.cli.command_list import COMMANDS, DAILY
from flowctl.cli.frame.lazy import load


@pytest.mark.parametrize("name", COMMANDS)
@pytest.mark.slow
def test_every_command_exists_and_has_help(name: str) -> None:
    command = load(COMMANDS[name], name)
    ctx = typer.Context(command, info_name=name)
    assert f"Usage: {name}" in command.get_help(ctx)
    assert command.help


def test_every_subcommand_has_help() -> None:
    groups = [load(place, name) for name, place in COMMANDS.items()]
    inner = [one for group in groups for one in getattr(group, "commands", {}).values()]
    assert len(inner) > 20
    assert [one.name for one in inner if not one.help] == []


def test_the_short_help_fits_one_screen_and_names_only_commands() -> None:
    root = typer.main.get_command(app)
    lines = root.get_help(typer.Context(root, info_name="flowctl")).splitlines()
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80
    daily = {name for column in DAILY for section in column.values() for name in section}
    assert daily < COMMANDS.keys()
    assert {name for name in daily if not any(f"  {name} " in line for line in lines)} == set()


def test_the_full_help_names_every_command_once() -> None:
    root = typer.main.get_command(app)
    text = root.full_help(typer.Context(root, info_name="flowctl"))
    for name, place in COMMANDS.items():
        assert text.count(f"\n  {name} ") == (0 if place.hidden else 1), name


def test_every_option_has_help() -> None:
    commands = [load(place, name) for name, place in COMMANDS.items()]
    inner = [one for group in commands for one in getattr(group, "commands", {}).values()]
    silent = [
        f"{command.name} {option.opts[0]}"
        for command in [*commands, *inner]
        for option in command.params
        if option.param_type_name == "option" and not getattr(option, "help", None)
    ]
    assert silent == []
