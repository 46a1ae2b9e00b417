"""The pictures of the cockpit in the README and the manual: `flowctl demo` as it runs, as SVG in docs/pictures/.

`make screens` writes them, which takes about three minutes. Use an idle machine: its load is in the pictures.
"""

import asyncio
import getpass
import os
import re
import socket
import tempfile
from pathlib import Path
from typing import NamedTuple

from rich.segment import Segment

from flowctl.base.config.settings import Settings
from flowctl.services.local import demo
from flowctl.tui.app import Cockpit
from flowctl.tui.widgets.textual_internals import cells
from tests.support import screen, svg

FOLDER = Path(__file__).parents[1] / "docs" / "pictures"
_ID = re.compile(r'"?[0-9a-f]{32}"?')
_TRAFFIC = 90.0
"""Seconds for which the demo runs before the first picture."""
_READING = 4.0
"""Seconds for the panels of a view to read their data."""


class Shot(NamedTuple):
    """How to get to a screen from the previous one."""

    steps: tuple[tuple[str, str], ...]
    """Keys, each with a text that is on the screen when they have had their effect."""
    size: tuple[int, int] = (120, 40)


SHOTS = {
    "graph": Shot((("2", "bottleneck"), ("n", "KeyError"))),
    "failure": Shot((("m", "list all"),), (100, 24)),
    "timeline": Shot((("4", "PROGRESS"), ("tab tab", "its input"), ("enter", "TOOK")), (120, 24)),
    "run": Shot((("p", "failed"),), (120, 24)),
    "overview": Shot((("1", "throughput"),)),
    "monitor": Shot((("%", "p50"),)),
}  # fmt: skip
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


async def _take(shot: Shot, shown: screen.Screen) -> str:
    await shown.pilot.resize_terminal(*shot.size)
    for keys, text in shot.steps:
        await shown.press(*keys.split())
        await shown.until_shows(text)
    await asyncio.sleep(_READING)
    await shown.until(lambda: not shown.message, "no message")
    for private in (socket.gethostname(), getpass.getuser(), shown.app.settings.paths.data.parent):
        assert not re.search(rf"(?<!\w){re.escape(str(private))}\b", shown.text), shown.text
    return picture(shown, masked=False)


async def _write(settings: Settings, folder: Path) -> None:
    app = Cockpit(settings, environ={"TERM": "xterm-256color"})
    async with app.run_test(size=(120, 40)) as pilot:
        shown = screen.Screen(app, pilot, screen.StillClock())
        await asyncio.sleep(_TRAFFIC)
        for name, shot in SHOTS.items():
            (folder / f"{name}.svg").write_text(await _take(shot, shown))
            print(f"wrote {name}.svg")


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as cache:
        os.environ["FLOWCTL_CACHE"] = cache  # tracebacks have its path, which would name the user
        with demo.running(print) as running:
            asyncio.run(_write(running, FOLDER))
