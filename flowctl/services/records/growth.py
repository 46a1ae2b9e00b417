"""How fast the database grows; the scheduler samples its size after each run of retention."""

from datetime import timedelta
from typing import NamedTuple

from flowctl.model.cluster.reports import Sample
from flowctl.services.control import Control

_KIND = "database"
_OBJECT = "state"
_METRIC = "bytes"
_RECENT = timedelta(hours=1)
_SHORTEST = timedelta(minutes=10)
"""Over less time, one burst of calls or one late vacuum would make the rate."""


class Growth(NamedTuple):
    """The size of the database, and its change within the last hour."""

    size: float
    per_second: float


def record_size(control: Control) -> None:
    """Store the present size of the database."""
    size = control.store.disk_space.used()
    sample = Sample(at=control.clock.now(), kind=_KIND, object=_OBJECT, metric=_METRIC, value=size)
    control.store.scheduling.sample([sample])


def read(control: Control) -> Growth | None:
    """Return the growth in bytes; None until the scheduler has measured it for long enough."""
    since = control.clock.now() - _RECENT
    samples = control.store.scheduling.samples(_KIND, _OBJECT, _METRIC, since)
    if not samples or (span := samples[-1].at - samples[0].at) < _SHORTEST:
        return None
    return Growth(samples[-1].value, (samples[-1].value - samples[0].value) / span.total_seconds())
