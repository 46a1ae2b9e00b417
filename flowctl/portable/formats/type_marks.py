"""Marks: what a value needs beside its plain JSON to arrive as it is, such as a time zone.

The JSON itself never changes. A mark is stored in the nearest object, as a text in the list under
the key `UNSET`. Readers without a converter remove that key (`unset_marks.py`), as all readers of
0.9.0 do. A value outside of any object stays `Marked`; `ValueWriter` puts it into a reference,
which those readers resolve too.

    >>> written = join_members({"at": marked([52, 13], {"type": "tuple"})})
    >>> written
    {'at': [52, 13], '$flowctl_unset': ['{"members":{"at":{"type":"tuple"}}}']}
    >>> split(written)
    ({'at': Marked([52, 13], {'type': 'tuple'})}, {})

Marks are stored, so each key must keep its meaning:

    members          the marks of the members of an object, by key
    items, order     the distinct marks of a list's items; the index of the mark of each item
    keys             the keys of a dictionary that are not the text under which they are written
    type             a class of the standard library, with `maxlen`, `factory` or `names`
    class            a subclass, as `module:name`
    zone, fold       the time zone of a time; `zone_name` is the name of a fixed offset
    member           the name of the member of a union that wrote the value
    attributes       what the constructor of a dataclass does not restore
    computed         the fields with `init=False` that it would restore
    fields, hidden   the fields of a model that its library does not restore; those that it omits
    defaults, given  the fields that have their unvalidated default; the hidden ones that were set
    annotated        the marks in a result only repeat its annotation (`untyped_receivers.py`)
    whole, stored    the same as `fields` for a constrained type; a row exists in its database
"""

from __future__ import annotations

import json
from typing import Any

UNSET = "$flowctl_unset"
"""Its value is a list of texts: the keys of unset fields, and at most one mark."""
ANNOTATED = "annotated"
Mark = dict[str, Any]
"""Marks are shared, and so are never changed."""
NO_MARK: Mark = {}
_UNSEEN = ("attributes", "hidden")
_encode = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


class Marked:
    """A JSON value with a mark that no object has taken yet."""

    __slots__ = ("mark", "value")

    def __init__(self, value: Any, mark: Mark) -> None:
        self.value = value
        self.mark = mark

    def __repr__(self) -> str:
        return f"Marked({self.value!r}, {self.mark!r})"


def marked(written: Any, mark: Mark) -> Any:
    """Return a JSON value with a mark, in addition to the mark that it has."""
    if not mark:
        return written
    if type(written) is Marked:
        return Marked(written.value, {**written.mark, **mark})
    if type(written) is not dict or not written:  # 0.9.0 does not remove the only member
        return Marked(written, mark)
    texts = [*unset_keys(written), _encode({**mark_in(written), **mark})]
    return {**written, UNSET: texts}


def join_members(members: dict[str, Any]) -> Any:
    """Return an object that has taken the marks of its members."""
    marks = {key: item.mark for key, item in members.items() if type(item) is Marked}
    bare = {**members, **{key: members[key].value for key in marks}}
    return marked(bare, {"members": marks}) if marks else members


def join_items(items: list[Any]) -> Any:
    """Return a list with one mark for the marks of its items."""
    marks = [item.mark if type(item) is Marked else NO_MARK for item in items]
    if not any(marks):
        return items

    bare = [item.value if type(item) is Marked else item for item in items]
    if marks.count(marks[0]) == len(marks):
        return Marked(bare, {"items": marks[:1]})

    texts = list(map(repr, marks))
    distinct = dict(zip(texts, marks, strict=True))
    indexes = {text: index for index, text in enumerate(distinct)}
    order = [indexes[text] for text in texts]
    return Marked(bare, {"items": list(distinct.values()), "order": order})


def split(written: Any) -> tuple[Any, Mark]:
    """Return a JSON value whose members or items have their marks again, and its own mark."""
    if type(written) is Marked:
        value, inner = split(written.value)
        mark = {**inner, **written.mark}
        if type(value) is list and "items" in mark:
            value = _with_item_marks(value, mark)
        return value, mark

    if type(written) is not dict or UNSET not in written:
        return written, NO_MARK

    mark = dict(mark_in(written))
    members = {key: item for key, item in written.items() if key != UNSET}
    for key, of_member in mark.pop("members", NO_MARK).items():
        if key in members:
            members[key] = Marked(members[key], of_member)
    return members, mark


def _with_item_marks(items: list[Any], mark: Mark) -> list[Any]:
    order = mark.get("order") or [0] * len(items)
    if len(order) != len(items):
        return items
    marks = map(mark["items"].__getitem__, order)
    return [Marked(item, one) if one else item for item, one in zip(items, marks, strict=True)]


def chunk_mark(mark: Mark, start: int, end: int) -> Mark:
    """Return the mark for a slice of a marked list."""
    if "order" in mark:
        return {"items": mark["items"], "order": mark["order"][start:end]}
    return {"items": mark["items"]} if "items" in mark else NO_MARK


def mark_in(members: dict[str, Any]) -> Mark:
    """Return the mark that an object has taken."""
    texts = members.get(UNSET)
    last = texts[-1] if type(texts) is list and texts else None
    if not _is_mark(last):
        return NO_MARK
    try:
        mark: Mark = last if type(last) is dict else json.loads(str(last))
    except ValueError:
        return NO_MARK
    return mark


def unset_keys(members: dict[str, Any]) -> list[Any]:
    """Return the keys of the fields that the object of a model lists as unset."""
    texts = members.get(UNSET)
    return [text for text in texts if not _is_mark(text)] if type(texts) is list else []


def _is_mark(text: Any) -> bool:
    return type(text) is dict or (type(text) is str and text.startswith('{"'))


def with_unseen_parts(members: dict[str, Any]) -> dict[str, Any]:
    """Return an object that has, in place of its mark, only the data which its JSON omits.

    >>> with_unseen_parts(marked({"net": 1}, {"type": "Counter", "hidden": {"tip": box(2)}}))
    {'net': 1, '$flowctl_unset': {'hidden': {'tip': {'value': 2}}}}
    """
    if UNSET not in members:
        return members
    seen = {key: item for key, item in members.items() if key != UNSET}
    unseen = _unseen(mark_in(members))
    return {**seen, UNSET: unseen} if unseen else seen


def _unseen(part: Any) -> Any:
    """Return the attributes and hidden fields in a part of a mark, at their places."""
    if type(part) is list:
        return {str(index): found for index, item in enumerate(part) if (found := _unseen(item))}
    if type(part) is not dict:
        return None
    inner = {key: item if key in _UNSEEN else _unseen(item) for key, item in part.items()}
    return {key: item for key, item in inner.items() if item}


def box(written: Any) -> dict[str, Any]:
    """Return a JSON value in a form that can be part of a mark.

    Raises:
        TypeError: it contains a file, an array or a table.
    """

    def with_parsed_mark(members: dict[str, Any]) -> dict[str, Any]:
        # Text inside of text would double its backslashes at each level.
        mark = mark_in(members)
        return {**members, UNSET: [*unset_keys(members), mark]} if mark else members

    text = _encode(join_members({"value": written}))
    boxed: dict[str, Any] = json.loads(text, object_hook=with_parsed_mark)
    return boxed


def unbox(boxed: dict[str, Any]) -> Any:
    """Reverse `box`."""
    return split(boxed)[0]["value"]


def escaped_key(key: str) -> str:
    """Return the text under which a key is written that flowctl would take for its own."""
    return "\\" + key


def as_data(value: Any) -> Any:
    """Return JSON values from a stranger, in which a key `UNSET` is data instead of a mark."""
    if type(value) is list:
        return [as_data(item) for item in value]
    if type(value) is not dict:
        return value

    members = {escaped_key(key) if key == UNSET else key: as_data(value[key]) for key in value}
    if UNSET not in value:
        return members
    return marked(members, {"keys": {escaped_key(UNSET): box(UNSET)}})
