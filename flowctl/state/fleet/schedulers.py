"""The scheduler processes: the leader, the standbys, and ended ones without a successor.

`holder` identifies one process, and a name may have several holders over time. The leader is the
holder of the lease (`scheduling.py`); all other running schedulers are standbys.
"""

from datetime import datetime, timedelta

from msgspec import structs

from flowctl.model.cluster.fleet import Lease, Scheduler, SchedulerRole
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.state.db.database import Repository, snapshot, telemetry_writing, writing
from flowctl.state.db.rows import delete, insert, load, select, server_time, update
from flowctl.state.db.traffic_tables import LeaseRow, SchedulerRow

KEPT = timedelta(days=7)
"""Time for which a scheduler that has ended is listed."""


class Schedulers(Repository):
    """One record for each scheduler process."""

    @telemetry_writing
    def beat(self, beat: SchedulerBeat, seconds: float) -> None:
        """Record that a scheduler runs, for so many seconds of the database's time."""
        now = server_time(self.database)
        times = {"heartbeat_at": now, "expires_at": now + timedelta(seconds=seconds)}
        is_own = SchedulerRow.holder == beat.holder
        if not update(self.database, SchedulerRow, [is_own], alerting=beat.alerting, **times):
            self._succeed(beat.name, now)
            insert(self.database, SchedulerRow, [structs.asdict(beat) | times])
        is_ended = SchedulerRow.expires_at <= now
        is_obsolete = (SchedulerRow.name == beat.name) | (SchedulerRow.expires_at < now - KEPT)
        is_other = SchedulerRow.holder != beat.holder
        delete(self.database, SchedulerRow, is_other, is_ended, is_obsolete)

    def _succeed(self, name: str, now: datetime) -> None:
        """Let a scheduler with a new name replace one that has ended: containers get new names."""
        if select(self.database, [SchedulerRow.holder], SchedulerRow.name == name):
            return
        is_ended = SchedulerRow.expires_at <= now
        order = [SchedulerRow.expires_at]
        for (holder,) in select(
            self.database, [SchedulerRow.holder], is_ended, order=order, limit=1
        ):
            delete(self.database, SchedulerRow, SchedulerRow.holder == holder)

    @telemetry_writing
    def stop(self, holder: str) -> None:
        """Record that a scheduler ends."""
        now = server_time(self.database)
        where = [SchedulerRow.holder == holder]
        update(self.database, SchedulerRow, where, heartbeat_at=now, expires_at=now)

    @writing
    def forget(self, name: str) -> None:
        """Delete the schedulers of a name; one that runs returns with its next heartbeat."""
        delete(self.database, SchedulerRow, SchedulerRow.name == name)

    @writing
    def forget_host(self, hostname: str) -> None:
        """Delete the schedulers of a host; one that runs returns with its next heartbeat."""
        delete(self.database, SchedulerRow, SchedulerRow.hostname == hostname)

    @snapshot
    def schedulers(self) -> list[Scheduler]:
        """Return the schedulers, the leader first."""
        now = server_time(self.database)
        by_holder = {scheduler.holder: scheduler for scheduler in self._recorded(now)}
        is_held = (LeaseRow.name == "leader", LeaseRow.expires_at > now)
        for lease in load(self.database, Lease, LeaseRow, *is_held):
            by_holder[lease.holder] = structs.replace(
                by_holder.get(lease.holder) or Scheduler(holder=lease.holder, release=""),
                role=SchedulerRole.LEADER,
                term=lease.term,
                expires_at=lease.expires_at,
            )

        running = {scheduler.name for scheduler in by_holder.values() if scheduler.is_running}
        listed = [
            scheduler
            for scheduler in by_holder.values()
            if scheduler.is_running or scheduler.name not in running
        ]
        roles = list(SchedulerRole)
        return sorted(listed, key=lambda scheduler: (roles.index(scheduler.role), scheduler.holder))

    def _recorded(self, now: datetime) -> list[Scheduler]:
        row = SchedulerRow
        fields = (row.holder, row.hostname, row.pid, row.release, row.heartbeat_at, row.expires_at)
        return [
            Scheduler(
                holder=holder,
                hostname=hostname,
                pid=pid,
                release=release,
                heartbeat_at=heartbeat_at,
                role=_role(heartbeat_at, expires_at, now),
                alerting=alerting,
            )
            for holder, hostname, pid, release, heartbeat_at, expires_at, alerting in select(
                self.database, (*fields, row.alerting), row.expires_at >= now - KEPT
            )
        ]


def _role(heartbeat_at: datetime, expires_at: datetime, now: datetime) -> SchedulerRole:
    if expires_at == heartbeat_at:
        return SchedulerRole.STOPPED
    return SchedulerRole.STANDBY if expires_at > now else SchedulerRole.LOST
