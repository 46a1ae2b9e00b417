"""The keys of the values of a list that is sent with one key.

A value is identified by its content, and by how often the list has had it before
(`sending.ListItems`). So a repeated list may have another order, and either more or fewer values.

    >>> split_item_key(item_key("payroll", "0" * 32, 1))
    ('payroll', 1)
"""

from __future__ import annotations

import re

_ITEM_KEY = r"(?s)(.+)#[0-9a-f]{32}:([0-9]{1,9})"


def item_key(key: str, digest: str, occurrence: int) -> str:
    """Return the key of one value of a list."""
    return f"{key}#{digest}:{occurrence}"


def split_item_key(key: str) -> tuple[str, int] | None:
    """Return the key of the list and the occurrence in an `item_key`; None for any other key."""
    match = re.fullmatch(_ITEM_KEY, key)
    return (match[1], int(match[2])) if match else None
