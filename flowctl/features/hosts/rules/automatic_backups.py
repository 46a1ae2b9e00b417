"""Chooses the host that makes the automatic backups, and where they are kept."""

from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct

from flowctl.model.cluster.backups import KEPT, BackupRecord

FOLDER = "/var/backups/flowctl"
TIME = "*:15,45 UTC"
"""Twice an hour, so that a recovery loses less than an hour even while a backup is unfinished.

In a local time zone, systemd would skip the hour that the end of summer time repeats.
"""
FORMER_TIME = "04:15"
"""That of the timers which 0.9.0 has written."""
TIMER = "flowctl-backup.timer"
NONE = "none"
"""The value of an option that turns something off."""


class BackupLocation(Struct, frozen=True, kw_only=True):
    """The host that makes the backups, and their bucket; as a request, either may be open."""

    host: str = ""
    bucket: str = ""


OFF = BackupLocation()


def choose_location(
    requested: BackupLocation | None,
    present: BackupRecord | None,
    *,
    candidates: Sequence[str],
    listed: Collection[str],
    beside_servers: Collection[str],
) -> BackupLocation | None:
    """Return the place of the backups, or `OFF`; None if no host can make them.

    `candidates` are the hosts of the command that have services, `listed` those of the cluster,
    and `beside_servers` those that carry the servers. Backups leave such a host as soon as they
    can, and otherwise stay where they are.
    """
    if requested is not None and (requested.host or requested == OFF):
        return requested
    if requested is None and present is not None and not present.host:
        return OFF
    bucket = requested.bucket if requested else present.bucket if present else ""
    # The last hosts of a new cluster have no scheduler.
    hosts = list(reversed(candidates))
    if present and present.host in listed:
        hosts.insert(0, present.host)
    safe = [host for host in hosts if host not in beside_servers]
    return next((BackupLocation(host=host, bucket=bucket) for host in (*safe, *hosts)), None)


def location_in(record: BackupRecord | None) -> BackupLocation | None:
    """Return the place in a record."""
    return BackupLocation(host=record.host, bucket=record.bucket) if record else None


def describe_time(present: str) -> Iterator[str]:
    """Yield the change of a host whose timer has the `present` time, if this release moves it."""
    if present == FORMER_TIME:
        yield f"back up twice an hour instead of at {FORMER_TIME}"


def describe(place: BackupLocation, before: BackupLocation | None) -> Iterator[tuple[str, str]]:
    """Yield each change with the name of its host."""
    if before and before.host not in ("", place.host):
        yield before.host, f"make no more backups; those in {FOLDER} stay"
    if place.host and place != before:
        where = place.bucket.partition("?")[0] or FOLDER
        yield place.host, f"back up twice an hour into {where}, for {KEPT.days} days"
