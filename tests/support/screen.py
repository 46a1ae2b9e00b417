"""The cockpit for tests: a real state and a real embedded broker, a clock of the test's own, no daemons.

def test_x(home):
    async def play(screen):
        await screen.press("^", "+", "enter")
        await screen.until_says("scaled to")
    home.play(play)
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

from textual import events

from flowctl.base.config.settings import Settings, load
from flowctl.services.control import Control, open_control
from flowctl.services.networks import recipe_reading, recipes
from flowctl.tui.app import Cockpit, CockpitOptions
from flowctl.tui.main_screen import MainScreen
from tests.support.stores import NOON, migrate

TIMEOUT = 120.0
"""Seconds that anything may take on a loaded machine before a test calls it broken."""


PLAIN = CockpitOptions()


class StillClock:
    """A clock that stands until it is moved."""

    def __init__(self, at: datetime = NOON) -> None:
        self.at, self._monotonic = at, 1000.0

    def now(self) -> datetime:
        return self.at

    def monotonic(self) -> float:
        return self._monotonic

    def pass_by(self, seconds: float) -> None:
        self.at += timedelta(seconds=seconds)
        self._monotonic += seconds


class Screen:
    """A cockpit that runs, and what a person does with it."""

    def __init__(self, app: Cockpit, pilot: Any, clock: StillClock) -> None:
        self.app, self.pilot, self.clock = app, pilot, clock

    @property
    def main_screen(self) -> MainScreen:
        assert isinstance(self.app.screen, MainScreen)
        return self.app.screen

    async def press(self, *keys: str) -> None:
        """Press keys; a text of several characters that names no key is typed."""
        await self.pilot.press(*keys)
        await self._wait_until_handled()
        await self.pilot.pause()

    async def _wait_until_handled(self) -> None:
        """Wait until the screen has handled all keys and shows the result.

        The pilot waits until the process uses no CPU, which is also the case while it gets none.
        """
        done = asyncio.Event()
        # It takes the way of the keys, from the app to the screen, and so comes after them.
        self.app.post_message(
            events.Callback(callback=lambda: self.app.screen.call_after_refresh(done.set))
        )
        deadline = time.monotonic() + TIMEOUT
        while not done.is_set() and not self.app._exit:
            assert time.monotonic() < deadline, f"the keys are never handled\n{self.text}"
            await asyncio.sleep(0.001)

    async def type(self, text: str) -> None:
        """Type a text."""
        names = {" ": "space", "/": "slash", ":": "colon", ">": "greater_than_sign"}
        await self.press(*[names.get(char, char) for char in text])

    def lines(self) -> list[str]:
        """Return what is on the screen."""
        strips = self.app.screen._compositor.render_strips()
        return ["".join(part.text for part in strip).rstrip() for strip in strips]

    @property
    def heading(self) -> str:
        """The top border of the view, with its title and note."""
        return self.lines()[self.main_screen.view.region.y]

    def content(self) -> list[str]:
        """Return the lines within the frame of the view."""
        x, y, width, height = self.main_screen.view.region
        return [
            line[x + 1 : x + width - 1].rstrip() for line in self.lines()[y + 1 : y + height - 1]
        ]

    @property
    def message(self) -> str:
        """The message that is shown, with its lines joined."""
        return " ".join(line.text.strip() for line in self.main_screen.message.lines)

    @property
    def text(self) -> str:
        return "\n".join(self.lines())

    async def until[T](self, condition: Callable[[], T], what: str) -> T:
        """Return the first true value of a condition."""
        loop = asyncio.get_running_loop()
        deadline, pause = loop.time() + TIMEOUT, 0.01
        while not (value := condition()):
            assert loop.time() < deadline, f"{what}: never\n{self.text}"
            await self.pilot.pause(pause)
            pause = min(pause * 1.1, 0.1)  # looking takes time from what is waited for
        return value

    async def until_shows(self, text: str) -> None:
        """Wait until a text stands on the screen."""
        await self.until(lambda: text in self.text, f'"{text}" on the screen')

    async def until_gone(self, text: str) -> None:
        """Wait until a text stands on the screen no more."""
        await self.until(lambda: text not in self.text, f'no "{text}" on the screen')

    async def ready(self) -> None:
        """Wait until the view has shown a reading; the first one can come before the view has a size."""
        await self.until(lambda: self.main_screen.view.reading.at, "a reading")
        await self._wait_until_handled()
        await self.pilot.pause()

    async def read_again(self) -> None:
        """Wait for a reading that began after now: one that is under way may not know what is new."""
        view, begun = self.main_screen.view, list[Any]()
        await self.until(lambda: view._feed, "a feed")
        view.read_again()
        feed = view._feed
        assert feed is not None
        before, read = view.reading, feed.read

        def record_read(control: Control) -> Any:
            begun.append(None)
            begun[0] = read(control)
            return begun[0]

        feed.read = record_read
        feed.refresh()
        await self.until(
            lambda: begun and view.reading is not before and view.reading.value is begun[0],
            "another reading",
        )
        feed.read = read
        await self.pilot.pause()


class Home:
    """A folder with a state and a broker, filled by services."""

    def __init__(self, folder: Path, control: Control, clock: StillClock) -> None:
        self.folder, self.control, self.clock = folder, control, clock
        self.settings: Settings = control.settings

    def apply(self, values: dict[str, Any]) -> None:
        """Apply a recipe."""
        recipe = recipe_reading.from_values(values, "test")
        recipes.apply(self.control, recipes.plan(self.control, recipe))

    def play(
        self,
        act: Callable[[Screen], Awaitable[None]],
        *,
        size: tuple[int, int] = (100, 30),
        wishes: CockpitOptions = PLAIN,
        opener: Any = None,
        ready: bool = True,
    ) -> None:
        """Open the cockpit, act once the first view has a reading, and close it."""

        async def run() -> None:
            environ = {"TERM": "xterm-256color", "FLOWCTL_HOME": str(self.folder)}
            app = Cockpit(
                self.settings, wishes, clock=self.clock, ticks=False, environ=environ, opener=opener
            )
            async with app.run_test(size=size) as pilot:
                screen = Screen(app, pilot, self.clock)
                if ready:
                    await screen.ready()
                await act(screen)

        asyncio.run(run())


@contextlib.contextmanager
def home(folder: Path, **environ: str) -> Iterator[Home]:
    """Make a state and a broker in a folder."""
    clock = StillClock()
    settings = load({"FLOWCTL_HOME": str(folder), **environ})
    settings.paths.make()
    with open_control(settings, name="test", clock=clock) as control:
        migrate(control.store)
        yield Home(folder, control, clock)


def shop(names: Sequence[str] = ("parse", "store", "mail")) -> dict[str, Any]:
    """Return a recipe: a chain of processors, each with one socket `do`."""
    processors = {
        name: {"source": {"code": "def do(x): return x"}, "sockets": {"do": "do"}, "cpus": 2}
        for name in names
    }
    plugs = [f"{left}.do -> {right}.do" for left, right in pairwise(names)]
    return {"version": 1, "network": "shop", "processors": processors, "plugs": plugs}
