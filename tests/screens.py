"""docs/screens.md: what every view looks like, as text, made from the pictures that the tests compare.

`make screens` writes the pictures and the page anew.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from flowctl.tui.core.view import View
from flowctl.tui.views import VIEWS
from tests import svg

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "screens.md"
PICTURES = ROOT / "tests" / "tui" / "pictures"
BOXES = {
    "help": "`?` explains the keys of the current view.",
    "palette": "`;` finds any action by name, and shows its key and the command that does the same.",
    "marked": "`space`, `V` and `*` mark objects. Marked objects that a filter hides are counted.",
    "staged": "`+` and `-` stage a change of concurrency. Enter applies it, Esc discards it.",
    "beside": "`|` shows details, logs or charts of the selected object beside the view; on a wide screen, to the right.",
    "draft": "In the graph, `A` adds a processor and `C` connects it. Enter applies all edits as one change.",
    "form": "`S` changes any setting in a form.",
    "dialog": "Changes that are hard to undo need a confirmation. Enter alone means no.",
}
_INTRO = """# Cockpit views

Every view of `flowctl ui` at 80x24 and 200x50 characters, without colours ([the pictures](../tests/tui/pictures/) have
them) and without repeated empty lines. The data is an example: two networks and three hosts, one of which does not
respond. [The cockpit](operating.md#the-cockpit) describes the most important keys.

`make screens` generates this page.
"""
_EMPTY = re.compile(r"(?:[ ]*\n){3,}")


def page() -> str:
    """Return the whole page."""
    return "\n".join([_INTRO, *_views(), *_boxes()])


def _views() -> Iterator[str]:
    keyed = sorted((view for view in VIEWS if view.key), key=lambda view: view.key)
    for view in (*keyed, *(view for view in VIEWS if not view.key)):
        shots = [PICTURES / f"{view.word}-{size}-dark.svg" for size in ("80x24", "200x50")]
        if all(shot.exists() for shot in shots):
            yield f"## {view.word.capitalize()}\n\n{view.words}. {_way(view)}\n"
            yield from map(_text_of, shots)


def _way(view: type[View]) -> str:
    if view.key:
        return f"`{view.key}` or `:{view.word}`."
    return f"`:{view.word} KIND/NAME`." if view.needs else f"`:{view.word}`."


def _boxes() -> Iterator[str]:
    yield "## Keys, marks and questions\n"
    for name, words in BOXES.items():
        yield f"{words}\n"
        yield _text_of(PICTURES / f"{name}-80x24-dark.svg")


def _text_of(shot: Path) -> str:
    """Return the text of a picture."""
    lines = "\n".join(line.rstrip() for line in svg.read(shot.read_text()))
    return f"```text\n{_EMPTY.sub(chr(10) * 2, lines + chr(10)).rstrip()}\n```\n"


def write() -> None:
    """Write the page."""
    PAGE.write_text(page())


if __name__ == "__main__":
    write()
