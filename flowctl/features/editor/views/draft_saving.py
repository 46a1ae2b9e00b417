"""Save a draft as a new recipe, in an existing recipe file, or as a diff of one."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from flowctl.base.config.paths import expand
from flowctl.errors import FlowError, InvalidInput
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks.changes import with_tone
from flowctl.recipe.editing.draft import Draft
from flowctl.services.networks.recipe_files import DIFFS, FileChange
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.tui.core import saving
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.networks import recipe_files, recipe_reading

Attempt = Callable[[Callable[[], None]], None]
"""Runs a function and reports its errors."""


def prompt_for_file(screen: PartScreen, draft: Draft, manager: str, attempt: Attempt) -> None:
    """Ask for the file to save a draft in.

    `manager` is the recipe that the network was applied from.
    """

    def on_answer(place: str) -> None:
        if place.strip():
            attempt(lambda: _save(screen, draft, place.strip()))

    start = manager if manager and _exists(manager) else f"{draft.network}.yaml"
    hint = f"add {DIFFS[0]} for a diff of the file"
    sign = "save the draft as a recipe to: "
    screen.open_prompt(Question(sign=sign, done=on_answer, start=start, hint=hint))


def _exists(place: str) -> bool:
    try:
        return expand(place).is_file()
    except FlowError:
        return False


def _save(screen: PartScreen, draft: Draft, place: str) -> None:
    screen.cockpit.refuse_remote("writing files")
    if place.endswith(DIFFS):
        recipe = place.removesuffix(Path(place).suffix)
        if not _exists(recipe):
            raise InvalidInput(f"there is no recipe {recipe}", remedy=f"enter FILE.yaml{DIFFS[0]}")
        file = saving.save(place, recipe_files.plan_change(draft, recipe).diff)
        screen.show_message(f"saved: {file}; to apply it: git apply {place}", Tone.GOOD)
    elif _exists(place):
        _change(screen, recipe_files.plan_change(draft, place))
    else:
        file = saving.save(place, recipe_reading.text(Recipe(spec=draft.spec, source="")))
        screen.show_message(f"saved: {file}", Tone.GOOD)


def _change(screen: PartScreen, change: FileChange) -> None:
    """Change a recipe file after a confirmation with the diff."""
    if change.after == change.before:
        screen.show_message(f"{change.file} contains these edits already", Tone.GOOD)
        return
    lines = [with_tone(row, row[:1]) for row in change.diff.splitlines()[2:]]
    screen.confirm(lines, partial(_write, screen, change), title=f"Change {change.file}?")


def _write(screen: PartScreen, change: FileChange) -> None:
    try:
        change.write()
    except FlowError as error:
        screen.show_message(error.message, Tone.BAD)
    else:
        screen.show_message(f"changed: {change.file}", Tone.GOOD)
