"""The findings about the age and the place of backups. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from flowctl.base.text.formatting import age
from flowctl.model.cluster.backups import OVERDUE, BackupRecord, automatic_of, last_good
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.hosts import Host

CHECK = "backups"
_FIRST_SET_UP = "flowctl host install @all, with --servers HOST if flowctl installed the servers"


def describe_last(records: Sequence[BackupRecord], now: datetime) -> str:
    """Return the age and the place of the last good backup."""
    if last := last_good(records):
        return f"the last good backup is {age(last.good_at, now)} old, {last.place}"
    return "the cluster has no backup"


def seconds_without_backup(records: Sequence[BackupRecord], now: datetime) -> float | None:
    """Return for how long there has been no good backup; None unless automatic ones are made."""
    automatic = automatic_of(records)
    if not (automatic and automatic.host):
        return None
    last = last_good(records)
    return (now - ((last and last.good_at) or automatic.since)).total_seconds()


def describe_delay(records: Sequence[BackupRecord], now: datetime) -> str:
    """Return the age of the last good backup, and why the last automatic one has failed."""
    automatic = automatic_of(records)
    if automatic and automatic.failure:
        cause = f"the automatic backup on {automatic.host} failed: {automatic.failure}"
        return f"{describe_last(records, now)}; {cause}"
    return describe_last(records, now)


def of_backups(
    records: Sequence[BackupRecord], hosts: Sequence[Host], now: datetime, *, is_production: bool
) -> Iterator[Finding]:
    """Yield what is wrong with the backups.

    They are expected in a production context and on installed hosts, unless they were turned off.
    """
    automatic = automatic_of(records)
    if automatic and automatic.host:
        yield from _of_automatic(automatic, records, hosts, now)
    elif automatic is None and (hosts or is_production):
        last = last_good(records)
        if not (last and last.good_at and now - last.good_at <= OVERDUE):
            remedy = _FIRST_SET_UP if hosts else "run `flowctl backup FILE` every night"
            yield Finding(CHECK, Severity.NOTICE, describe_last(records, now), remedy)


def _of_automatic(
    automatic: BackupRecord, records: Sequence[BackupRecord], hosts: Sequence[Host], now: datetime
) -> Iterator[Finding]:
    is_overdue = (seconds_without_backup(records, now) or 0.0) > OVERDUE.total_seconds()
    if automatic.host not in {host.name for host in hosts}:
        text = f"no host makes backups since {automatic.host} was removed"
        yield Finding(CHECK, Severity.WARNING, text, _set_up_command(automatic.servers))
    elif is_overdue or automatic.failure or last_good(records) is None:
        remedy = (
            f"on {automatic.host}: systemctl start flowctl-backup; journalctl -u flowctl-backup"
        )
        yield Finding(CHECK, Severity.WARNING, describe_delay(records, now), remedy)
    elif automatic.is_beside_servers:
        text = f"the backups are on {automatic.host}, and would be lost with the servers"
        yield Finding(CHECK, Severity.NOTICE, text, _set_up_command(automatic.servers))


def _set_up_command(servers: str) -> str:
    option = f" --servers {servers}" if servers else ""
    return f"flowctl host install HOST{option} --backups HOST"
