"""Draws faults and releases under a steady load, and checks the results and each time to recovery.

Each round has all `EVENTS` in a random order. The times come from the ledger of the functions.
"""

import sqlite3
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from random import Random

from flowctl import Flow
from flowctl.broker.connect import embedded_path
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.services.control import Control
from flowctl.services.networks import stable_versions
from tests.chaos.pairs import Servers, started_servers
from tests.chaos.recovery_shop import EXECUTORS, Orders, Shop, recorded_charges
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster, until

RATE = 5.0
"""Orders a second."""
GOALS = {
    "a call after a failure of on_start": 10.0,
    "a call beside one that kills its worker": 30.0,
    "the longest pause in a release that cannot be imported": 5.0,
    "a call after an outage of the broker": 10.0,
    "status after an outage of the broker": 10.0,
    "the retries on a canary": 10.0,
    "the runs of a withdrawn canary": 10.0,
    "a call on the code of a rollback": 20.0,  # the executors of a scaling are still starting
}
"""The most seconds that each may take."""


@dataclass
class Report:
    """The measured times, and all that was wrong."""

    accepted: int = 0
    seconds: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    problems: list[str] = field(default_factory=list)

    def lines(self) -> Iterator[str]:
        yield f"{self.accepted} orders, {len(self.problems)} problems"
        for name, times in self.seconds.items():
            yield f"{name}: at most {max(times):.1f} s in {len(times)}, goal {GOALS[name]:.0f} s"
        yield from self.problems


@dataclass
class Trial:
    """The events; each begins and ends with a healthy app."""

    shop: Shop
    control: Control
    orders: Orders
    random: Random
    rabbit: RabbitServer | None
    report: Report = field(default_factory=Report)
    interruptions: list[tuple[float, float]] = field(default_factory=list)
    """The periods in which a function may run without its outcome being recorded."""

    def failed_starts(self) -> None:
        began = time.time()
        self.shop.outage.touch()
        self.shop.command("restart", "tasks")
        until(lambda: self.shop.lines("refused", began), "a start fails")
        time.sleep(self._length())

        self.shop.outage.unlink()
        self._time_next_order("a call after a failure of on_start")

    def call_that_kills_its_worker(self) -> None:
        with self._interrupting() as began:
            call = self.shop.command("send", "crash").strip()
            until(lambda: self.shop.lines("crash", began), "the first crash")
            until(lambda: f"call {call}" in self._status(), "status names the call")
            self._await_next_order()
        self._note("a call beside one that kills its worker", self._longest_pause(began))
        self.shop.command("errors", "rm", call, "-y")

    def release_that_cannot_be_imported(self) -> None:
        began, stable, version = time.time(), self.shop.files, self._version()
        has_canary = self.random.random() < 0.5
        self.shop.release("--canary", "50%" if has_canary else "0", is_importable=False)
        if has_canary:
            until(lambda: not self.control.store.rollouts.active(), "the canary is withdrawn")
        else:
            until(lambda: "only_on_the_laptop" in self._status(), "status names the module")
            time.sleep(self._length())
            self.shop.command("restore", f"shop@{version}", "-y", "--wait")

        self.shop.files = stable
        self._await_next_order()
        pause = self._longest_pause(began)
        self._note("the longest pause in a release that cannot be imported", pause)

    def outage_of_the_broker(self) -> None:
        with self._interrupting():
            with self._broker_down():
                time.sleep(self._length())
            ended = time.time()
            self._time_next_order("a call after an outage of the broker")
            until(self._is_healthy, "status has no problems")
            self._note("status after an outage of the broker", time.time() - ended)

    def canary_that_repairs(self) -> None:
        began = time.time()
        self.shop.release("--wait", has_bug=True)
        until(lambda: len(self.shop.lines("failed", began)) >= 3, "orders fail")
        self.shop.release("--canary", "50%", has_bug=False)

        failed = {
            line.order for line in self.shop.lines("failed", began) if line.at < time.time() - 1
        }
        self.shop.command("errors", "retry", "--all", "-y")
        self._time_charges("the retries on a canary", failed)

        if self.control.store.rollouts.latest("shop", 1)[0].state is RolloutState.WITHDRAWN:
            self.report.problems.append(self.shop.command("rollout", "status"))
        self.shop.command("rollout", "promote")

        def is_repaired() -> bool:
            self.shop.cluster.invoke("errors", "retry", "--all", "-y")
            return {line.order for line in self.shop.lines("failed")} <= self._charged()

        self.await_health()
        until(is_repaired, "all failed orders are charged")

    def withdrawn_canary(self) -> None:
        began, stable = time.time(), self.shop.files
        version = self._version()
        canary = self.shop.release("--canary", "50%", has_check=True).number

        def on_canary() -> set[int]:
            return {
                line.order for line in self.shop.lines("order", began) if line.release == canary
            }

        def checked() -> set[int]:
            return {line.order for line in self.shop.lines("check", began)}

        until(on_canary, "the canary serves")
        self.shop.command("pause", "price")
        until(lambda: len(on_canary() - self._charged()) >= 3, "runs wait before the added step")

        ends = ("rollout", "abort"), ("restore", f"shop@{version}", "-y")
        self.shop.command(*self.random.choice(ends))
        self.shop.files = stable
        self.shop.command("resume", "price")
        self._time_charges("the runs of a withdrawn canary", on_canary())

        if unchecked := (on_canary() & self._charged()) - checked():
            self.report.problems.append(f"charged without the added step: {sorted(unchecked)}")

    def rollback(self) -> None:
        stable, version = self.shop.files, self._version()
        self.shop.release("--wait", variable=f"BANK_URL_{version}")
        self.shop.command("scale", f"tasks={EXECUTORS + 1}")
        self.shop.command("restore", f"shop@{version}", "-y")
        self.shop.files = stable

        ended = time.time()
        first, *_ = until(
            lambda: [
                line for line in self.shop.lines("charge", ended) if line.release == stable.number
            ],
            "the old code charges an order",
        )
        self._note("a call on the code of a rollback", first.at - ended)
        if self.control.store.flows.processor("tasks", "shop").spec.concurrency != EXECUTORS + 1:
            self.report.problems.append("the rollback has undone the scaling")
        self.shop.release("--wait")  # the revert, which also ends the scaling

    # Measuring

    def await_health(self) -> None:
        wait = "wait", "processor", "shop/tasks", "--timeout", "10s"
        until(lambda: self.shop.cluster.invoke(*wait).returncode == 0, "the processor is ready")
        self._await_next_order()

    def _length(self) -> float:
        """Draw the seconds for which a cause lasts."""
        return self.random.uniform(1, 4)

    def _version(self) -> int:
        return stable_versions.last_version(self.control, "shop")

    def _status(self) -> str:
        return self.shop.cluster.invoke("-n", "shop", "status").stdout

    def _is_healthy(self) -> bool:
        return "no problems" in self._status()

    def _charged(self) -> set[int]:
        return {line.order for line in self.shop.lines("charge")}

    def _note(self, name: str, seconds: float) -> None:
        self.report.seconds[name].append(seconds)
        if seconds > GOALS[name]:
            self.report.problems.append(f"{name} took {seconds:.1f} s")

    def _await_next_order(self) -> float:
        """Return the seconds until an order is charged that has not been accepted yet."""
        began, count = time.time(), self.orders.count_accepted()
        charges = until(
            lambda: [line for line in self.shop.lines("charge", began) if line.order >= count],
            "a new order is charged",
        )
        return charges[0].at - began

    def _time_next_order(self, name: str) -> None:
        self._note(name, self._await_next_order())

    def _time_charges(self, name: str, orders: set[int]) -> None:
        began = time.time()
        until(lambda: orders <= self._charged(), name)
        self._note(name, time.time() - began)

    def _longest_pause(self, since: float) -> float:
        times = [since, *sorted(line.at for line in self.shop.lines("charge", since))]
        return max(later - earlier for earlier, later in pairwise(times))

    @contextmanager
    def _interrupting(self) -> Iterator[float]:
        began = time.time()
        yield began
        self.interruptions.append((began - 1, time.time()))

    @contextmanager
    def _broker_down(self) -> Iterator[None]:
        if self.rabbit:
            self.rabbit.kill()
            yield
            self.rabbit.start()
            return

        # The embedded broker is a file, which another program can lock.
        path = embedded_path(self.control.settings.broker)
        with closing(sqlite3.connect(path, timeout=60, autocommit=True)) as database:
            database.execute("BEGIN EXCLUSIVE")
            yield

    def check_results(self) -> None:
        """Compare the ledger and the records with the accepted orders."""
        accepted = Counter(self.orders.accepted.keys())
        self.report.accepted = len(accepted)
        until(lambda: recorded_charges(self.control) >= accepted, "all is charged", pause=0.5)
        if doubled := recorded_charges(self.control) - accepted:
            self.report.problems.append(f"further results for the orders {sorted(doubled)}")

        certain = Counter(
            line.order
            for line in self.shop.lines("charge")
            if not any(began <= line.at <= ended for began, ended in self.interruptions)
        )
        if twice := certain - accepted:
            self.report.problems.append(f"charged twice without a crash: {sorted(twice)}")
        if again := Counter(line.order for line in self.shop.lines("failed")) - accepted:
            self.report.problems.append(f"retried on the code that had failed: {sorted(again)}")


EVENTS = (
    Trial.failed_starts,
    Trial.call_that_kills_its_worker,
    Trial.release_that_cannot_be_imported,
    Trial.outage_of_the_broker,
    Trial.canary_that_repairs,
    Trial.withdrawn_canary,
    Trial.rollback,
)


def run(
    pair: str,
    home: Path,
    *,
    seed: int,
    seconds: float = 0.0,
    servers: Servers | None = None,
    log: Callable[[str], None] = lambda _line: None,
) -> Report:
    """Run one whole round, and further events until `seconds` have passed."""
    with ExitStack() as stack:
        rabbit, urls = None, {}
        if pair == "servers":
            rabbit, postgres = servers or stack.enter_context(started_servers())
            urls = {"broker": rabbit.url, "state": postgres.migrated_database()}
        cluster = Cluster(home, slots=EXECUTORS + 1, **urls)
        stack.callback(cluster.stop)

        shop = Shop(cluster.start())
        cluster.flowctl("secret", "new-key")
        shop.release("--wait")
        control = stack.enter_context(cluster.control())
        flow = Flow("shop", state=control.settings.state, broker=control.settings.broker)
        orders = Orders(control, stack.enter_context(flow), RATE)
        trial = Trial(shop, control, orders, Random(seed), rabbit)

        orders.start()
        stack.callback(orders.stopping.set)
        began = time.monotonic()
        for number, event in enumerate(_rounds(trial.random)):
            if number >= len(EVENTS) and time.monotonic() - began >= seconds:
                break
            trial.await_health()
            log(f"{time.monotonic() - began:.0f} s: {event.__name__.replace('_', ' ')}")
            event(trial)

        orders.stopping.set()
        orders.join()
        trial.check_results()
        return trial.report


def _rounds(random: Random) -> Iterator[Callable[[Trial], None]]:
    while True:
        yield from random.sample(EVENTS, len(EVENTS))
