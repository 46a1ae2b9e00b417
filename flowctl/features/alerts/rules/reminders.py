"""Decides when channels are reminded of an active alert. Pure.

They are reminded when dead letters or failed runs were added, and once a day.

The `value` of an alert about dead letters is the number that channels last received, or a lower one
since. A higher reading causes a reminder, after a pause that grows: after a reminder at the age of
5 minutes, the next comes at 10 minutes at the earliest.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from flowctl.features.alerts.rules.alerts import Subject
from flowctl.model.cluster.alerts import Alert, Rule

DAILY = timedelta(days=1)
LONGEST_PAUSE = timedelta(hours=1)
"""The longest pause between two reminders of added dead letters.

Below this limit, each pause equals the age of the alert at the last reminder.
"""


class Reminders:
    """The times of the last reminders, while this scheduler leads."""

    def __init__(self) -> None:
        self._checked_at: datetime | None = None
        self._reminded_at: dict[tuple[str, str, datetime], datetime] = {}

    def check(
        self,
        rules: Mapping[str, Rule],
        active: Sequence[Alert],
        readings: Mapping[Subject, float | None],
        now: datetime,
    ) -> tuple[list[Alert], list[Alert]]:
        """Return the active alerts with the values to store, and those that need a reminder."""
        present = []
        due = []
        times = {}

        for alert in active:
            key = alert.network, alert.name, alert.at
            failures = _failures(rules[alert.rule], alert, readings)

            times[key] = self._reminded_at.get(key, alert.at)
            pause = min(times[key] - alert.at, LONGEST_PAUSE)
            has_grown = failures > alert.value and now >= times[key] + pause

            if has_grown or self._is_next_day(alert, now):
                times[key] = now
                due.append(replace(alert, value=failures))
                present.append(due[-1])
            else:  # a higher number is stored with its reminder, so that a new leader sends it
                present.append(replace(alert, value=min(failures, alert.value)))

        self._reminded_at = times
        self._checked_at = now
        return present, due

    def _is_next_day(self, alert: Alert, now: datetime) -> bool:
        """Return whether the age of an alert has passed a whole day since the last check."""
        before = max(self._checked_at or now, alert.at)
        return (now - alert.at) // DAILY > (before - alert.at) // DAILY


def _failures(rule: Rule, alert: Alert, readings: Mapping[Subject, float | None]) -> float:
    """Return the present number of an alert about failures if known, else the alert's value."""
    number = readings.get((alert.kind, alert.network, alert.object, rule.metric))
    return number if rule.metric in ("dead", "unhandled") and number is not None else alert.value
