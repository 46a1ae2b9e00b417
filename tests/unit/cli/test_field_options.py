"""Options of commands that fields of structs declare."""

from typing import Annotated, Any

import pytest
import typer
from msgspec import Struct
from typer.testing import CliRunner

from flowctl.cli.frame.options import field_options, with_given
from flowctl.errors import InvalidInput
from flowctl.model.declarations import CommandOption, RecipeKey


class Plan(Struct, frozen=True, kw_only=True):
    most: Annotated[int, RecipeKey("Most steps.", least=1), CommandOption(names="-m --most")] = 3
    hidden: Annotated[int, RecipeKey("In recipes only.")] = 0


class Job(Struct, frozen=True, kw_only=True):
    name: str
    concurrency: Annotated[int, RecipeKey("Concurrency.", name="concurrency"), CommandOption()] = 2
    delay: Annotated[float, RecipeKey("Delay."), CommandOption("Time, such as 5s.")] = 1.0
    tags: Annotated[tuple[str, ...], RecipeKey("Tags.", "text"), CommandOption()] = ()
    env: Annotated[dict[str, str], RecipeKey("Variables.", "variable"), CommandOption()] = {}
    note: Annotated[str, RecipeKey("Note."), CommandOption()] = ""
    plan: Annotated[Plan, RecipeKey("Plan.")] = Plan()


def run(job: Job, *words: str, is_new: bool = False) -> tuple[Job, str]:
    """Return the job after a command with these words, and what the command printed."""
    app, found = typer.Typer(add_completion=False, rich_markup_mode=None), [job]

    @app.command()
    @field_options(Job, "note own", is_new=is_new)
    def change(own: bool = False, **given: Any) -> None:
        found[0] = with_given(job, given, is_new=is_new)

    done = CliRunner().invoke(app, words)
    if isinstance(done.exception, InvalidInput):
        raise done.exception
    return found[0], done.output


def test_options_change_only_the_named_fields() -> None:
    job = Job(name="a", env={"A": "1", "B": "2"}, note="old", plan=Plan(hidden=7))
    words = ("--cpus", "5", "--delay", "1m", "--env", "A=", "--env", "C=3", "-m", "9")
    assert run(job, *words)[0] == Job(
        name="a",
        concurrency=5,
        delay=60.0,
        env={"B": "2", "C": "3"},
        note="old",
        plan=Plan(most=9, hidden=7),
    )
    assert run(job)[0] == job


def test_a_new_object_may_have_empty_variables() -> None:
    assert run(Job(name="a"), "--env", "A=", is_new=True)[0].env == {"A": ""}


def test_an_empty_value_clears_a_list_and_a_text() -> None:
    job = Job(name="a", tags=("x",), note="old")
    assert run(job, "--tags", "", "--note", "")[0] == Job(name="a")


def test_help_has_declared_texts_in_the_order_of_the_command() -> None:
    text = run(Job(name="a"), "--help")[1]
    places = [
        text.index(word) for word in ("--concurrency, --cpus", "-m, --most", "--note", "--own")
    ]
    assert places == sorted(places)
    assert "Time, such as 5s." in text
    assert "--hidden" not in text
    assert "default: 2" not in text
    assert "default: 2" in run(Job(name="a"), "--help", is_new=True)[1]


def test_a_malformed_value_is_refused() -> None:
    with pytest.raises(InvalidInput, match='invalid duration "soon"'):
        run(Job(name="a"), "--delay", "soon")
    with pytest.raises(InvalidInput, match="--env: expected KEY=VALUE"):
        run(Job(name="a"), "--env", "A")
    assert "greater than or equal to 1" in run(Job(name="a"), "-m", "0")[1]
