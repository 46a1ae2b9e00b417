"""Fingerprints of inputs, which show that a key is used again with other arguments.

Equal arguments in another spelling match: the order of members, `1` and `1.0`, one argument with or
without its name, and a large value that was stored twice. Of a large value only its type and size
count, but a fingerprint has its ID, so that a sender can compare the content.

    >>> first = fingerprint(b'{"order": {"id": 1, "tip": 2}}', is_named=True)
    >>> first.differs(fingerprint(b'{"tip":2.0,"id":1}')), first.differs(fingerprint(b'{"id":1}'))
    (False, True)
"""

from __future__ import annotations

import hashlib
import json
from typing import Any, NamedTuple

from flowctl.portable.formats.references import KEY, is_reference
from flowctl.portable.formats.unset_marks import UNSET

_OF_INLINE = ("type", "data")
_OF_STORED = ("type", "size", "shape", "dtype", "items")


class Fingerprint(NamedTuple):
    """The hashes of an input."""

    whole: str
    bare: str
    """That of the only argument without its name; the same as `whole` for other inputs."""
    stored: tuple[str, ...] = ()
    """The IDs of its large values, in an order that does not depend on the spelling."""

    def differs(self, other: Fingerprint) -> bool:
        """Return whether the inputs are certain to differ."""
        return self.whole not in (other.whole, other.bare) and self.bare != other.whole

    @property
    def text(self) -> str:
        """The stored form."""
        return " ".join((self.whole, self.bare, *self.stored))

    @staticmethod
    def read(text: str) -> Fingerprint:
        """Reverse `text`."""
        whole, bare, *stored = text.split(" ")
        return Fingerprint(whole, bare, tuple(stored))


def fingerprint(body: bytes, *, is_named: bool = False) -> Fingerprint:
    """Return the fingerprint of JSON, or of other bytes.

    JSON `is_named` if it is an object of arguments.
    """
    stored: list[str] = []
    try:
        value = _normal(json.loads(body), stored)
        whole = bare = _hash_of_value(value)
        if is_named and isinstance(value, dict) and len(value) <= 1:
            bare = _hash_of_value(next(iter(value.values()), None))
    except (ValueError, RecursionError):
        whole = bare = _hash(body)
    return Fingerprint(whole, bare, tuple(stored))


def _normal(value: Any, stored: list[str]) -> Any:
    """Return a JSON value in one spelling; add the IDs of its large values to `stored`."""
    if is_reference(value):
        if value[KEY]:
            stored.append(value[KEY])
        return KEY, [value.get(name) for name in (_OF_STORED if value[KEY] else _OF_INLINE)]
    if isinstance(value, dict):
        return {name: _normal(value[name], stored) for name in sorted(value) if name != UNSET}
    if isinstance(value, list):
        return [_normal(item, stored) for item in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def _hash_of_value(value: object) -> str:
    return _hash(ascii(value).encode())


def _hash(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=16).hexdigest()
