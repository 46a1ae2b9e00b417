"""Measures the due times that `catchup` has left out, and that no backfill has run since."""

from collections import defaultdict
from contextlib import suppress
from datetime import datetime
from math import inf

from flowctl.base.text.formatting import plural
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, address_of_queue, split_queue
from flowctl.model.cluster.due_records import MOST_SKIPS_RECORDED, DueRecord
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.schedule import due_text
from flowctl.services.control import Control

_MOST_READ = 2000
_AFTER_OUTAGE = 20.0
_QUIET_PAUSE = 60.0

type Subject = tuple[str, str, str, str]


class SkipMeter:
    """Reads rarely while nothing is skipped, except at the start of a term: after an outage."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._began = control.clock.monotonic()
        self._next_read = -inf

    def read(self, now: datetime) -> dict[Subject, tuple[float, str]]:
        """Return `skipped_readings`."""
        moment = self._control.clock.monotonic()
        if moment < self._next_read:
            return {}

        readings = skipped_readings(self._control, now)
        if not readings and moment - self._began > _AFTER_OUTAGE:
            self._next_read = moment + _QUIET_PAUSE
        return readings


def skipped_readings(control: Control, now: datetime) -> dict[Subject, tuple[float, str]]:
    """Return the number and its text for each socket that has such due times."""
    records = control.store.due_records.alerting(now, _MOST_READ)
    if not records:
        return {}

    named = control.store.schedules.named({one.socket for one in records}, with_payload=False)
    by_socket = defaultdict[QueueName, list[tuple[StoredSchedule, DueRecord]]](list)
    for record in sorted(records, key=lambda one: one.due_at):
        if stored := named.get(record.socket):
            by_socket[stored.socket].append((stored, record))

    return {
        ("schedule", *split_queue(queue), "skipped"): (float(len(skips)), _describe(queue, skips))
        for queue, skips in by_socket.items()
    }


def _describe(queue: QueueName, skips: list[tuple[StoredSchedule, DueRecord]]) -> str:
    first, last = _label(*skips[0]), _label(*skips[-1])
    stored = skips[0][0]
    is_cut = len(skips) >= MOST_SKIPS_RECORDED or stored.key
    count = plural(len(skips), stored.schedule.period or "due time")
    return (
        f"{address_of_queue(queue)} has skipped {'at least ' if is_cut else ''}{count}: "
        f"{' to '.join(dict.fromkeys((first, last)))}; "
        f"flowctl schedule backfill {stored.address} --from {first}"
    )


def _label(stored: StoredSchedule, record: DueRecord) -> str:
    with suppress(InvalidInput):  # a time zone that this host does not know
        return record.period or due_text(stored.schedule, record.due_at)
    return record.due_at.isoformat()
