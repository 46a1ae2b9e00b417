"""Whether a cockpit that is left open grows: hours of updates in minutes, and what it holds meanwhile.

    python -m tests.bench.growth [HOURS]
    python -m tests.bench.growth --real [MINUTES]

A reading a second of the clock, of other numbers each time, in all views in turn. What counts is what is
held: objects, blocks of Python, bytes of malloc. The resident memory also has what both keep in
reserve, the pages that SQLite keeps, up to 2 MB a connection, and here the test's own state and
broker, in the same process. `--real` watches a cockpit that is a process of its own, at the pace of the
wall clock.
"""

import ctypes
import itertools
import sqlite3
import sys
import tempfile
import threading
import time
from pathlib import Path

import psutil

from flowctl.services.control import Control
from flowctl.tui.core.view_history import History, ViewLocation
from tests.bench.cockpit import Terminal, filled_home, stir
from tests.support.growth import VIEWS, Afternoon, count_objects, hire, watch
from tests.support.screen import Screen, home, shop

HOURS, SECONDS, CLERKS, LINES = 8.0, 8, 6, 8


def sqlite_holds() -> int:
    """Return how many bytes SQLite holds in this process."""
    import _sqlite3

    assert sqlite3.sqlite_version
    return int(ctypes.CDLL(_sqlite3.__file__).sqlite3_memory_used())


class _MallInfo(ctypes.Structure):
    """What mallinfo(3) tells; only `hblkhd` and `uordblks` are read."""

    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in (
            "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks",
            "fordblks", "keepcost",
        )
    )  # fmt: skip


def malloc_holds() -> int:
    """Return how many bytes of malloc are in use in this process (glibc 2.33 and later)."""
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = _MallInfo
    info = mallinfo()
    return int(info.uordblks + info.hblkhd)


def report(hours: float) -> None:
    """Play so many hours and print what is held, a line every so often."""
    rounds = max(LINES, round(hours * 3600 / SECONDS / len(VIEWS)))
    with tempfile.TemporaryDirectory() as folder, home(Path(folder)) as here:
        here.apply(shop())
        afternoon = Afternoon(here)

        async def play(screen: Screen) -> None:
            hire(screen, CLERKS)
            await watch(screen, afternoon, 2, SECONDS)
            print_usage(screen, afternoon)
            for _ in range(LINES):
                await watch(screen, afternoon, rounds // LINES, SECONDS)
                print_usage(screen, afternoon)

        here.play(play, size=(80, 24))


def print_usage(screen: Screen, afternoon: Afternoon) -> None:
    """Print what is held now, but for where one was: that has a bound."""
    screen.main_screen.history = History(ViewLocation("overview"))
    objects, memory = sum(count_objects().values()), psutil.Process().memory_info()
    print(
        f"after {afternoon.seconds:6,} readings: {objects:,} objects, {sys.getallocatedblocks():,} blocks,"
        f" {malloc_holds() >> 10:,} KiB of malloc, of which SQLite {sqlite_holds() >> 10:,};"
        f" {memory.rss >> 10:,} KiB resident, of which files {memory.shared >> 10:,}",
        flush=True,
    )


def real(minutes: float) -> None:
    """Leave a real cockpit open for so long, on a terminal of its own, and print its memory once a minute."""
    with filled_home() as (folder, control):
        stop = threading.Event()
        acts = [threading.Thread(target=act, args=(control, stop)) for act in (stir, _clear)]
        for act in acts:
            act.start()
        terminal = Terminal(folder, (80, 24))
        terminal.read(30.0, until=b"connect")
        process, end = psutil.Process(terminal.process.pid), time.monotonic() + minutes * 60
        for number in itertools.count():
            if number % 10 == 0:
                memory = process.memory_full_info()
                print(
                    f"after {number:5,} views: {memory.uss >> 10:,} KiB of its own,"
                    f" {memory.rss >> 10:,} resident",
                    flush=True,
                )
            if time.monotonic() > end:
                break
            terminal.press('1~26^8"'[number % 7])
            terminal.read(6.0)
        terminal.close()
        stop.set()
        for act in acts:
            act.join()


def _clear(control: Control, stop: threading.Event) -> None:
    """Keep the queues from growing without end."""
    while not stop.wait(20.0):
        for plug in control.store.flows.plugs("big"):
            control.broker.purge(plug.queue)


if __name__ == "__main__":
    words = sys.argv[1:]
    if words[:1] == ["--real"]:
        real(float(words[1]) if len(words) > 1 else 60.0)
    else:
        report(float(words[0]) if words else HOURS)
