"""Keys in the graph editor, in a small and in a large network: CPU time, and the time until the picture.

The cockpit is a real process on a pseudo-terminal of 120x40.
"""

import statistics
import time
from functools import partial
from pathlib import Path

import psutil

from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from flowctl.services.networks import recipe_reading, recipes
from tests.bench.cockpit import SILENT, Terminal
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.bench.tables import EDITED
from tests.support import screen

PRESSES = 24
"""Number of key presses of each kind."""
KEYS = {"move": ("\x1b[C", "\x1b[D"), "scale": "+-", "undo": "u"}
"""The keys of each kind, which take turns; arrows follow a plug and go back."""
QUIET = 2.0
"""Seconds for which the CPU time without keys is measured; it is subtracted."""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure networks of both sizes."""
    for size in EDITED:
        notes.take(str(size), partial(edit, home / str(size), size))


def edit(home: Path, size: int) -> dict[str, float]:
    """Press keys in a draft of a network of this size; return the milliseconds of one press."""
    _fill(home, size)
    terminal = Terminal(home, (120, 40), "-c", ":graph shop")
    try:
        terminal.read(60.0, until=b"p000")
        terminal.read(1.0)
        terminal.press("v")  # from left to right, as the arrows of `KEYS` expect
        terminal.press("E")
        process = psutil.Process(terminal.process.pid)
        idle = _cpu(process)
        terminal.read(QUIET)
        idle = (_cpu(process) - idle) / QUIET
        found: dict[str, float] = {}
        for name, keys in KEYS.items():
            spent, began = _cpu(process), time.monotonic()
            waits = [terminal.press(keys[number % len(keys)]) for number in range(PRESSES)]
            if max(waits) >= SILENT:
                raise RuntimeError(f"a key of `{name}` changed nothing on the screen")
            terminal.read(0.5)
            spent = _cpu(process) - spent - idle * (time.monotonic() - began)
            found[f"{name}, CPU ms"] = 1000 * max(spent, 0.0) / PRESSES
            found[f"{name}, ms"] = 1000 * statistics.median(waits)
        return found
    finally:
        terminal.close()


def _fill(home: Path, size: int) -> None:
    settings = load({"FLOWCTL_HOME": str(home)})
    settings.paths.make()
    with open_control(settings, name="bench") as control:
        control.store.migrate()
        recipe = screen.shop([f"p{number:03}" for number in range(size)])
        recipes.apply(control, recipes.plan(control, recipe_reading.from_values(recipe, "bench")))


def _cpu(process: psutil.Process) -> float:
    return sum(process.cpu_times()[:2])
