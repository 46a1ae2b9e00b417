"""The names of automatic backups, which contain their time, and when they expire."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime

from flowctl.model.cluster.backups import ALL_KEPT, KEPT

_WITHOUT_LOGINS = ".without-logins"
_NAME = re.compile(rf"flowctl-[0-9]{{8}}T[0-9]{{6}}Z({re.escape(_WITHOUT_LOGINS)})?\.backup")


def name_at(moment: datetime, *, lacks_logins: bool = False) -> str:
    """Return the name of a backup of this time; names sort like their times.

    >>> name_at(datetime(2030, 1, 31, 3, 15, tzinfo=UTC))
    'flowctl-20300131T031500Z.backup'
    """
    mark = _WITHOUT_LOGINS if lacks_logins else ""
    return f"flowctl-{moment.astimezone(UTC):%Y%m%dT%H%M%S}Z{mark}.backup"


def newest_first(names: Iterable[str]) -> list[str]:
    """Return those of the names that automatic backups have."""
    return sorted(filter(_NAME.fullmatch, names), reverse=True)


def expired(names: Iterable[str], now: datetime) -> list[str]:
    """Return the backups to delete.

    The recent ones stay, and for some days the last of each day. The newest and the newest complete
    one stay at any age.
    """
    ordered = newest_first(names)
    complete = [name for name in ordered if _WITHOUT_LOGINS not in name]
    by_day = {name.partition("T")[0]: name for name in reversed([*complete, *ordered])}
    daily = [name for name in by_day.values() if name >= name_at(now - KEPT)]

    kept = {*ordered[:1], *complete[:1], *daily}
    return [name for name in ordered if name not in kept and name < name_at(now - ALL_KEPT)]
