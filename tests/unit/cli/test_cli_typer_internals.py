"""The private parts of typer that flowctl uses: these tests fail if a release of typer changes them."""

from typing import Annotated

import pytest
import typer

from flowctl.cli.frame.typer_internals import (
    completion_script,
    failed_command,
    type_label,
)

app = typer.Typer(add_completion=False, rich_markup_mode=None)


@app.command()
def scale(
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="Processors.")],
    count: int = 1,
    note: str = "",
) -> tuple[list[str], int, str]:
    return names, count, note


COMMAND = typer.main.get_command(app)


def test_usage_error_names_its_command() -> None:
    with pytest.raises(typer.TyperException) as caught:
        COMMAND.make_context("scale", ["a", "--unknown"])
    assert failed_command(caught.value) == "scale"
    assert failed_command(typer.TyperException("without a command")) == ""


@pytest.mark.parametrize(
    ("shell", "start"),
    [("bash", "_demo_completion()"), ("zsh", "#compdef demo"), ("fish", "complete --command demo")],
)
def test_completion_script_calls_the_program(shell: str, start: str) -> None:
    script = completion_script("demo", "_DEMO_COMPLETE", shell)
    assert script.startswith(start)
    assert f"_DEMO_COMPLETE=complete_{shell}" in script


def test_type_labels_of_options() -> None:
    labels = [type_label(option, typer.Context(COMMAND)) for option in COMMAND.params[1:]]
    assert labels == ["<int>", "<str>"]


def test_values_are_converted_where_needed() -> None:
    assert COMMAND.main(["a", "b", "--count", "3"], standalone_mode=False) == (["a", "b"], 3, "")
    with pytest.raises(typer.BadParameter):
        COMMAND.make_context("scale", ["a", "--count", "many"])
    with pytest.raises(typer.BadParameter) as caught:
        COMMAND.make_context("scale", [])
    assert caught.value.format_message().startswith("Missing argument 'NAME")


def test_conversion_is_replaced() -> None:
    modules = {parameter.process_value.__module__ for parameter in COMMAND.params}
    assert modules == {type_label.__module__}
