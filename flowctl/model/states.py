"""The states of objects, and the allowed changes of desired states.

Users write `requested_status` (a `Desired`), daemons write `status`. Daemons compare both
periodically, so nothing depends on a notification.
"""

from enum import StrEnum


class Desired(StrEnum):
    """The desired state of a processor, deployment or agent."""

    RUNNING = "running"  # serve calls
    PAUSED = "paused"  # keep the processes and the queue, start no new calls
    STOPPED = "stopped"  # no processes; messages wait in the queue
    REMOVED = "removed"  # finish running calls, then delete


class ProcessorStatus(StrEnum):
    """The state of a processor, over all its deployments."""

    READY = "ready"  # no deployments
    PENDING = "pending"  # needs slots that no agent has
    STARTING = "starting"  # some deployments are not ready yet
    RUNNING = "running"  # every deployment is ready
    PAUSED = "paused"
    STOPPING = "stopping"
    STOPPED = "stopped"
    ERROR = "error"  # a deployment cannot start; `error` has the reason


class DeploymentStatus(StrEnum):
    """The state of a deployment."""

    PENDING = "pending"  # its agent has not processed it yet
    BUILDING = "building"  # the environment is being built
    STARTING = "starting"  # the worker is starting
    RUNNING = "running"
    UPDATING = "updating"  # executors are being added, stopped or replaced
    PAUSED = "paused"
    STOPPING = "stopping"
    STOPPED = "stopped"
    ERROR = "error"  # build or import failed, or crash loop; see `reason`
    LOST = "lost"  # its agent is lost


class WorkerStatus(StrEnum):
    """The state of a worker process."""

    STARTING = "starting"
    RUNNING = "running"
    PAUSED = "paused"
    DRAINING = "draining"  # finishes its calls, starts no new ones
    STOPPED = "stopped"
    FAILED = "failed"  # exited unexpectedly
    UNREACHABLE = "unreachable"  # cannot reach the broker or the database


class AgentStatus(StrEnum):
    """The state of an agent, by its heartbeat."""

    STARTING = "starting"
    RUNNING = "running"
    DRAINING = "draining"  # keeps its deployments, gets no new ones
    SUSPECT = "suspect"  # no heartbeat for a while; its deployments stay
    LOST = "lost"  # no heartbeat for long; its deployments are moved
    STOPPED = "stopped"  # stopped regularly


class CallStatus(StrEnum):
    """The state of a call."""

    QUEUED = "queued"  # its message is queued; it has a record only if it was sent again
    RECEIVED = "received"  # it waits for an executor: its worker has died, or its join is complete
    WAITING = "waiting"  # its value waits in an incomplete join, or it waits for its steps
    RUNNING = "running"
    RETRYING = "retrying"  # failed, will be retried
    FINISHED = "finished"
    FAILED = "failed"
    CANCELLED = "cancelled"
    JOINED = "joined"  # its value was used by the call that completed the join
    SUPERSEDED = "superseded"  # debounced: a later call of its partition runs instead


TERMINAL = frozenset(
    {CallStatus.FINISHED, CallStatus.FAILED, CallStatus.CANCELLED, CallStatus.JOINED}
    | {CallStatus.SUPERSEDED}
)
"""Final states of calls; the first write wins. Failed calls may be sent again."""
ACTIVE = (CallStatus.QUEUED, CallStatus.RECEIVED, CallStatus.RUNNING, CallStatus.RETRYING)
"""States of calls that have a message in a queue, a timer or a worker."""

SERVING = frozenset({DeploymentStatus.RUNNING, DeploymentStatus.UPDATING})
"""States in which a deployment accepts calls."""
STARTED = SERVING | {DeploymentStatus.PAUSED}
"""States in which a deployment has loaded its code."""

ALIVE = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING, AgentStatus.SUSPECT})
"""States in which an agent keeps its deployments."""

GONE = frozenset({AgentStatus.LOST, AgentStatus.STOPPED})
"""States in which an agent runs nothing and offers no slots."""

HALTED = frozenset({Desired.STOPPED, Desired.REMOVED})
"""Requests after which no process may be left."""

_REQUESTS: dict[Desired, frozenset[Desired]] = {
    Desired.RUNNING: frozenset({Desired.PAUSED, Desired.STOPPED, Desired.REMOVED}),
    Desired.PAUSED: frozenset({Desired.RUNNING, Desired.STOPPED, Desired.REMOVED}),
    Desired.STOPPED: frozenset({Desired.RUNNING, Desired.REMOVED}),
    Desired.REMOVED: frozenset(),
}


def may_request(present: Desired, desired: Desired) -> bool:
    """Return whether the desired state may change from `present` to `desired`."""
    return desired == present or desired in _REQUESTS[present]
