"""Intervals, timeouts and retention times of the scheduler, in seconds."""

from dataclasses import dataclass, field
from typing import Annotated

from flowctl.base.daemons.time_scale import scaled
from flowctl.model.cluster.retention import AGES


def _scaled(seconds: float) -> float:
    """Return a field whose default follows the time scale."""
    return field(default_factory=lambda: scaled(seconds))


@dataclass(frozen=True, slots=True)
class Policy:
    """The durations of the scheduler.

    `flowctl.base.daemons.daemon_options` reads them from the environment.
    """

    lease_ttl: Annotated[float, "time after which a silent leader is replaced"] = 10.0
    lease_renew: Annotated[float, "interval of renewing the lease of the leader"] = 3.0
    tick: Annotated[
        float, "interval of polling for changes while notifications are unavailable"
    ] = 0.25
    look: Annotated[float, "interval of planning while nothing changes"] = _scaled(3.0)
    suspect_after: Annotated[float, "silence after which an agent gets no new deployments"] = 10.0
    lost_after: Annotated[float, "silence after which the work of an agent is moved"] = 30.0
    balance_after: Annotated[
        float, "time after the return of an agent at which work begins to move to it"
    ] = 5.0
    sweep_after: Annotated[float, "age at which unsent messages are published again"] = 5.0
    autoscale_every: Annotated[float, "interval of automatic scaling"] = _scaled(2.0)
    sample_every: Annotated[float, "interval of recording metrics"] = _scaled(5.0)
    alerts_every: Annotated[float, "interval of evaluating the alert rules"] = _scaled(5.0)
    queues_every: Annotated[float, "interval of checking that all queues exist"] = _scaled(30.0)
    retire_every: Annotated[float, "interval of deleting expired records"] = _scaled(60.0)
    values_every: Annotated[float, "interval of searching for unused large values"] = _scaled(300.0)
    keep_calls: Annotated[float, "retention of calls"] = AGES["calls"]
    keep_events: Annotated[float, "retention of events"] = AGES["events"]
    keep_samples: Annotated[float, "retention of metrics"] = AGES["samples"]
    keep_trash: Annotated[float, "retention of purged messages"] = AGES["trash"]
    keep_journal: Annotated[float, "retention of the change history"] = AGES["journal"]
    keep_values: Annotated[float, "retention of large values that nothing refers to"] = AGES[
        "values"
    ]
