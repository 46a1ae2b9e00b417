"""Logs of other hosts, which their agents send while a client follows them.

The request expires half a minute after the client stops renewing it. An agent that shares the log
directory with the client sends nothing.
"""

import os
import socket
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.base.clock import boot_id
from flowctl.base.daemons.workers import agent_folder, agent_lock
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.model.cuts import Cut
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest, respond
from flowctl.services.logs.log_tail import Piece, Tail
from flowctl.services.logs.logs import Filter, Line, in_order
lazy from flowctl.services.logs import logs

LIFETIME = 30.0
"""Seconds after which a request expires."""
_RENEW = 5.0
"""Seconds between the renewals of a request."""
SIGN = 1.0
"""Seconds after which an agent without new lines sends an empty report."""
QUIET = 2.5
"""Seconds without a report after which an agent counts as delayed."""
_ABSENT = 10.0
"""Seconds without a report after which the logs of an agent count as missing."""
_ANSWERING = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING})
_LETTER_LINES = 400
"""Maximum number of lines in a report."""


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of lines of an agent."""

    agent: str
    place: str
    """The log directory; agents of one host may share it."""
    lines: tuple[Line, ...] = ()
    came: int = 0
    """With `dropped`, as in `Piece`; only the last report of a batch has them."""
    dropped: int = 0
    whole: bool = True
    """Whether all existing lines have been sent."""
    same: bool = False
    """Whether the requesting client reads the same files itself."""
    is_cut: bool = False
    """As in `Piece`."""


_FILTER = decoding.json_decoder(Filter)


def place(folder: Path) -> str:
    """Return an identifier of a folder that is unique among all hosts."""
    try:
        kernel = boot_id()
    except OSError:  # hidden from services with ProcSubset=pid
        kernel = socket.gethostname()
    try:
        status = folder.stat()
    except OSError:
        return f"{kernel}:{folder}"
    return f"{kernel}:{status.st_dev}:{status.st_ino}"


class LogResponse:
    """The response of an agent to one request; not thread-safe."""

    def __init__(self, request: Request, agent: str, folder: Path) -> None:
        self._request_id = request.id
        self._agent = agent
        self._filter = _FILTER.decode(request.body)
        self._tail = Tail(self._filter)
        self._place = place(folder)
        self._same = request.requester == self._place
        self._sent_at = -SIGN

    def respond(self, control: Control) -> None:
        """Send new lines, or an empty report if there are none."""
        now = control.clock.monotonic()
        reports = [] if self._same and self._sent_at > 0 else list(self._reports(control))
        is_news = any(report.lines or report.dropped or report.is_cut for report in reports)
        if reports and (is_news or now >= self._sent_at + SIGN):
            respond(control.store, self._request_id, *reports)
            self._sent_at = now

    def _reports(self, control: Control) -> Iterator[Report]:
        if self._same:
            yield Report(agent=self._agent, place=self._place, same=True)
            return

        piece = self._tail.poll(control)
        lines = piece.lines
        for begin in range(0, max(1, len(lines)), _LETTER_LINES):
            is_last = begin + _LETTER_LINES >= len(lines)
            yield Report(
                agent=self._agent,
                place=self._place,
                lines=tuple(lines[begin : begin + _LETTER_LINES]),
                came=piece.came if is_last else 0,
                dropped=piece.dropped if is_last else 0,
                whole=is_last,
                is_cut=piece.is_cut,
            )


class HostLogs:
    """The responses of the agents of other hosts; created by `request_logs`. Not thread-safe."""

    def __init__(
        self,
        request: OpenRequest[Report],
        expected: Sequence[str],
        absent: Mapping[str, AgentStatus],
        now: float,
    ) -> None:
        self._request = request
        self._is_sent = bool(expected or absent)
        self._absent = dict(absent)
        """The agents that could not respond when the request was made, and have not since."""
        self._last_answer_at = dict.fromkeys(expected, now)
        """When each agent last responded."""
        self._speakers: dict[str, str] = {}
        """The agent whose reports are used, by folder."""
        self._renewed_at = now
        self._cut_agents: set[str] = set()

    @property
    def cuts(self) -> tuple[Cut, ...]:
        """The hosts that have sent only the end of their logs."""
        remedy = "`flowctl logs` on its host reads all"
        return tuple(
            Cut(f"agent {agent} has sent only the newest lines; {remedy}")
            for agent in sorted(self._cut_agents)
        )

    def take(self, control: Control) -> Piece:
        """Return the new lines, and the delay of the slowest host."""
        now = control.clock.monotonic()
        is_open = bool(self._last_answer_at or self._absent)
        if is_open and now >= self._renewed_at + _RENEW:
            self._renewed_at = now
            self._request.renew()
        return self._piece(self._request.take() if is_open else [], now)

    def _piece(self, reports: list[Report], now: float) -> Piece:
        reports = [report for report in reports if self._is_news(report, now)]
        self._cut_agents |= {report.agent for report in reports if report.is_cut}
        quiet = max((now - at for at in self._last_answer_at.values()), default=0.0)
        silent = [name for name, at in self._last_answer_at.items() if now - at > _ABSENT]
        return Piece(
            lines=tuple(in_order(line for report in reports for line in report.lines)),
            came=sum(report.came for report in reports),
            dropped=sum(report.dropped for report in reports),
            at=now,
            lag=quiet if quiet > QUIET else 0.0,
            unread=tuple(sorted([*self._absent, *silent])),
            is_cut=any(report.is_cut for report in reports),
        )

    def _is_news(self, report: Report, now: float) -> bool:
        """Record the report; return whether no other agent sends the same folder."""
        self._absent.pop(report.agent, None)
        if report.same:
            self._last_answer_at.pop(report.agent, None)
            return False
        reporter = self._speakers.setdefault(report.place, report.agent)
        if now - self._last_answer_at.get(reporter, 0.0) > QUIET:
            reporter = self._speakers[report.place] = report.agent
        self._last_answer_at[report.agent] = now
        return reporter == report.agent

    def gather(self, control: Control, seconds: float) -> tuple[list[Line], list[str]]:
        """Return the logs of all agents, and the agents whose logs are missing."""
        if not self._last_answer_at:
            return [], sorted(self._absent)
        reports = self._request.wait(lambda reports: not self._incomplete_agents(reports), seconds)
        missing = self._incomplete_agents(reports)
        lines = self._piece(reports, control.clock.monotonic()).lines
        return list(lines), sorted([*missing, *self._absent])

    def why_missing(self, agent: str) -> str:
        """Return a sentence about an agent whose logs are missing."""
        state = f"is {self._absent[agent]}" if agent in self._absent else "does not respond"
        return f"agent {agent} {state}: the logs of its host are missing"

    def _incomplete_agents(self, reports: list[Report]) -> list[str]:
        """Return the agents that have not sent all their existing lines."""
        agents = {*self._last_answer_at, *(report.agent for report in reports)}
        return sorted(agents - {report.agent for report in reports if report.whole})

    def end(self) -> None:
        """End the request."""
        if self._is_sent:
            self._request.end()


def request_logs(control: Control, log_filter: Filter) -> HostLogs:
    """Request the logs of all other hosts; the request expires if it is not renewed.

    With SQLite, all logs are on this machine, so no request is made.

    Raises:
        StateUnavailable: the database does not answer.
    """
    request = OpenRequest(
        control.store,
        control.clock,
        RequestKind.LOGS,
        msgspec.structs.replace(log_filter, tags=()),
        Report,
        lifetime=LIFETIME,
        requester=place(control.settings.paths.logs),
    )

    agents = [] if control.settings.state.startswith("sqlite:") else control.store.fleet.agents()
    expected = [agent.name for agent in agents if agent.status in _ANSWERING]
    absent = {
        agent.name: agent.status
        for agent in agents
        if agent.status not in _ANSWERING and _may_have_other_lines(control, agent, log_filter)
    }

    if expected or absent:
        request.send()
    return HostLogs(request, expected, absent, control.clock.monotonic())


def _may_have_other_lines(control: Control, agent: Agent, log_filter: Filter) -> bool:
    """Return whether an agent may have log lines that this process cannot read itself.

    It has none if it shares this process's folders, or stopped before the time of the filter.
    """
    if os.access(agent_lock(agent_folder(control.settings.paths, agent.name)), os.F_OK):
        return False
    is_earlier = log_filter.since is not None and agent.heartbeat_at < log_filter.since
    return not (agent.status is AgentStatus.STOPPED and is_earlier)


class MergedLogs:
    """Follows the logs of all hosts, merged. Not thread-safe."""

    def __init__(self, log_filter: Filter) -> None:
        self._filter = log_filter
        self._tail = Tail(log_filter)
        self._hosts: HostLogs | None = None
        self._tagged = logs.TaggedLines(log_filter)

    def poll(self, control: Control) -> Piece:
        """Return new lines; the first call returns the existing lines of this host."""
        if self._hosts is None:
            log_filter = logs.restrict_filter(control, self._filter)
            self._tail = Tail(log_filter)
            self._hosts = request_logs(control, log_filter)

        here = self._tail.poll(control)
        there = self._hosts.take(control)
        lines = self._tagged.take(control, [*here.lines, *there.lines])

        return msgspec.structs.replace(
            here,
            lines=tuple(logs.visible(control, in_order(lines))),
            came=here.came + there.came,
            dropped=here.dropped + there.dropped,
            lag=there.lag,
            unread=there.unread,
            is_cut=here.is_cut or there.is_cut,
        )
