"""The findings about the age and the place of backups. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from flowctl.base.text.formatting import age
from flowctl.model.cluster.backups import OVERDUE, BackupRecord, last_good, nightly_of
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
    """Return for how long there has been no good backup; None unless nightly ones are made."""
    nightly = nightly_of(records)
    if not (nightly and nightly.host):
        return None
    last = last_good(records)
    return (now - ((last and last.good_at) or nightly.since)).total_seconds()


def describe_delay(records: Sequence[BackupRecord], now: datetime) -> str:
    """Return the age of the last good backup, and why the last nightly one has failed."""
    nightly = nightly_of(records)
    if nightly and nightly.failure:
        cause = f"the nightly backup on {nightly.host} failed: {nightly.failure}"
        return f"{describe_last(records, now)}; {cause}"
    return describe_last(records, now)


def of_backups(
    records: Sequence[BackupRecord], hosts: Sequence[Host], now: datetime, *, is_production: bool
) -> Iterator[Finding]:
    """Yield what is wrong with the backups.

    They are expected in a production context and on installed hosts, unless they were turned off.
    """
    nightly = nightly_of(records)
    if nightly and nightly.host:
        yield from _of_nightly(nightly, records, hosts, now)
    elif nightly is None and (hosts or is_production):
        last = last_good(records)
        if not (last and last.good_at and now - last.good_at <= OVERDUE):
            remedy = _FIRST_SET_UP if hosts else "run `flowctl backup FILE` every night"
            yield Finding(CHECK, Severity.NOTICE, describe_last(records, now), remedy)


def _of_nightly(
    nightly: BackupRecord, records: Sequence[BackupRecord], hosts: Sequence[Host], now: datetime
) -> Iterator[Finding]:
    is_overdue = (seconds_without_backup(records, now) or 0.0) > OVERDUE.total_seconds()
    if nightly.host not in {host.name for host in hosts}:
        text = f"no host makes backups since {nightly.host} was removed"
        yield Finding(CHECK, Severity.WARNING, text, _set_up_command(nightly.servers))
    elif is_overdue or nightly.failure or last_good(records) is None:
        remedy = f"on {nightly.host}: systemctl start flowctl-backup; journalctl -u flowctl-backup"
        yield Finding(CHECK, Severity.WARNING, describe_delay(records, now), remedy)
    elif nightly.is_beside_servers:
        text = f"the backups are on {nightly.host}, and would be lost with the servers"
        yield Finding(CHECK, Severity.NOTICE, text, _set_up_command(nightly.servers))


def _set_up_command(servers: str) -> str:
    option = f" --servers {servers}" if servers else ""
    return f"flowctl host install HOST{option} --backups HOST"
