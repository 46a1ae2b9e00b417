"""References: JSON objects that stand for a value that is large, or that JSON cannot carry.

`{"$flowctl": ID, "type": "numpy.ndarray", "size": 800128, "shape": [100000], "dtype": "float64"}`
names a stored value. A small one has an empty ID, and its bytes as base64 in `data`. As references
are JSON, joins, canvases, arguments and failures contain them like any other value.

A small reference of the type `json` is an *envelope*: it exists only to take the mark of a value
that is not an object (`type_marks.py`).

A reference to a chunk of a stored list has `items`: the index of its first item, and that after its
last.
"""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.formats.lifted_links"]

import binascii
import json
import os
import re
from collections.abc import Callable
from typing import Any

from flowctl.portable.formats.lifted_links import lift_links, put_back
from flowctl.portable.formats.masked_originals import ORIGINAL_MARK
from flowctl.portable.formats.unset_marks import UNSET_MARK
from flowctl.portable.formats.written_numbers import fraction_reader

KEY = "$flowctl"
MARK = b'"$flowctl"'
"""A body without these bytes contains no reference."""
SIGN = ord("$")
"""A byte of `MARK`. Code for each call looks for it first, which takes a tenth of the time."""
LARGE = 1 << 20
"""Bytes of a value above which it is stored, and its message has only a reference."""
HAS_MARKS = "has_marks"
"""A key of the reference to stored JSON with a member that `without_marks` removes."""
_HAS_MARKS = b'"has_marks"'

Reference = dict[str, Any]
_ID = r"[0-9a-f]{32}"
_STORED = rb'"\$flowctl": ?"(%b)"' % _ID.encode()


def new_value_id(owner: str = "") -> str:
    """Return a random ID; those of one owner, such as a call, have the same `id_prefix`."""
    return id_prefix(owner) + os.urandom(11).hex()


def id_prefix(owner: str) -> str:
    """Return the beginning of the IDs of an owner."""
    import hashlib  # takes time to load

    return hashlib.blake2b(owner.encode(errors="replace"), digest_size=5).hexdigest()


def json_reference(value_id: str, body: bytes, length: int | None = None) -> Reference:
    """Return the reference to stored JSON, which has so many items, members or characters."""
    kind = {b"[": "list", b"{": "dict", b'"': "str"}.get(body[:1], "json")
    reference: Reference = {KEY: value_id, "type": kind, "size": len(body)}
    if length is not None:
        reference["shape"] = [length]
    if may_have_marks(body) or ORIGINAL_MARK in body:
        reference[HAS_MARKS] = True
    return _with_inside(reference, body)


def may_have_marks(body: bytes) -> bool:
    """Return false if neither a body nor a stored value that it refers to has a mark."""
    return SIGN in body and (UNSET_MARK in body or _HAS_MARKS in body)


def inline_reference(body: bytes) -> Reference:
    """Return a reference that contains JSON; `without_marks` relies on the order of its keys."""
    content, links = lift_links(body)
    data = binascii.b2a_base64(content, newline=False).decode()
    reference: Reference = {KEY: "", "type": "json", "size": len(body), "data": data}
    if links:
        reference["links"] = links
    return _with_inside(reference, body)


def inline_json(reference: Reference) -> bytes | None:
    """Return the JSON that a reference of `inline_reference` contains; None for other ones."""
    if reference[KEY] or reference["type"] != "json":
        return None
    try:
        return put_back(binascii.a2b_base64(reference["data"]), reference.get("links"))
    except ValueError:
        return None


def _with_inside(reference: Reference, body: bytes) -> Reference:
    # The message must also name the stored values that the JSON refers to, for `ids_in`.
    if inside := [{KEY: other} for other in ids_in(body)]:
        reference["inside"] = inside
    return reference


def ids_in(body: bytes) -> list[str]:
    """Return the IDs of the stored values that a body refers to, each once."""
    if MARK not in body:
        return []
    return [value_id.decode() for value_id in dict.fromkeys(re.findall(_STORED, body))]


def without_ids(body: bytes) -> bytes:
    """Return a body without the IDs of its references."""
    return re.sub(_STORED, MARK, body) if MARK in body else body


def is_reference(value: Any) -> bool:
    """Return whether a JSON value is a reference."""
    if type(value) is not dict or type(value.get(KEY)) is not str:
        return False
    has_content = re.fullmatch(_ID, value[KEY]) if value[KEY] else type(value.get("data")) is str
    return bool(has_content) and type(value.get("type")) is str and type(value.get("size")) is int


def substitute(body: bytes | str, replace: Callable[[Reference], Any]) -> Any:
    """Return the value of a JSON text, with the result of `replace` for each reference."""
    return json.loads(
        body,
        parse_float=fraction_reader(),
        object_hook=lambda item: replace(item) if is_reference(item) else item,
    )


def whole_reference(body: bytes) -> Reference | None:
    """Return the reference that a JSON text consists of, if it does."""
    try:
        value = json.loads(body) if MARK in body[:20] else None
    except (ValueError, RecursionError):
        return None
    return value if is_reference(value) else None


def references_in(body: bytes) -> list[Reference]:
    """Return the references in a body; none if it is not JSON."""
    references: list[Reference] = []
    try:
        if MARK in body:
            substitute(body, references.append)
    except (ValueError, RecursionError):
        return []
    return references


def full_size(body: bytes) -> int:
    """Return the bytes of a body together with those of the stored values that it refers to."""
    if SIGN not in body or MARK not in body:
        return len(body)
    stored: dict[str, int] = {item[KEY]: item["size"] for item in references_in(body) if item[KEY]}
    return sum(stored.values()) + (0 if stored and whole_reference(body) else len(body))


def split_list(reference: Reference, size: int) -> list[Reference] | None:
    """Return references to the chunks of a stored list; None if it is no list.

    >>> [part["items"] for part in split_list({"type": "list", "shape": [5], "size": 50}, 2)]
    [[0, 2], [2, 4], [4, 5]]
    """
    shape = reference.get("shape")
    items = reference.get("items", [0])
    if reference["type"] != "list" or not (_are_counts(shape) and _are_counts(items)):
        return None

    count = reference["shape"][0]
    first = items[0]
    if count > reference["size"]:  # it is invalid: each item takes at least one byte
        return None

    spans = ((start, min(size, count - start)) for start in range(0, count, size))
    return [
        {
            **reference,
            "size": reference["size"] * length // count,
            "shape": [length],
            "items": [first + start, first + start + length],
        }
        for start, length in spans
    ]


def _are_counts(value: Any) -> bool:
    return type(value) is list and bool(value) and all(type(n) is int and n >= 0 for n in value)
