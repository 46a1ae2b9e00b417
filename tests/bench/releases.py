"""Canaries under load, side by side and with a ledger; the scheduler is killed once. Then simulated releases."""

import json
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from flowctl import Flow
from flowctl.base import exit_codes
from flowctl.planning.verdict import Action
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.support import releases as simulated
from tests.support.cluster import until

RATE = 50
KILL_AFTER = 12.0
"""Seconds after the start of the releases."""
CODE = """
import random, time
def total(number):  # {version}
    time.sleep({seconds} * random.lognormvariate(0, 0.5))
    if random.random() < {failures}:
        raise ValueError(number)
    with open({ledger!r}, "a") as ledger:
        ledger.write(f"{{number}}\\n")
"""
RELEASES = {
    "fails every call": ((0.0, 0.01), (1.0, 0.01)),
    "fails 5 %": ((0.01, 0.01), (0.05, 0.01)),
    "three times slower": ((0.0, 0.01), (0.0, 0.03)),
    "equally good": ((0.0, 0.01), (0.0, 0.01)),
}
"""The part of failing calls and the median seconds, of the old and the new version."""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on the embedded pair; the verdict does not depend on the servers."""
    cluster = Cluster(home, slots=2 * len(RELEASES)).start()
    try:
        releases = {name: _Release(cluster, f"shop{n}") for n, name in enumerate(RELEASES)}
        for name, release in releases.items():
            assert release.apply("old", *RELEASES[name][0]) == 0
        with ThreadPoolExecutor(len(RELEASES)) as pool:
            ends = {
                name: pool.submit(one.run, *RELEASES[name][1]) for name, one in releases.items()
            }
            threading.Event().wait(KILL_AFTER)
            cluster.daemons["s1"].kill()
            for name, end in ends.items():
                notes.take(name, end.result)
    finally:
        cluster.stop()
    notes.take("100 simulated releases of equal code", _simulate)


class _Release:
    def __init__(self, cluster: Cluster, network: str) -> None:
        self._cluster, self._network = cluster, network
        self._ledger = cluster.home / f"{network}.ledger"
        self._ledger.touch()

    def apply(self, version: str, failures: float, seconds: float, *options: str) -> int:
        ledger = str(self._ledger)
        code = CODE.format(version=version, failures=failures, seconds=seconds, ledger=ledger)
        price = {"source": {"code": code}, "sockets": {"total": "total"}, "concurrency": 2}
        recipe = json.dumps({"network": self._network, "processors": {"price": price}})
        return self._cluster.invoke("apply", "-", "--wait", *options, stdin=recipe).returncode

    def run(self, failures: float, seconds: float) -> dict[str, float]:
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sending, began = pool.submit(self._send, stop), time.monotonic()
            try:
                code = self.apply("new", failures, seconds, "--canary", "10%")
            finally:
                took = time.monotonic() - began
                stop.set()
        sent, retried = sending.result(), self._retry("--ran-by", f"{self._network}@2")
        with suppress(AssertionError):
            until(lambda: self._is_complete(sent), "all calls succeed", timeout=30, pause=2)
        entries = self._entries()
        verdict = {exit_codes.OK: "promoted", exit_codes.WITHDRAWN: "withdrawn"}[code]
        return {
            f"{verdict} after, s": took, "calls a second": sent / took, "retried": retried,
            "lost": sent - len(entries), "repeated": entries.total() - len(entries),
        }  # fmt: skip

    def _is_complete(self, sent: int) -> bool:
        """Retry what has failed on an old version that fails, too; return whether all is in the ledger."""
        return not self._retry("--all") and len(self._entries()) >= sent

    def _send(self, stop: threading.Event) -> int:
        settings, sent, began = self._cluster.settings, 0, time.monotonic()
        with Flow(self._network, state=settings.state, broker=settings.broker) as flow:
            while not stop.wait(began + sent / RATE - time.monotonic()):
                due = int((time.monotonic() - began) * RATE) + 1
                flow.price.total.send_many(range(sent, due))
                sent = due
        return sent

    def _retry(self, *options: str) -> int:
        command = "-n", self._network, "errors", "retry", *options, "-o", "name"
        return len(self._cluster.flowctl(*command).split())

    def _entries(self) -> Counter[str]:
        return Counter(self._ledger.read_text().split())


def _simulate() -> dict[str, float]:
    code = simulated.Code()
    ends = [simulated.release(simulated.traffic(seed, code, code)) for seed in range(100)]
    actions = Counter(decision.action for decision, _ in ends)
    return {
        "promoted within ten minutes": actions[Action.PROMOTE],
        "withdrawn": actions[Action.WITHDRAW],
        "median, s": sorted(seconds for _, seconds in ends)[50],
    }
