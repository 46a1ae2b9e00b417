"""The releases of servers and libraries that flowctl supports."""

import re

from msgspec import Struct

from flowctl.base.system.write_lock import OLDEST


class Support(Struct, frozen=True, kw_only=True):
    """The supported releases of one product."""

    oldest: tuple[int, int]
    tested: tuple[int, int]
    """The newest release that the tests ran with; newer ones are expected to work."""


PRODUCTS = {
    "Postgres": Support(oldest=(13, 0), tested=(18, 0)),
    "RabbitMQ": Support(oldest=(3, 10), tested=(4, 2)),
    "SQLite": Support(oldest=OLDEST, tested=(3, 54)),
    "systemd": Support(oldest=(247, 0), tested=(257, 0)),
}


class Release(Struct, frozen=True, kw_only=True):
    """A product as it was found."""

    product: str
    version: tuple[int, int]

    @property
    def is_supported(self) -> bool:
        """Whether it is not older than what flowctl supports."""
        return self.version >= PRODUCTS[self.product].oldest

    @property
    def range(self) -> str:
        """Return the supported releases, as text."""
        support = PRODUCTS[self.product]
        oldest = _format_version(support.oldest)
        tested = _format_version(support.tested)
        return f"supported from {oldest}, tested up to {tested}"


def find_release(text: str) -> Release | None:
    """Return the product and version that a server's description begins with or contains.

    >>> find_release("Postgres 15.18, database db, schema 14").range
    'supported from 13, tested up to 18'
    >>> find_release("RabbitMQ 3.9.2, cluster a").is_supported
    False
    """
    match = re.search(rf"\b({'|'.join(PRODUCTS)}) v?(\d+)(?:\.(\d+))?", text)
    if match is None:
        return None
    return Release(product=match[1], version=(int(match[2]), int(match[3] or 0)))


def _format_version(version: tuple[int, int]) -> str:
    major, minor = version
    return f"{major}.{minor}" if minor or major < 10 else str(major)
