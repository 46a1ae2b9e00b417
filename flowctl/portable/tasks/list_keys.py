"""The keys of the values of a list that is sent with one key.

A value is identified by its content, and by how often the list has had it before. So a repeated
list may have another order, and more or fewer values.

    >>> items = ListItems()
    >>> [items.add(digest) for digest in ("ann", "bob", "ann")]
    [0, 0, 1]
    >>> split_item_key(item_key("payroll", "0" * 32, 1))
    ('payroll', 1)
"""

from __future__ import annotations

import re

_ITEM_KEY = r"(?s)(.+)#[0-9a-f]{32}:([0-9]{1,9})"


class ListItems:
    """Counts the values of one list, which may be sent in several parts."""

    def __init__(self) -> None:
        self.count = 0
        self._occurrences: dict[str, int] = {}

    def add(self, digest: str) -> int:
        """Count the next value by its `Fingerprint.digest`; return how many equal ones precede."""
        earlier = self._occurrences.get(digest, 0)
        self._occurrences[digest] = earlier + 1
        self.count += 1
        return earlier


def item_key(key: str, digest: str, occurrence: int) -> str:
    """Return the key of one value of a list."""
    return f"{key}#{digest}:{occurrence}"


def split_item_key(key: str) -> tuple[str, int] | None:
    """Return the key of the list and the occurrence in an `item_key`; None for any other key."""
    match = re.fullmatch(_ITEM_KEY, key)
    return (match[1], int(match[2])) if match else None
