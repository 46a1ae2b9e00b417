"""Reports of the daemons: heartbeats, measurements and processed due times."""

from datetime import datetime

import msgspec
from msgspec import Struct

from flowctl.model.addresses import QueueName
from flowctl.model.cluster.alerts import Alerting
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.fleet import CallReport, Resources
from flowctl.model.ids import CallId
from flowctl.model.states import AgentStatus, WorkerStatus


class AgentBeat(Struct, frozen=True, kw_only=True):
    """The heartbeat of an agent; creates the records of agent and node if they are missing."""

    name: str
    hostname: str
    boot_id: str
    pid: int
    version: str
    slots: int = msgspec.field(name="cpus")
    labels: dict[str, str]
    port: int
    sentence: str
    resources: Resources
    status: AgentStatus


class SchedulerBeat(Struct, frozen=True, kw_only=True):
    """The heartbeat of a scheduler; creates its record if it is missing."""

    holder: str
    name: str
    hostname: str
    pid: int
    release: str
    alerting: Alerting | None = None


class WorkerBeat(Struct, frozen=True, kw_only=True):
    """The status of a worker process; creates its record if it is missing."""

    name: str
    deployment: str
    """The name of the deployment."""
    agent: str
    network: str
    processor: str
    pid: int
    executors: int
    busy: int
    restarts: int
    cpu_percent: float
    memory: int
    commit: str
    reason: str
    status: WorkerStatus
    generation: int = -1
    requested_restarts: int = -1
    canary: str = ""
    """The rollout whose canary it has loaded, or cannot run because of `canary_error`."""
    canary_error: str = ""
    call_report: CallReport | None = None


class Confirmation(Struct, frozen=True, kw_only=True):
    """A worker process will start none of the calls that were cancelled up to a position."""

    worker: str
    pid: int
    network: str
    deployment: str
    """The name of the deployment."""
    position: int
    """The position in the order of cancellations."""
    release: str = ""
    """The release of flowctl that the process runs."""


class Fire(Struct, frozen=True, kw_only=True):
    """A due time of a schedule that was processed."""

    socket: QueueName
    """The `fire_name` of its schedule."""
    due_at: datetime
    call_id: CallId
    """Empty if the run was skipped, or waits."""
    sent_at: datetime | None = None
    waiting_since: datetime | None = None
    """Set while the scheduler still has to send the call."""
    backfill: bool = False
    """It makes up for a past time, so `overlap` delays it but never skips it."""
    period: str = ""
    """The label of its period; `due_at` is then the key of that."""
    is_blocked: bool = False
    """It starts only when the periods of `after` are good."""
    reason: str = ""
    """Why it was skipped."""
    alert_until: datetime | None = None
    """Until then, it raises an alert that it was skipped."""
    missed: str = ""
    """Description of skipped runs, for the event that reports them."""
    subject: str = ""
    """The name of the schedule in that event; by default, that of the socket."""


class Sample(Struct, frozen=True, kw_only=True):
    """A measured value."""

    at: datetime
    kind: str
    """agent, worker, processor, queue, network or cluster."""
    object: str
    metric: str
    """cpu, memory, ready, unacked, traffic ..."""
    value: float
    traffic: Traffic | None = None
    """The details of the metric `traffic`."""


def process_name(worker: str, pid: int) -> str:
    """Return the name of one process of a worker."""
    return f"{worker}:{pid}"
