"""The pictures of the cockpit in the README and the manual: real screens, as SVG in docs/pictures/.

`make screens` writes them.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from rich.segment import Segment

from flowctl.tui.widgets.textual_internals import cells
from tests import sample_cluster, screen, svg

FOLDER = Path(__file__).parents[1] / "docs" / "pictures"
_ID = re.compile(r'"?[0-9a-f]{32}"?')


class Shot(NamedTuple):
    """How to get to a screen from the start view."""

    steps: tuple[str, ...]
    """Keys, and commands that begin with a colon."""
    shows: str
    """A text that is on the screen when it is complete."""
    size: tuple[int, int] = (120, 40)


SHOTS = {
    "overview": Shot((), "orders"),
    "graph": Shot(("3",), "enrich"),
    "call": Shot((f":call call/{sample_cluster.id_of('call', 7)}",), "ValueError", (100, 28)),
}
"""By the name of the file."""


def picture(shown: screen.Screen, *, masked: bool = True) -> str:
    """Return the screen as an SVG; if `masked`, all IDs are the same."""
    rows = cells(shown.app.screen)
    return svg.write([_mask_ids(row) if masked else row for row in rows], shown.app.ansi_theme)


async def complete_picture(shown: screen.Screen, *, masked: bool = True) -> str:
    """Return the picture once it stays the same: the header and the panels read their data separately."""
    before = ""
    while (found := picture(shown, masked=masked)) != before:
        before = found
        await shown.pilot.pause(1.0)
    return found


def _mask_ids(row: list[Segment]) -> list[Segment]:
    return [
        Segment(_ID.sub(lambda id_: ("x" * 32).ljust(len(id_[0])), text), style)
        for text, style, _ in row
    ]


async def _take(file: Path, shot: Shot, shown: screen.Screen) -> None:
    for step in shot.steps:
        if step.startswith(":"):
            shown.main_screen.command_line.run(step)
        else:
            await shown.press(step)
        await shown.ready()
    await shown.until_shows(shot.shows)
    file.write_text(await complete_picture(shown, masked=False))


def write(folder: Path = FOLDER) -> None:
    """Write all pictures."""
    folder.mkdir(exist_ok=True)
    for name, shot in SHOTS.items():
        with TemporaryDirectory() as temporary, screen.home(Path(temporary) / "home") as home:
            sample_cluster.fill(home.control)
            home.play(partial(_take, folder / f"{name}.svg", shot), size=shot.size)


if __name__ == "__main__":
    write()
