"""Outages of members under load, each measured and checked as a row of a table."""

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from tests.bare_hosts.administrator import Administrator, show, timed
from tests.bare_hosts.chat import Chat, Line
from tests.bare_hosts.load import EXECUTORS, Load, Tally
from tests.bare_hosts.members import await_health
from tests.support.cluster import until

LONGEST_PAUSE = 60
"""Seconds without a result after the loss of one member."""
LONGEST_START = 120
"""Seconds from the last boot to the result of a new call."""
STATUS_LIMIT = 15
ALERT_LIMIT = 150
"""Seconds from a death, or from the first boot, to an alert; the third scheduler waits for 120."""
HEADER = (
    "| outage | pause | alert | monitor | `status` | accepted | refused | lost | repeated |\n"
    "|---|---|---|---|---|---|---|---|---|"
)
_RULES = "server-missing|host-silent|database-down|broker-blocked"
_BEGAN = f"^BEGAN.* critical ({_RULES}) "


class Report(NamedTuple):
    """One run of `flowctl status`; times are seconds since the death."""

    began: float
    ended: float
    code: int
    text: str

    def shows(self, dead: Sequence[str]) -> bool:
        """Return whether it fails, names all dead hosts, and does not count them as running."""
        complaints = "\n".join(self.complaints)
        are_named = all(re.search(rf"\b{host}\b", complaints) for host in dead)
        return self.code != 0 and are_named and "3 of 3 running" not in self.text

    @property
    def complaints(self) -> list[str]:
        """The problems, or the lines of the error."""
        lines = self.text.splitlines()
        return [line for line in lines if line.startswith(("! ", "error: ", "try: "))]


@dataclass
class Outage:
    """What was seen while hosts were down."""

    title: str
    dead: Sequence[str]
    at: float = 0.0
    """The moment of the death, in seconds since 1970."""
    is_watched: bool = True
    reports: list[Report] = field(default_factory=list)
    boots: list[float] = field(default_factory=list)
    """The seconds since the death at which hosts were switched on."""
    resumed: float = 0.0
    """The seconds since the death at which a new call had its result."""
    alert: Line | None = None
    pause: float = 0.0
    """The most seconds between two results."""
    monitor_calls: list[float] = field(default_factory=list)
    """The seconds since the death at which the outside monitor was called."""
    tally: Tally = field(default_factory=Tally)

    def seconds(self) -> float:
        """Return the time since the death."""
        return time.time() - self.at

    def first_report(self) -> Report | None:
        """Return the first run of `status` that shows the dead hosts."""
        return next((report for report in self.reports if report.shows(self.dead)), None)

    def row(self) -> str:
        """Return its row below `HEADER`."""
        pause, alert, status = f"{self.pause:.0f} s", "none", "did not show it"
        if self.boots:
            pause += f" (boot at {', '.join(f'{boot:.0f}' for boot in self.boots)} s)"
        if self.alert:
            rule = re.findall(_RULES, self.alert.text)[0]
            alert = f"{self.alert.at - self.at:.0f} s, `{rule}`"
        if report := self.first_report():
            status = f"{report.ended:.0f} s, code {report.code}: `{report.complaints[0][:70]}`"
        silence = max(end - start for start, end in pairwise([0, *self.monitor_calls]))
        cells = (self.title, pause, alert, f"{silence:.0f} s", status, *self.tally)
        return f"| {' | '.join(map(str, cells))} |"

    def check(self) -> None:
        """Check the promises that hold for each outage; the load has checked the results."""
        if self.boots:
            repaired = max(self.boots)
            assert self.resumed - repaired <= LONGEST_START
            assert min(self.monitor_calls) > repaired
        else:
            assert max(self.resumed, self.pause) <= LONGEST_PAUSE
        if self.alert:
            assert self.alert.at - self.at - min(self.boots, default=0) <= ALERT_LIMIT
        first = self.first_report()
        assert first
        assert first.ended <= STATUS_LIMIT
        if not self.boots:
            later = [report for report in self.reports if report.began > STATUS_LIMIT]
            assert [report for report in later if not report.shows(self.dead)] == []
        # Only calls that were running may run again.
        assert self.tally.repeated <= EXECUTORS


class Outages:
    """Causes outages in one cluster, and keeps their rows."""

    def __init__(self, admin: Administrator, load: Load, chat: Chat) -> None:
        self._admin, self._site = admin, admin.site
        self.load, self.chat = load, chat
        self.rows: list[str] = []

    @contextmanager
    def of(self, title: str, dead: Sequence[str], fail: Callable[..., None]) -> Iterator[Outage]:
        """Call `fail` with the hosts under load; the `with` block must bring all members back."""
        hosts = sorted(self._site.hosts)
        self._admin.await_balance(hosts, EXECUTORS)
        until(lambda: not self._misses_a_member(), "the alerts of the last outage end", pause=3)
        # If all fail, some outages still ask the database after the first has died.
        self.load.database_host = next((host for host in hosts if host not in dead), dead[-1])
        with self.load.running(allows_refusals=True, allows_repeats=True):
            self.load.await_long_call(dead[0])
            outage = Outage(title, dead)
            with self._watching(outage):
                fail(*dead)
                until(lambda: outage.at, "the hosts are silent")
                yield outage
            with timed("until all members work"):
                await_health(self._admin, sorted(self._site.hosts))
        outage.pause, outage.tally = self.load.longest_pause(), self.load.tally
        until(lambda: self.chat.monitor_calls(since=time.time() - 10), "the monitor is called")
        outage.monitor_calls = [at - outage.at for at in self.chat.monitor_calls(since=outage.at)]
        alerts = self.chat.lines(_BEGAN, since=outage.at)
        outage.alert = alerts[0] if alerts else None
        self.rows.append(outage.row())
        show(outage.row())
        outage.check()

    @contextmanager
    def _watching(self, outage: Outage) -> Iterator[None]:
        """Run `status` from the moment at which all dead hosts are silent; at first without a break."""

        def watch() -> None:
            while outage.is_watched:
                if outage.at:
                    self.report(outage)
                elif all(host in self._site.silent_since for host in outage.dead):
                    outage.at = max(self._site.silent_since[host] for host in outage.dead)
                is_shown = any(report.shows(outage.dead) for report in outage.reports)
                time.sleep(5 if is_shown else 0.05)

        with ThreadPoolExecutor(1) as pool:
            watcher = pool.submit(watch)
            try:
                yield
            finally:
                outage.is_watched = False
                watcher.result()

    def report(self, outage: Outage) -> Report:
        """Run `status`, and show its complaints if they have changed."""
        began = outage.seconds()
        done = self._admin.attempt("status")
        report = Report(began, outage.seconds(), done.returncode, done.stdout + done.stderr)
        if not outage.reports or outage.reports[-1].complaints != report.complaints:
            agents = re.findall(r"^agents .*", report.text, re.MULTILINE)
            lines = "\n    ".join((*agents, *report.complaints))
            show(f"status from {began:.0f} to {report.ended:.0f} s, code {report.code}: {lines}")
        outage.reports.append(report)
        return report

    def boot(self, outage: Outage, *hosts: str) -> None:
        """Switch hosts on while work stands still, once `status` has shown that."""
        until(outage.first_report, "status shows the outage")
        outage.boots.append(outage.seconds())
        self.load.database_host = hosts[0]
        self._site.power_on(*hosts)

    def await_work(self, outage: Outage) -> None:
        """Wait until a new call has its result."""
        self.load.await_new_result(timeout=2 * LONGEST_START)
        outage.resumed = outage.seconds()
        show(f"{outage.title}: a new call has its result after {outage.resumed:.0f} s")

    def await_alert(self, outage: Outage, pattern: str) -> Line:
        """Wait until the chat has an alert that has begun, and matches a regular expression."""
        line = self.chat.await_line(f"^BEGAN critical {pattern}", since=outage.at)
        show(f"alert after {line.at - outage.at:.0f} s: {line.text}")
        return line

    def await_failover(self, outage: Outage, host: str) -> None:
        """Wait until work continues without a member, and the chat names that member."""
        self.await_work(outage)
        self.await_alert(outage, rf"server-missing .*\b{host}\b")
        outage.is_watched = False
        assert self.report(outage).shows([host])

    def _misses_a_member(self) -> bool:
        alerts = json.loads(self._admin.run("alerts", "-o", "json").stdout)["items"]
        return any(alert["rule"] == "server-missing" for alert in alerts)
