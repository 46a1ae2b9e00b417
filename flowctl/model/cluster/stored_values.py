"""Stored values, and the stores that hold them."""

from datetime import datetime

from msgspec import Struct

from flowctl.model.networks.secret import Secret

DATABASE, HOME, DEFAULT = "database", "home", "default"
"""Stores without an address. The default is `home` for an embedded cluster, else `database`."""
CHUNK = 2 << 20
"""Bytes that are read and written at once."""


class StoredValue(Struct, frozen=True, kw_only=True):
    """A value that references name by its ID."""

    id: str
    store: str
    size: int
    is_complete: bool = False
    """False while it is written or deleted."""
    unused_since: datetime | None = None
    """When a collection first found no reference to it; the year 1970 once it has expired."""


class StoreSetting(Struct, frozen=True, kw_only=True):
    """A store that was configured."""

    url: str
    """A name, an absolute path, or `s3://BUCKET/PREFIX` with options."""
    credentials: Secret | None = None
    set_at: datetime


class StoreUsage(Struct, frozen=True, kw_only=True):
    """The values in one store."""

    store: str
    values: int
    size: int
    is_current: bool = False
    """Whether it gets new values."""
