"""The app, the load and the ledger of `recoveries.py`."""

import time
from collections import Counter
from contextlib import chdir
from dataclasses import dataclass, replace
from typing import NamedTuple

from msgspec import structs

from flowctl import Flow
from flowctl.errors import Unavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.chaos.runner import Producer
from tests.support.cluster import Cluster

EXECUTORS = 10
_SOURCE = """
import os, time
from flowctl import App, Composition
{imports}
app = App("shop", concurrency={executors}, env_file={env_file!r})

def note(word, n=0):
    with open({ledger!r}, "a") as file:
        file.write(f"{{time.time()}} {{word}} {{n}} {release.number}\\n")

@app.on_start
def connect():
    if os.path.exists({outage!r}):
        note("refused")
        raise ConnectionError("the database of the shop is restarting")

@app.task
def order(n: int) -> Composition[int]:
    note("order", n)
    return {steps}

@app.task
def price(n: int) -> int:
    if n % 5 == 0:
        if {release.has_bug}:
            note("failed", n)
            raise KeyError("currency")
        time.sleep(0.2)
    return n

@app.task
def charge(n: int) -> int:
    os.environ["{release.variable}"]
    note("charge", n)
    return n

@app.task
def crash() -> None:
    note("crash")
    os.kill(os.getppid(), 9)  # as the kernel does for lack of memory
    time.sleep(60)
"""
_MISSING_MODULE = "if not __file__.endswith('laptop/shop.py'): __import__('only_on_the_laptop')"
_CHECK = """
@app.task
def check(n: int) -> int:
    note("check", n)
    return n
"""


@dataclass(frozen=True)
class Release:
    """The files of one release."""

    number: int = 0
    variable: str = "BANK_URL"
    has_bug: bool = False
    """Whether every fifth order fails."""
    has_check: bool = False
    """Whether orders pass a further step."""
    is_importable: bool = True


class Line(NamedTuple):
    """One execution, as a function has noted it."""

    at: float
    word: str
    order: int
    release: int


class Shop:
    """The project, and the commands of its developer."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.outage = cluster.home / "outage"
        """While this file exists, `on_start` fails."""
        self.files = Release()
        self._folder = cluster.home / "laptop"
        self._ledger = cluster.home / "ledger"
        self._releases = 0
        self._folder.mkdir()
        self._ledger.touch()

    def command(self, *words: str) -> str:
        return self.cluster.flowctl("-n", "shop", *words)

    def release(self, *options: str, **changes: object) -> Release:
        """Change the files, and apply them."""
        self._releases += 1
        self.files = replace(self.files, number=self._releases, **changes)
        env_file = self.cluster.home / "shop.env"
        env_file.write_text(f"{self.files.variable}=https://bank.example\n")

        source = _SOURCE.format(
            release=self.files,
            imports="" if self.files.is_importable else _MISSING_MODULE,
            steps=f"price.s(n) {'| check ' * self.files.has_check}| charge",
            executors=EXECUTORS,
            env_file=str(env_file),
            ledger=str(self._ledger),
            outage=str(self.outage),
        )
        (self._folder / "shop.py").write_text(source + _CHECK * self.files.has_check)

        with chdir(self._folder):
            done = self.cluster.invoke("apply", "shop:app", "-y", *options)
        assert done.returncode == 0, done.stderr
        return self.files

    def lines(self, word: str, since: float = 0.0) -> list[Line]:
        """Return the executions of a kind since a time, in their order."""
        rows = (row.split() for row in self._ledger.read_text().split("\n")[:-1])
        lines = (Line(float(at), kind, int(n), int(release)) for at, kind, n, release in rows)
        return [line for line in lines if line.word == word and line.at >= since]


class Orders(Producer):
    """Sends numbered orders; after an error, it sends the same order again with its key."""

    noun = "orders"

    def __init__(self, control: Control, flow: Flow, rate: float) -> None:
        super().__init__(control, 1 / rate)
        self._flow = flow
        self.accepted: dict[int, float] = {}
        """When each was accepted."""

    def send(self, turn: int) -> None:
        while turn not in self.accepted:
            try:
                self._flow["tasks.order"].send(turn, key=f"order-{turn}")
            except Unavailable:
                time.sleep(0.2)
            else:
                self.accepted[turn] = time.time()

    def count_accepted(self) -> int:
        return len(self.accepted)


def recorded_charges(control: Control) -> Counter[int]:
    """Return how many results of `charge` each order has."""
    calls = control.store.traffic.calls
    finished = CallFilter(socket="tasks.charge", status=(CallStatus.FINISHED,), ascending=True)
    charges = Counter[int]()
    while page := calls.page(structs.replace(finished, limit=500, offset=charges.total()))[0]:
        results = calls.small_results([call.id for call in page], most=20)
        assert len(results) == len(page), "each finished call has a result"
        charges.update(int(result.body) for result in results)
    return charges
