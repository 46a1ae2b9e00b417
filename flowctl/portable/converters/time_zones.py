"""The time zone and `fold` of a `datetime` or `time`, whose ISO 8601 text has only the offset."""

from __future__ import annotations

from datetime import UTC, datetime, timezone
from importlib import import_module
from typing import Any

from flowctl.portable.formats.type_marks import NO_MARK, Mark


def zone_mark(moment: Any) -> Mark:
    """Return what the text of a time lacks; raises ValueError if its zone has no name."""
    zone = moment.tzinfo
    mark = NO_MARK if zone is None or zone is UTC else _of_zone(moment, zone)
    return {**mark, "fold": 1} if moment.fold else mark


def _of_zone(moment: Any, zone: Any) -> Mark:
    if key := getattr(zone, "key", None) or _key_of_dateutil(zone):
        return {"zone": key}

    # A time of pytz keeps its offset in arithmetic, as one with a `timezone` does.
    is_of_pytz = hasattr(zone, "localize")
    if not (is_of_pytz or _is_fixed(moment, zone)) or moment.utcoffset() is None:
        raise ValueError(
            f"the time zone {zone!r} has no name by which it could be sent; "
            'use ZoneInfo("Europe/Berlin") or the like'
        )

    has_name = is_of_pytz or type(zone) is timezone
    if has_name and moment.tzname() != timezone(moment.utcoffset()).tzname(None):
        return {"zone_name": moment.tzname()}
    return NO_MARK


def _key_of_dateutil(zone: Any) -> str:
    """Return the name of a zone that dateutil has read from the database of the system."""
    _, folder, key = str(getattr(zone, "_filename", "")).rpartition("/zoneinfo/")
    return key if folder else ""


def _is_fixed(moment: Any, zone: Any) -> bool:
    if zone.utcoffset(None) is not None:
        return True
    year = getattr(moment, "year", 2000)
    return len({datetime(year, month, 1, tzinfo=zone).utcoffset() for month in range(1, 13)}) == 1


def in_zone(moment: Any, mark: Mark) -> Any:
    """Return a time with the zone of its mark; raises ValueError if this host lacks the zone."""
    fold = mark.get("fold", 0)
    offset = moment.utcoffset()
    if "zone" not in mark:
        is_named = "zone_name" in mark and offset is not None
        zone = timezone(offset, mark["zone_name"]) if is_named else moment.tzinfo
        return moment.replace(tzinfo=zone, fold=fold)

    try:
        zone = import_module("zoneinfo").ZoneInfo(mark["zone"])
    except (KeyError, OSError):
        raise ValueError(
            f'the time zone "{mark["zone"]}" is not installed; add the package tzdata'
        ) from None

    local = moment.replace(tzinfo=zone, fold=fold)
    if local.utcoffset() == offset or not isinstance(moment, datetime):
        return local
    return moment.astimezone(zone)  # the rules of the two hosts differ; the instant counts
