"""The clusters that are measured: operated by the installed command, and with the traces of earlier work."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support import cluster
from tests.support.cluster import until

FLOWCTL = str(Path(sys.executable).with_name("flowctl"))
SHORT_CLAIM = {"FLOWCTL_CLAIM_AFTER": "10"}
"""Agents treat a call as long after 10 seconds instead of 5 minutes; no measured call takes so long."""
REAL_TIME = {"FLOWCTL_TIME_SCALE": "1"}
"""The scheduler's periodic work has the intervals of an installation; test clusters halve them."""
HISTORY = """
version: 1
network: history
processors:
  past:
    source:
      code: |
        import os, time
        def through(x): return x
        def fail(x): raise ValueError(x)
        def pair(left, right): raise ValueError(left)
        def run_while(file):
            while os.path.exists(file): time.sleep(1)
    sockets: {through: through, fail: fail, pair: pair, long: run_while}
plugs:
  - {name: left, from: past.through, to: past.pair, argument: left}
  - {name: right, from: past.through, to: past.pair, argument: right}
"""
EVENTS = 20
"""How many failed joins, dead letters and cancellations a history has."""


class Cluster(cluster.Cluster):
    """A cluster whose commands start as those of users do; tests fork them from a loaded process."""

    def invoke(
        self, *arguments: str, stdin: str = "", env: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run the command line, whatever its exit code."""
        return subprocess.run(
            [FLOWCTL, *arguments], env=env or self.env, input=stdin,
            capture_output=True, text=True, timeout=600, check=False,
        )  # fmt: skip

    @contextmanager
    def history(self) -> Iterator[None]:
        """Leave failed joins, dead letters and cancellations, and run one long call during the block."""
        recipe, running = self.home / "history.yaml", self.home / "long-call"
        recipe.write_text(HISTORY)
        self.flowctl("apply", str(recipe), "-y", "--wait")
        values = "1\n" * EVENTS
        for socket in ("through", "fail"):
            self._in_history("send", f"past.{socket}", "--each", "-", stdin=values)
        self._await_rows("firing", 2 * EVENTS)
        running.touch()
        try:
            self._in_history("send", "past.long", f'"{running}"')
            self._await_rows("call_owner", 1, having="message")
            queued = self._in_history("send", "past.through", "--each", "-", stdin=values)
            self._in_history("cancel", *queued.split())
            yield
        finally:
            running.unlink()

    def _in_history(self, *arguments: str, stdin: str = "") -> str:
        return self.flowctl("-n", "history", *arguments, stdin=stdin)

    def _await_rows(self, table: str, count: int, having: str = "call_id") -> None:
        def rows() -> int:
            return sum(bool(row[having]) for row in control.store.dump()[table])

        with self.control() as control:
            until(lambda: rows() >= count, f"rows in {table}", pause=1)
