"""Hours of the cockpit in minutes: its clock is moved, every reading is of other numbers, and what it
holds is counted.
"""

import functools
import gc
import json
import threading
import weakref
from collections import Counter
from datetime import timedelta
from types import BuiltinMethodType

from textual.cache import FIFOCache, LRUCache

from flowctl.model.states import ProcessorStatus
from flowctl.planning.health import Health
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.state.db.database import Database
from tests.support import stores
from tests.support.screen import TIMEOUT, Home, Screen

VIEWS = ("graph", "queues", "logs", "events", "overview", "processors")
NAMES = ("parse", "store", "mail")


class Afternoon:
    """A cluster in which something is different at every moment."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self.seconds = 0
        flows = home.control.store.flows
        queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))

    def go_on(self) -> None:
        """Let a second pass: a status and a number change, a line is logged, a message comes and goes."""
        self.seconds += 1
        self._home.clock.pass_by(1.0)
        control, number = self._home.control, self.seconds
        running = 1 + number % 2
        seen = {
            ("shop", name): Health(status=ProcessorStatus.RUNNING, deployed=2, running=running)
            for name in NAMES
        }
        control.store.flows.record_health(seen)
        if number % 2:
            message = stores.outgoing(f"m{number}", "shop.parse.do", origin="")
            control.broker.publish([message])
        else:
            control.broker.purge("shop.parse.do")
        self._log(control, number)

    def _log(self, control: Control, number: int) -> None:
        at = (control.clock.now() - timedelta(milliseconds=10)).isoformat()
        record = {"at": at, "level": "info", "logger": "flowctl", "message": f"line {number}"}
        file = control.settings.paths.logs / "schedulerd.log"
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a") as stream:
            stream.write(json.dumps(record) + "\n")


async def watch(screen: Screen, afternoon: Afternoon, rounds: int, seconds: int) -> None:
    """Go through all views again and again; look at each for some seconds, a reading a second."""
    for word in VIEWS * rounds:
        screen.main_screen.command_line.run(word)
        await screen.until(lambda word=word: screen.main_screen.view.view_name == word, word)  # type: ignore[misc]
        await screen.ready()
        for _ in range(seconds):
            afternoon.go_on()
            await screen.read_again()
            screen.main_screen.tick()


def hire(screen: Screen, number: int) -> None:
    """Start this many threads, as the number that views need varies."""
    here = threading.Barrier(number)
    for _ in range(number):
        screen.main_screen.threads.submit(lambda _control: here.wait(TIMEOUT) and None)


def count_objects() -> Counter[str]:
    """Count what is alive, by type, without what has a bound of its own and is filled little by little."""
    for item in _objects():
        _empty(item)
    gc.collect()
    return Counter(type(item).__qualname__ for item in _objects() if not _is_bounded(item))


def _objects() -> list[object]:
    """Return what is alive, except the lazy objects that other tests have imported: `isinstance` evaluates them."""
    objects = gc.get_objects()
    kinds = {id(type(item)): type(item) for item in objects}
    lazy = {
        key
        for key, kind in kinds.items()
        if any("__class__" in vars(base) for base in kind.__mro__[:-1])
    }
    return [item for item in objects if id(type(item)) not in lazy]


def _empty(item: object) -> None:
    """Empty a cache that has a bound; one without is counted."""
    if isinstance(item, functools._lru_cache_wrapper):
        if item.cache_parameters()["maxsize"] is not None:
            item.cache_clear()
    elif isinstance(item, LRUCache | FIFOCache):
        item.clear()
    elif isinstance(item, Database):
        # SQL by the shape of the statement: a shape that is first used late adds some 20 tuples.
        item.statements.clear()


def _is_bounded(item: object) -> bool:
    """Return whether the number of such objects says nothing about a leak.

    Locks and their conditions hold built-in methods, which are counted with them. A connection of sqlite3
    keeps up to 128 statements, and 200 references to cursors that are gone.
    """
    if isinstance(item, weakref.ReferenceType):
        return item() is None
    return isinstance(item, BuiltinMethodType) or type(item).__qualname__ == "Statement"


def growth_by_type(before: Counter[str], after: Counter[str], slack: int) -> dict[str, int]:
    """Return by how many objects each type grew, for types that grew by more than `slack`."""
    growth = {name: count - before[name] for name, count in after.items()}
    return {name: more for name, more in growth.items() if more > slack}
