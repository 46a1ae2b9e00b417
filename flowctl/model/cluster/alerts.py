"""Alert rules and the alerts that they raised."""

from datetime import datetime

from msgspec import Struct

from flowctl.model.networks.secret import Secret

METRICS: dict[str, dict[str, str]] = {
    "queue": {
        "ready": "messages that wait",
        "dead": "dead letters",
        "growing": "seconds for which it has been growing",
        "full_in": "seconds until it is full at this pace",
    },
    "processor": {
        "running": "running executors, if the concurrency is not 0",
        "failures": "calls that failed in the last minute",
        "stalled": "seconds for which its work has not moved, once that is unusually long",
        "stranded_calls": "interrupted calls whose messages RabbitMQ has not returned",
        "stranded_messages": "unacknowledged messages that no worker holds",
    },
    "task": {"failing_attempts": "failed attempts while most fail, and are retried or caught"},
    "network": {"unhandled": "runs that failed without a dead letter or a handler"},
    "agent": {
        "cpu": "percent",
        "memory": "percent",
        "offered_memory": "percent",
        "disk": "percent",
        "disk_free": "bytes",
        "silent": "seconds without a heartbeat, once the agent is suspect",
        "unhealthy": "1 while health checks keep work away from it",
    },
    "rollout": {
        "undecided": "seconds for which its canary has been undecided",
        "withdrawn": "seconds since the scheduler withdrew its canary, for 15 minutes",
    },
    "schedule": {
        "late": "seconds since it should have fired",
        "skipped": "recent due times that `catchup` has left out, and no backfill has run",
    },
    "period": {"overdue": "seconds since its `ready_by`, while it is not good"},
    "broker": {"blocked": "seconds for which it has accepted no messages"},
    "database": {"unreachable": "seconds for which a scheduler has not been able to use it"},
    "server": {
        "missing": "1 while a member of replicated servers does not work",
        "lag": "bytes",
        "asynchronous": "1 while Postgres waits for none of its standbys",
        "dropping": "limits of RabbitMQ's policies that drop messages",
        "disk_free": "bytes",
    },
    "adaptor": {"failing": "seconds for which it has taken no events"},
    "extension": {"faulty": "1 while it gives no usable result"},
    "certificate": {"expires": "seconds until it expires"},
    "backup": {"age": "seconds since the last good one, if they are automatic"},
}
"""The metrics of each kind."""


class Rule(Struct, frozen=True, kw_only=True):
    """A rule that raises an alert if a metric stays above or below a limit."""

    name: str
    kind: str
    metric: str
    above: float | None = None
    below: float | None = None
    clear: float | None = None
    """Value at which the alert clears; between it and the limit nothing changes."""
    hold: float = 0.0
    """Seconds before the alert is raised."""
    quiet: float = 30.0
    """Seconds before the alert is cleared."""
    objects: str = "*"
    """Pattern of the objects, over `network/name` or the name of a host."""
    severity: str = "warning"
    """`warning` or `critical`."""
    enabled: bool = True


class Alert(Struct, frozen=True, kw_only=True):
    """An active alert."""

    rule: str
    kind: str
    network: str
    object: str
    severity: str
    at: datetime
    value: float
    """At the time when it was raised; for dead letters, when channels were last told or it last
    fell.
    """
    sentence: str

    @property
    def name(self) -> str:
        """Its name in commands: `RULE:OBJECT`."""
        return f"{self.rule}:{self.object}"


CHANGE = "alert_change"
"""The kind of the events that contain a whole alert, for channels; listings and the stream omit
them.
"""


class AlertChange(Struct, frozen=True, kw_only=True):
    """The begin, a reminder or the end of an alert."""

    id: int
    """Its position among all changes."""
    at: datetime
    has_ended: bool
    alert: Alert
    is_reminder: bool = False


CHANNEL_NETWORK = "cluster"
"""Stands for the network in the place for which the URL of a channel is encrypted."""


def channel_secret_name(name: str) -> str:
    """Return the name for which the URL of a channel is encrypted; no secret can have it."""
    return f"channel:{name}"


def is_watchdog(url: str) -> bool:
    """Return whether a channel only calls an outside monitor, and so receives no alerts."""
    return url.lower().startswith("watchdog+")


class StoredChannel(Struct, frozen=True, kw_only=True):
    """A channel that all schedulers of the cluster use."""

    name: str
    address: str
    """Its URL without secrets."""
    identity: str
    """Equal for all URLs with the same receiver and the same alerts."""
    key_id: str
    encrypted: str
    """Its whole URL."""
    updated_by: str
    updated_at: datetime

    @property
    def secret(self) -> Secret:
        """Its encrypted URL, as the keys for secrets decrypt it."""
        return Secret(
            network=CHANNEL_NETWORK,
            name=channel_secret_name(self.name),
            key_id=self.key_id,
            encrypted=self.encrypted,
            version=1,
            updated_by=self.updated_by,
            updated_at=self.updated_at,
        )


class Alerting(Struct, frozen=True, kw_only=True):
    """What a scheduler can do for alerts."""

    channels: int = 0
    """The number of channels to which it can send alerts."""
    faults: tuple[str, ...] = ()
    """The other channels, each with the reason."""
    is_beside_database: bool = False
    """Whether it runs on a host of the database; only known if it has channels."""


class ChannelQuery(Struct, frozen=True):
    """Which channels get a test message: those whose name or address contains `pattern`."""

    pattern: str = ""


class ChannelResult(Struct, frozen=True):
    """The outcome of a test message."""

    channel: str
    error: str = ""


class ChannelReport(Struct, frozen=True):
    """The response to a `ChannelQuery`."""

    known: tuple[str, ...] = ()
    """All channels of the scheduler."""
    results: tuple[ChannelResult, ...] = ()


def subject(kind: str, name: str, alert: str) -> tuple[str, str]:
    """Return the kind and name of the object to show for an alert.

    >>> subject("schedule", "parse.tick", "schedule-missed:parse.tick")
    ('socket', 'parse.tick')
    """
    if kind in (
        "adaptor",
        "backup",
        "broker",
        "certificate",
        "extension",
        "server",
    ):  # no objects: show the alert
        return "alert", alert
    if kind == "period":  # named `SOCKET PERIOD`
        return "socket", name.partition(" ")[0]
    return ("socket" if kind in ("schedule", "task") else kind), name
