"""The schedule and the join rule of a socket in one line."""

from __future__ import annotations

from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.text.formatting import duration


def schedule_text(schedule: Schedule | None) -> str:
    """Return a schedule in one line; empty without a schedule."""
    if schedule is None:
        return ""
    if schedule.cron:
        return f"cron {schedule.cron} {schedule.timezone}"
    return f"every {duration(schedule.every)}" if schedule.every else f"at {schedule.at}"


def join_text(spec: SocketSpec) -> str:
    """Return the join rule of a socket: `zip`, `latest by run`, `zip, wait all`."""
    rule = f"{spec.join.mode} by run" if spec.join.by_run else str(spec.join.mode)
    return f"{rule}, wait all" if spec.wait_all else rule
