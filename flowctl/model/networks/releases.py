"""When networks got their versions, for the marks on time axes."""

from datetime import datetime

from msgspec import Struct


class ReleaseMark(Struct, frozen=True):
    """The moment at which a network got a new version."""

    at: datetime
    network: str
    version: int
