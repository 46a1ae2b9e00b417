"""Fingerprints of inputs, which show whether a send with a used key is an exact repeat.

Equal arguments in another spelling match: the order of members, `1` and `1.0`, one argument with or
without its name, and a large value that was stored twice. A large value counts by the checksum in
its reference (`with_checksums`), or else by its ID. Of the marks (`type_marks.py`), only those with
data count, such as a private attribute.

    >>> first = fingerprint(b'{"order": {"id": 1, "tip": 2}}', is_named=True)
    >>> first.matches(fingerprint(b'{"tip":2.0,"id":1}')), first.matches(fingerprint(b'{"id":1}'))
    (True, False)

Fingerprints are stored, and the IDs of calls follow from them, so the hashes must never change.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from flowctl.portable.formats.references import KEY, MARK, inline_json, is_reference
from flowctl.portable.formats.type_marks import UNSET, Mark, mark_in

CHECKSUM_MARK = "="
"""Begins a checksum, which distinguishes it from the ID of a stored value."""
_CHECKSUM = "checksum"
_BEFORE_MARKS = "~"
_DATA_OF_MARKS = ("attributes", "fields", "hidden", "whole")
_OF_INLINE = ("type", "data")
_OF_STORED = ("type", "size", "shape", "dtype", "items")
_NEW_REFERENCE = rb'"\$flowctl":"([0-9a-f]{32})"(?=,"type")'
_MOST_PARSED = 64 << 20
"""Bytes of a stored value up to which the spelling of JSON does not count."""
_PIECE = 1 << 20

ReadValue = Callable[[str], Iterable[bytes] | None]
"""Returns the content of a stored value by its ID; None if that is not available."""


class Fingerprint(NamedTuple):
    """The hashes of an input."""

    whole: str
    bare: str
    """That of the only argument without its name; the same as `whole` for other inputs."""
    stored: tuple[str, ...] = ()
    """The checksums or IDs of its large values, in an order that is independent of the spelling."""
    marks: str | None = ""
    """That of the data in its marks, if there is any; None if release 0.9.0 has stored it."""

    def differs(self, other: Fingerprint) -> bool:
        """Return whether the inputs differ apart from the contents of their large values."""
        if self.marks != other.marks and None not in (self.marks, other.marks):
            return True
        return self.whole not in (other.whole, other.bare) and self.bare != other.whole

    def matches(self, other: Fingerprint) -> bool:
        """Return whether the inputs are certain to be equal."""
        # A stored fingerprint of a composition may lack the last part, which is that of its tasks.
        pairs = zip(self.stored, other.stored, strict=False)
        return not self.differs(other) and all(own == given for own, given in pairs)

    def resolved(self, read: ReadValue) -> Fingerprint:
        """Return it with checksums instead of the IDs of those large values that can be read."""
        stored = (
            part if part.startswith(CHECKSUM_MARK) else _checksum(part, read) or part
            for part in self.stored
        )
        return self._replace(stored=tuple(stored))

    @property
    def digest(self) -> str:
        """One hash for all of the input."""
        if not (self.stored or self.marks):
            return self.bare
        return _hash(" ".join((self.bare, *self.stored, self.marks or "")).encode())

    @property
    def text(self) -> str:
        """The stored form."""
        marks = () if self.marks is None else (_BEFORE_MARKS + self.marks,)
        return " ".join((self.whole, self.bare, *self.stored, *marks))

    @staticmethod
    def read(text: str) -> Fingerprint:
        """Reverse `text`."""
        whole, bare, *stored = text.split(" ")
        marks = stored.pop()[1:] if stored and stored[-1].startswith(_BEFORE_MARKS) else None
        return Fingerprint(whole, bare, tuple(stored), marks)


@lru_cache(maxsize=1)  # a send needs it for the ID of its call, and for the comparison
def fingerprint(body: bytes, *, is_named: bool = False) -> Fingerprint:
    """Return the fingerprint of JSON, or of other bytes.

    JSON `is_named` if it is an object of arguments.
    """
    return _fingerprint(body, is_named=is_named)


def with_checksums(body: bytes, folder: str) -> bytes:
    """Return JSON with a checksum in each reference to a value that was written into a folder."""
    if MARK not in body or not folder:
        return body
    from flowctl.portable.formats.value_files import WRITTEN  # its imports take time

    def read(value_id: str) -> Iterator[bytes] | None:
        path = os.path.join(folder, value_id + WRITTEN)
        return _pieces(path) if os.path.exists(path) else None

    def extend(reference: re.Match[bytes]) -> bytes:
        checksum = _checksum(reference[1].decode(), read)
        return reference[0] + f',"{_CHECKSUM}":"{checksum}"'.encode() if checksum else reference[0]

    return re.sub(_NEW_REFERENCE, extend, body)


def _pieces(path: str) -> Iterator[bytes]:
    with open(path, "rb") as file:
        while piece := file.read(_PIECE):
            yield piece


def _checksum(value_id: str, read: ReadValue) -> str:
    """Return the checksum of a stored value with those that it refers to; empty if it is gone."""
    if (content := read(value_id)) is None:
        return ""

    pieces = iter(content)
    start = bytearray(next(pieces, b""))
    if start.startswith((b"[", b"{")):
        while len(start) <= _MOST_PARSED and (piece := next(pieces, b"")):
            start += piece
        if len(start) <= _MOST_PARSED:
            return CHECKSUM_MARK + _fingerprint(bytes(start), is_named=False).resolved(read).digest

    total = hashlib.sha256(start)
    for piece in pieces:
        total.update(piece)
    return CHECKSUM_MARK + total.hexdigest()[:32]


def _fingerprint(body: bytes, *, is_named: bool) -> Fingerprint:
    stored: list[str] = []
    marks: list[Any] = []
    try:
        value = _normal(_parse(body), stored, marks)
        whole = bare = _hash_of_value(value)
        if is_named and isinstance(value, dict) and len(value) <= 1:
            bare = _hash_of_value(next(iter(value.values()), None))
    except (ValueError, ArithmeticError, RecursionError):
        whole = bare = _hash(body)
    return Fingerprint(whole, bare, tuple(stored), _hash_of_value(marks) if marks else "")


def _number(text: str) -> object:
    """Return a number of JSON as a float, or as its digits if a float would lose some."""
    number = float(text)
    if repr(number) == text or Decimal(repr(number)) == Decimal(text):
        return number
    sign, digits, _ = Decimal(text).as_tuple()
    return sign, "".join(map(str, digits)).rstrip("0"), Decimal(text).adjusted()


_DECODER = json.JSONDecoder(parse_float=_number)


def _parse(body: bytes) -> Any:
    return _DECODER.decode(body.decode(errors="surrogatepass"))


def _normal(value: Any, stored: list[str], marks: list[Any]) -> Any:
    """Return a JSON value in one spelling.

    `stored` gets what identifies its large values, and `marks` the data that only its marks have.
    """
    if isinstance(value, dict):
        normal = _normal_object(value, stored, marks)
        if UNSET in value and (data := list(_data_in(mark_in(value)))):
            marks.append((_hash_of_value(normal), _normal(data, stored, marks)))
        return normal
    if isinstance(value, list):
        return [_normal(item, stored, marks) for item in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def _normal_object(value: dict[str, Any], stored: list[str], marks: list[Any]) -> Any:
    if not is_reference(value):
        return {
            name: _normal(value[name], stored, marks) for name in sorted(value) if name != UNSET
        }
    if (content := inline_json(value)) is not None:
        return _normal(_parse(content), stored, marks)

    if value[KEY]:
        checksum = str(value.get(_CHECKSUM))
        stored.append(checksum if re.fullmatch(r"=[0-9a-f]{32}", checksum) else value[KEY])
    return KEY, [value.get(name) for name in (_OF_STORED if value[KEY] else _OF_INLINE)]


def _data_in(mark: Mark) -> Iterator[Any]:
    """Yield the values that a mark and the marks in it add to the JSON beside them."""
    if not isinstance(mark, dict):  # any sender can write the key of marks
        return
    yield from (mark[name] for name in _DATA_OF_MARKS if mark.get(name))

    members = mark.get("members")
    items = mark.get("items")
    inner = [members[name] for name in sorted(members)] if isinstance(members, dict) else []
    for other in inner + (items if isinstance(items, list) else []):
        yield from _data_in(other)


def _hash_of_value(value: object) -> str:
    return _hash(ascii(value).encode())


def _hash(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=16).hexdigest()
