"""The real class `datetime`, also for a module that is imported while freezegun has replaced it.

freezegun resolves every lazy import when it starts. What a module then derives from the subclass of
freezegun stays for the life of the process, and msgspec cannot encode that subclass.
"""

from datetime import UTC, datetime

from flowctl.portable.formats.frozen_time import real_class

DATETIME: list[type[datetime]] = [real_class(datetime)]
"""In a list, where freezegun does not replace it."""
EPOCH = DATETIME[0](1970, 1, 1, tzinfo=UTC)
