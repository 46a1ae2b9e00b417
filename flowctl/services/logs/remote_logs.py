"""Logs of other hosts, which their agents send while a client follows them.

A request is a row with a lease in the state database, so agents notice it like any other change, and it
expires half a minute after the client stops renewing it. An agent that shares the log directory with the
client sends nothing.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator, Sequence
from datetime import timedelta
from pathlib import Path

import msgspec

from flowctl import decoding
from flowctl.model.cluster.log_requests import Ask
from flowctl.model.ids import new_id
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.logs import logs
from flowctl.services.logs.log_tail import Piece, Tail
from flowctl.services.logs.logs import Filter, Line, in_order, matcher

LEASE = timedelta(seconds=30)
_RENEW = 5.0
"""Seconds between renewals of the lease."""
SIGN = 1.0
"""Seconds after which an agent without new lines sends an empty report."""
QUIET = 2.5
"""Seconds without a report after which an agent counts as delayed."""
_PAUSE = 0.2
_LETTER_LINES = 400
"""Maximum number of lines in a report."""


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of lines of an agent."""

    agent: str
    place: str
    """The log directory; agents of one host may share it."""
    lines: tuple[Line, ...] = ()
    came: int = 0
    dropped: int = 0
    whole: bool = True
    """Whether all existing lines have been sent."""
    same: bool = False
    """Whether the requesting client reads the same files itself."""


_REPORT = decoding.json_decoder(Report)
_FILTER = decoding.json_decoder(Filter)


def place(folder: Path) -> str:
    """Return an identifier of a folder that is unique among all hosts."""
    boot = Path("/proc/sys/kernel/random/boot_id")
    kernel = boot.read_text().strip() if boot.exists() else os.uname().nodename
    try:
        found = folder.stat()
    except OSError:
        return f"{kernel}:{folder}"
    return f"{kernel}:{found.st_dev}:{found.st_ino}"


class LogResponse:
    """The response of an agent to one request; not thread-safe."""

    def __init__(self, ask: Ask, agent: str, folder: Path) -> None:
        self.ask = ask
        self._agent = agent
        self._wanted = _FILTER.decode(ask.body)
        self._tail = Tail(self._wanted)
        self._place = place(folder)
        self._same = ask.asker == self._place
        self._told_at = -SIGN

    def tell(self, control: Control) -> None:
        """Send new lines, or an empty report if there are none."""
        now = control.clock.monotonic()
        reports = [] if self._same and self._told_at > 0 else list(self._reports(control))
        is_news = any(report.lines or report.dropped for report in reports)
        if reports and (is_news or now >= self._told_at + SIGN):
            bodies = [msgspec.json.encode(report).decode() for report in reports]
            control.store.log_requests.tell(self.ask.id, bodies)
            self._told_at = now

    def _reports(self, control: Control) -> Iterator[Report]:
        if self._same:
            yield Report(agent=self._agent, place=self._place, same=True)
            return
        piece, matches = self._tail.poll(control), matcher(self._wanted)
        lines = [line for line in piece.lines if matches(line)]
        for begin in range(0, max(1, len(lines)), _LETTER_LINES):
            is_last = begin + _LETTER_LINES >= len(lines)
            yield Report(
                agent=self._agent,
                place=self._place,
                lines=tuple(lines[begin : begin + _LETTER_LINES]),
                came=piece.came if is_last else 0,
                dropped=piece.dropped if is_last else 0,
                whole=is_last,
            )


class Hosts:
    """The responses of the agents of other hosts; created by `ask`. Not thread-safe."""

    def __init__(self, ask: Ask, expected: Sequence[str], now: float) -> None:
        self._ask, self._is_asked = ask, bool(expected)
        self._heard = dict.fromkeys(expected, now)
        """When each agent last responded."""
        self._whole: set[str] = set()
        self._speakers: dict[str, str] = {}
        """The agent whose reports are used, by folder."""
        self._renewed_at = now

    def take(self, control: Control) -> Piece:
        """Return the new lines, and the delay of the slowest host."""
        now = control.clock.monotonic()
        reports: list[Report] = []
        if self._heard:
            self._renew(control, now)
            reports = [
                _REPORT.decode(body) for body in control.store.log_requests.take(self._ask.id)
            ]
        reports = [report for report in reports if self._is_news(report, now)]
        quiet = max((now - at for at in self._heard.values()), default=0.0)
        return Piece(
            lines=tuple(in_order(line for report in reports for line in report.lines)),
            came=sum(report.came for report in reports),
            dropped=sum(report.dropped for report in reports),
            at=now,
            lag=quiet if quiet > QUIET else 0.0,
        )

    def _renew(self, control: Control, now: float) -> None:
        if now < self._renewed_at + _RENEW:
            return
        self._renewed_at, until = now, control.clock.now() + LEASE
        if not control.store.log_requests.renew(self._ask.id, until):
            ask = msgspec.structs.replace(self._ask, expires_at=until)
            control.store.log_requests.put(ask, control.clock.now())

    def _is_news(self, report: Report, now: float) -> bool:
        """Record the report; return whether no other agent sends the same folder."""
        if report.same:
            self._heard.pop(report.agent, None)
            return False
        speaker = self._speakers.setdefault(report.place, report.agent)
        if now - self._heard.get(speaker, 0.0) > QUIET:
            speaker = self._speakers[report.place] = report.agent
        self._heard[report.agent] = now
        if report.whole:
            self._whole.add(report.agent)
        return speaker == report.agent

    def gather(self, control: Control, seconds: float) -> tuple[list[Line], list[str]]:
        """Return the logs of all agents, and the agents that did not respond in time."""
        lines: list[Line] = []
        pause = threading.Event()
        ends = control.clock.monotonic() + seconds
        while missing := sorted(set(self._heard) - self._whole):
            lines += self.take(control).lines
            if control.clock.monotonic() >= ends:
                return lines, missing
            pause.wait(_PAUSE)
        return lines, []

    def end(self, control: Control) -> None:
        """End the request."""
        if self._is_asked:
            control.store.log_requests.end(self._ask.id)


def ask(control: Control, wanted: Filter) -> Hosts:
    """Request the logs of all other hosts; the request expires if it is not renewed.

    With SQLite, all logs are on this machine, so no request is made.

    Raises:
        StateUnavailable: the database does not answer.
    """
    clock = control.clock
    question = Ask(
        id=new_id(),
        body=msgspec.json.encode(wanted).decode(),
        asker=place(control.settings.paths.logs),
        expires_at=clock.now() + LEASE,
    )
    expected = [] if control.settings.state.startswith("sqlite:") else _running(control)
    if expected:
        control.store.log_requests.put(question, clock.now())
    return Hosts(question, expected, clock.monotonic())


def _running(control: Control) -> list[str]:
    agents = control.store.fleet.agents()
    return [agent.name for agent in agents if agent.status is AgentStatus.RUNNING]


class MergedLogs:
    """Follows the logs of all hosts, merged. Not thread-safe."""

    def __init__(self, wanted: Filter) -> None:
        self._wanted, self._tail = wanted, Tail(wanted)
        self._hosts: Hosts | None = None

    def poll(self, control: Control) -> Piece:
        """Return new lines; the first call returns the existing lines of this host."""
        if self._hosts is None:
            wanted = logs.permitted(control, self._wanted)
            self._tail, self._hosts = Tail(wanted), ask(control, wanted)
        here, there = self._tail.poll(control), self._hosts.take(control)
        return msgspec.structs.replace(
            here,
            lines=tuple(logs.visible(control, in_order((*here.lines, *there.lines)))),
            came=here.came + there.came,
            dropped=here.dropped + there.dropped,
            lag=there.lag,
        )
