"""Summaries of objects, which services compute and views format."""

import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any

import msgspec
from msgspec import Struct, structs

from flowctl.base.text.formatting import clock_time
from flowctl.model.addresses import QueueName, SocketName, processor_of
from flowctl.model.calls.calls import Call, Event, Result
from flowctl.model.calls.dropped_sends import DroppedSends
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import Value
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent, Lease
from flowctl.model.cluster.journal import Entry
from flowctl.model.cuts import Cut
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.reservations import Offer
from flowctl.model.networks.schedule import Schedule
from flowctl.model.states import ProcessorStatus

Values = Sequence[float | None]
"""A time series; None is a missing measurement."""


class QueueRow(Struct, frozen=True):
    """A queue with its depth; the numbers are None if unknown."""

    name: QueueName
    network: str
    role: str
    """`socket`, `plug`, `dead`, `trash`, or `left` if its socket or plug was removed."""
    owner: str
    """The socket or plug it belongs to."""
    ready: int | None = None
    unacked: int | None = None
    consumers: int | None = None
    reason: str = ""
    """Why its messages are not consumed; empty if they are."""
    target: str = ""
    """The socket that a plug leads to; the name of the plug may contain a former one, or none."""
    delayed: int | None = None
    """Messages that wait for a delay or a retry."""
    held_calls: int | None = None
    """Messages that wait in the database for their partition, their turn or a decision."""
    is_paused: bool = False
    """Whether its `reason` is a pause."""

    @property
    def waiting(self) -> int | None:
        """The messages that are due and that no worker has taken, as `Depth.waiting`."""
        return None if self.ready is None else self.ready + (self.held_calls or 0)

    @property
    def is_empty_dead_queue(self) -> bool:
        """Whether it is for dead letters and is known to have none; lists for people omit it."""
        return self.role == "dead" and self.ready is not None and not self.total

    @property
    def due(self) -> int:
        """The known number of messages that are ready or being processed."""
        return (self.ready or 0) + (self.unacked or 0)

    @property
    def total(self) -> int:
        """The known number of messages, including those being processed, delayed and held ones."""
        return self.due + (self.delayed or 0) + (self.held_calls or 0)

    @property
    def reader(self) -> str:
        """The processor that consumes it."""
        return processor_of(SocketName(self.target or self.owner))


def count_backlog(queues: Iterable[QueueRow]) -> int:
    """Return the calls that wait in these queues, which every view shows as `waiting`.

    Dead letters and the messages of removed sockets do not count, since they do not run.
    """
    return sum(queue.waiting or 0 for queue in queues if queue.role in ("socket", "plug"))


def urgency(queue: QueueRow) -> tuple[bool, bool, int, bool]:
    """Return the key that sorts dead letters first, then blocked queues, then the longest."""
    is_failed = queue.role in ("dead", "left") and queue.total > 0
    return not is_failed, not queue.reason, -(queue.waiting or 0), not queue.delayed


class Trend(StrEnum):
    """How the depth of a queue changes."""

    STEADY = "="
    GROWING = "+"
    SHRINKING = "-"


class QueueRates(QueueRow, frozen=True):
    """A queue with its depth and rates; the numbers are None if unknown."""

    in_rate: float | None = None
    out_rate: float | None = None
    trend: str = ""
    seconds: float | None = None
    """The time until it is empty or full."""
    limit: int = 0
    """Its `max_length`; 0 for none."""
    awaited: str = ""
    """What its held calls wait for, such as `a decision`."""

    @property
    def status(self) -> str:
        """`failed` for dead letters, `waiting` without a consumer, else empty."""
        if self.role == "dead" and self.ready:
            return "failed"
        if self.ready and self.consumers == 0 and self.role in ("socket", "plug"):
            return "waiting"
        return ""


class NetworkRow(Struct, frozen=True):
    """A network with its health; numbers of the broker are None if unknown."""

    name: str
    status: str
    sockets: int
    processors: int
    plugs: int
    concurrency: int = msgspec.field(name="cpus")
    running_concurrency: int = msgspec.field(name="running_cpus")
    workers: int
    ready: int | None
    """All messages in the queues of its sockets and plugs."""
    waiting: int | None
    dead: int | None
    revision: int
    updated_at: datetime
    reason: str = ""
    lock: Lock | None = None


def _percent_used(total: int, free: int) -> float | None:
    return round(100.0 - 100.0 * free / total, 1) if total else None


class HostRow(Struct, frozen=True):
    """A host with its agent."""

    agent: Agent
    hostname: str
    workers: int
    given: int
    """Slots that its deployments use."""
    cpu: tuple[float | None, ...]
    """Percent over time."""
    unreserved: Offer = Offer()
    """What no deployment has reserved."""

    @property
    def name(self) -> str:
        """The name of the agent, which also names the host."""
        return self.agent.name

    @property
    def memory_percent(self) -> float | None:
        """The used part of the memory."""
        resources = self.agent.resources
        return _percent_used(resources.memory_total, resources.memory_available)

    @property
    def disk_percent(self) -> float | None:
        """The used part of the disk."""
        resources = self.agent.resources
        return _percent_used(resources.disk_total, resources.disk_free)


class ProcessorLoad(Struct, frozen=True):
    """A processor with the current load of its workers."""

    processor: Processor
    busy: int
    """Calls that run now."""
    executors: int
    cpu_percent: float
    memory: int
    ready: int | None
    """Its messages at the broker; None if that does not respond."""
    waiting: int | None
    """These and its held calls."""
    in_rate: float | None
    out_rate: float | None
    """Messages per second received and processed; None without measurements."""

    @property
    def busy_percent(self) -> float | None:
        """The percentage of the concurrency that is in use."""
        spec = self.processor.spec
        running = self.processor.running_concurrency
        capacity = self.executors if spec.calls_per_executor == 1 else running
        return round(100 * self.busy / capacity, 1) if capacity else None


class TaskLoad(Struct, frozen=True, kw_only=True):
    """A task with its recent calls and those that wait for it; numbers are None if unknown."""

    network: str
    name: SocketName
    """`processor.socket`."""
    verdict: str
    concurrency: int
    """That of its processor."""
    rate: float | None
    """Ended calls per second."""
    failures: int
    dead: int
    p50: float | None
    p95: float | None
    waiting: int | None
    """Calls that are due, in its queues or held."""
    oldest_seconds: float | None
    """For how long the oldest of them has waited."""
    is_older: bool
    """Whether `oldest_seconds` is only a lower bound."""
    share: float | None
    """Its part of the time of its processor's executors, 0 to 1."""
    paused: bool = False
    """Whether the task itself is paused, whatever its processor is."""
    is_failing: bool = False
    """See `TaskFailures`; the verdict may name another trouble."""
    failed_attempts: int = 0
    """In the last minute, as are `failed_runs`."""
    failed_runs: int = 0
    retrying: int = 0
    """Calls that wait for another attempt."""
    cpu_seconds: float | None = None
    """With that of child processes, in the same period as `failures`."""
    peak_memory: int | None = None
    """The most bytes that its calls had added to one executor and its child processes."""
    is_cpu_estimated: bool = False
    is_memory_estimated: bool = False


class JoinRow(Struct, frozen=True):
    """A join with waiting values."""

    network: str
    socket: SocketName
    """`processor.socket`."""
    rule: str
    """`zip`, `latest` or `gather`, and whether by run."""
    key: str
    """What values must share to be joined: nothing, a run, a plug and the scattering call, or a
    field.

    Accounts with hidden payloads get the digest of a field.
    """
    waiting: dict[str, int]
    """The number of waiting values by argument, or in total for a gather."""
    missing: tuple[str, ...]
    """The arguments without a value; for a gather the missing and the total number."""
    oldest_at: datetime | None
    times_out_at: datetime | None = None
    rule_text: str = ""
    """The rule for people, who see the difference between `zip` and no rule."""

    @property
    def name(self) -> str:
        """Its name in commands."""
        return f"{self.socket}@{self.key}" if self.key else self.socket


class ScheduleRow(Struct, frozen=True):
    """A schedule, with the name of its socket."""

    name: SocketName
    network: str
    schedule: Schedule
    last: datetime | None
    """The time of the last scheduled call."""
    next: datetime | None
    """None if the schedule has ended, or the processor is requested to stop."""
    suspension: str = ""
    """The sentence on why its socket or processor is stopped or paused; empty if neither is."""
    is_overdue: bool = False
    """Whether its last due time has passed, and no scheduler has processed it."""
    entry: str = ""
    """The name of an entry that the socket sends as Celery's beat; the row is about that entry."""
    kind: str = ""
    """The class of that entry's schedule, if only its code knows the times."""
    key: str = ""
    """The key of a run-time schedule."""
    tags: tuple[str, ...] = ()
    is_stranded: bool = False
    """Whether the socket of a run-time schedule was removed."""

    @property
    def full_name(self) -> str:
        """Its name in commands: `tasks.report`, or `tasks.report:KEY`."""
        suffix = self.key or self.entry
        return f"{self.name}:{suffix}" if suffix else self.name

    @property
    def status(self) -> str:
        """`running`, `overdue`, `paused`, `stopped`, `stranded`, `missed` or `done`.

        >>> ScheduleRow("a.b", "shop", Schedule(every=5, paused=True), None, None).status
        'paused'
        """
        if self.is_stranded:
            return "stranded"
        if self.schedule.paused:
            return "paused"
        if self.suspension:
            return "stopped"
        if self.is_overdue:
            return "overdue"
        if self.next or self.kind:
            return "running"
        return "missed" if self.schedule.at and self.last is None else "done"

    @property
    def outlook(self) -> str:
        """When the socket is called next, or why it is not.

        >>> ScheduleRow("a.b", "shop", Schedule(every=5, paused=True), None, None).outlook
        'the schedule of a.b is paused; flowctl schedule resume a.b'
        """
        name = self.full_name
        if self.is_stranded:
            return f"{name} is not called: its task was removed"
        if self.is_overdue:
            return f"{name}: its call at {clock_time(self.next, 'seconds')} is overdue"
        if self.next:
            return f"{name}: next call at {clock_time(self.next, 'seconds')}"
        if self.schedule.paused:
            return f"the schedule of {name} is paused; flowctl schedule resume {shlex.quote(name)}"
        return self.suspension or f"{name} is not called again: its schedule has ended"


class FailureGroup(Struct, frozen=True):
    """The failures of one socket with one exception."""

    network: str
    socket: SocketName
    type: str
    """The exception; empty for dead letters without a call on record."""
    calls: int
    letters: int | None
    """The dead letters of the socket; None if unknown."""
    last: datetime | None
    error: str
    """The message of the latest failure."""
    latest: Call | None = None
    messages: int = 1
    """The number of different messages among its calls."""

    @property
    def name(self) -> str:
        """What identifies it within its network."""
        return f"{self.socket} {self.type}".rstrip()


class LatestFailure(Struct, frozen=True):
    """The latest of `calls` failures of one socket with one exception."""

    call: Call
    given: Value | None
    calls: int
    all_calls: int
    """The failures with any socket and exception, also of groups that are not listed."""
    all_groups: int


class FailedCall(Struct, frozen=True):
    """A failed call with its input, the tags of its run, and the code of its task."""

    call: Call
    given: Value | None
    tags: Sequence[Tag]
    code: str
    version: int
    """The version of `code`, which is the present one; 0 if it is unknown."""


class Activity(Struct, frozen=True):
    """The latest calls of an object, the newest first."""

    calls: Sequence[Call]
    inputs: Mapping[str, Value | None]
    """Those of some ended calls, by ID."""
    agents: Sequence[str]
    """Where its workers run."""
    version: Entry | None
    """The change that made the present version of its network."""


class CallRecords(Struct, frozen=True):
    """All records of a call."""

    call: Call
    given: Value | None
    result: Result | None
    sent: Sequence[Call]
    """The calls that its outputs started."""
    again: Sequence[Call]
    """Its replays."""
    events: Sequence[Event]
    tags: Sequence[Tag] = ()
    """Those of its run."""
    dropped_sends: Sequence[DroppedSends] = ()
    sent_cuts: tuple[Cut, ...] = ()
    event_cuts: tuple[Cut, ...] = ()


class RunRow(Struct, frozen=True, gc=False):
    """One run, summed over its calls."""

    id: str
    network: str
    socket: SocketName
    """The first socket."""
    calls: int
    failed: int
    running: int
    began_at: datetime | None
    seconds: float | None
    partial: bool = False
    """Whether a gather or join continued without a value."""
    status: RunStatus = RunStatus.UNKNOWN
    finished: int = 0
    open: int = 0
    """Calls that have not ended, also those without a record."""
    waits: str = ""
    """Why it has not ended."""
    caught: int = 0
    """See `RunState.caught`."""

    def with_state(self, state: RunState | None) -> RunRow:
        """Return this row with the status and the counts of its run, if these are known."""
        if state is None:
            return self
        return structs.replace(
            self,
            status=state.status,
            finished=state.finished,
            failed=state.failed,
            caught=state.caught,
            open=state.open,
            waits=state.reason,
        )

    def lasting_until(self, now: datetime) -> RunRow:
        """Return this row with the time since its start, if its state says that it is open."""
        if not self.waits or self.began_at is None:
            return self
        elapsed = (now - self.began_at).total_seconds()
        return structs.replace(self, seconds=max(elapsed, self.seconds or 0.0))


class GateRow(Struct, frozen=True):
    """A gate with the number of waiting messages."""

    name: str
    network: str
    gate: str
    """open or closed."""
    waiting: int
    status: ProcessorStatus


class AffectedWork(Struct, frozen=True, kw_only=True):
    """The present work of a processor that a change removes or restarts."""

    processor: str
    action: str
    """`remove` or `restart`."""
    calls: int
    """Running calls that were recorded: those of more than a second."""
    messages: int
    """Messages that wait for it."""


class DataRow(Struct, frozen=True):
    """An object and the socket that sends it, if any."""

    name: str
    socket: SocketName


@dataclass(frozen=True, slots=True)
class TreeItem:
    """An object with its children."""

    kind: str
    name: str
    network: str = ""
    label: str = ""
    """What it is called here, where that is other than its name."""
    concurrency: str = ""
    """Its concurrency: `2/4` is 2 running of 4 desired; of an agent, its slots."""
    note: str = ""
    document: Mapping[str, Any] = field(default_factory=dict, compare=False)
    children: tuple[TreeItem, ...] = ()


@dataclass(frozen=True)
class Overview:
    """The state of the cluster at one moment."""

    at: datetime
    leader: Lease | None
    findings: tuple[Finding, ...]
    flows: tuple[NetworkRow, ...]
    agents: tuple[Agent, ...]
    processors: tuple[Processor, ...]
    cpu: Mapping[str, Values]
    """Percent of each agent, over time."""
    queues: tuple[QueueRates, ...]
    """The queues in which messages wait, the most urgent first."""
    broker: bool = True
    """False if the broker is unreachable."""
    approvals: int = 0
    """The calls that wait for a decision."""

    @property
    def failures(self) -> int:
        """The number of findings about something that failed."""
        return sum(finding.is_failure for finding in self.findings)
