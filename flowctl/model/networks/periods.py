"""Periods: the hours, days, weeks or months for which a task with `period` runs."""

from datetime import UTC, date, datetime, time, timedelta, tzinfo

from msgspec import Struct

from flowctl.base.real_datetime import DATETIME
from flowctl.model.networks.schedule import PeriodSize

_HOUR = timedelta(hours=1)
_INSTANT = timedelta(microseconds=1)
_SIZES = (PeriodSize.HOUR, PeriodSize.DAY, PeriodSize.WEEK, PeriodSize.MONTH)
"""Their positions are part of stored keys."""


class Period(Struct, frozen=True):
    """One hour, day, week or month in a time zone. A week begins on Monday.

    >>> week = Period.containing(PeriodSize.WEEK, datetime(2026, 12, 30, 9, tzinfo=UTC), UTC)
    >>> week.label, week.following.label, Period.of_key(week.key, UTC) == week
    ('2026-12-28', '2027-01-04', True)
    """

    size: PeriodSize
    start: datetime
    """In UTC, since Python compares the times of one zone without their offsets."""
    zone: tzinfo

    @staticmethod
    def containing(size: PeriodSize, moment: datetime, zone: tzinfo) -> Period:
        """Return the period in which a moment lies."""
        local = moment.astimezone(zone)
        if size is not PeriodSize.HOUR:
            return Period.of_date(size, local.date(), zone)
        start = local.replace(minute=0, second=0, microsecond=0)
        return Period(size, start.astimezone(UTC), zone)

    @staticmethod
    def of_date(size: PeriodSize, day: date, zone: tzinfo) -> Period:
        """Return the period in which a day begins."""
        if size is PeriodSize.WEEK:
            day -= timedelta(days=day.weekday())
        elif size is PeriodSize.MONTH:
            day = day.replace(day=1)
        return Period(size, DATETIME[0].combine(day, time(), zone).astimezone(UTC), zone)

    @staticmethod
    def last_complete(size: PeriodSize, moment: datetime, zone: tzinfo) -> Period:
        """Return the latest period that has ended at a moment."""
        return Period.containing(size, moment, zone).previous

    @staticmethod
    def is_key(due_at: datetime) -> bool:
        """Return whether the `due_at` of a record can be the `key` of a period."""
        return 0 < due_at.microsecond <= len(_SIZES)

    @staticmethod
    def key_microsecond(size: PeriodSize) -> int:
        """Return what the keys of all periods of a size have in common."""
        return _SIZES.index(size) + 1

    @staticmethod
    def of_key(key: datetime, zone: tzinfo) -> Period:
        """Return the period that has a `key`."""
        size = _SIZES[key.microsecond - 1]
        start = key.astimezone(UTC).replace(microsecond=0)
        if size is PeriodSize.HOUR:
            return Period(size, start, zone)
        return Period.of_date(size, start.date(), zone)

    @property
    def key(self) -> datetime:
        """The `due_at` of its record. It stays when the cron expression or the time zone changes.

        That is the start of an hour, and else midnight in UTC of the first day. The microseconds
        keep the sizes apart from each other, and from the due times of a cron expression.
        """
        start = self.start
        if self.size is not PeriodSize.HOUR:
            start = DATETIME[0].combine(self.first_day, time(), UTC)
        return start.replace(microsecond=Period.key_microsecond(self.size))

    @property
    def first_day(self) -> date:
        """The day on which it begins."""
        return self.start.astimezone(self.zone).date()

    @property
    def label(self) -> str:
        """Its name: `2026-12-29T14:00+01:00`, `2026-12-29`, that of a Monday, or `2026-12`."""
        if self.size is PeriodSize.HOUR:
            return self.start.astimezone(self.zone).isoformat(timespec="minutes")
        day = self.first_day.isoformat()
        return day[:-3] if self.size is PeriodSize.MONTH else day

    @property
    def argument(self) -> date | datetime:
        """What its task receives: the first day, or the start of an hour."""
        return self.start.astimezone(self.zone) if self.size is PeriodSize.HOUR else self.first_day

    @property
    def end(self) -> datetime:
        """The start of the following period."""
        return self.following.start

    @property
    def following(self) -> Period:
        """The next period."""
        if self.size is PeriodSize.HOUR:
            return Period.containing(self.size, self.start + _HOUR, self.zone)
        days = {PeriodSize.DAY: 1, PeriodSize.WEEK: 7, PeriodSize.MONTH: 31}[self.size]
        return Period.of_date(self.size, self.first_day + timedelta(days=days), self.zone)

    @property
    def previous(self) -> Period:
        """The period before it."""
        return Period.containing(self.size, self.start - _INSTANT, self.zone)
