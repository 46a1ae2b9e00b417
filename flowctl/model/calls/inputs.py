"""The input of a call in its record: text unchanged, other data as base64."""

import base64

from msgspec import Struct, json

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.calls.values import ARGUMENTS as ARGUMENTS
from flowctl.model.calls.values import HIDDEN, JSON, MAX_RECORDED_INPUT, Value
from flowctl.portable.formats.masked_originals import without_originals
from flowctl.portable.formats.references import KEY

_BASE64 = "base64;"


class StoredInput(Struct, frozen=True):
    """An input as stored in two columns."""

    text: str = ""
    """Without a `type`, the stand-in of a hidden input."""
    type: str = ""
    """The content type, with a mark if the text is base64; empty if no input is recorded."""


def as_json(value: Value) -> bytes:
    """Return a value as a part of a JSON text; bytes become a reference that contains them."""
    kind = value.content_type
    if kind in (JSON, ARGUMENTS):
        return value.body
    bare = kind.partition(";")[0].strip().lower()
    if bare == JSON or bare.endswith("+json"):
        return value.body
    if kind.startswith("text/"):
        return json.encode(value.body.decode(errors="replace"))
    return json.encode({KEY: "", "type": "bytes", "size": len(value.body), "data": value.body})


def keep(value: Value) -> StoredInput:
    """Return an input as it is recorded; empty if it is too large.

    >>> keep(Value(b"[1]"))
    StoredInput(text='[1]', type='application/json')
    """
    if value.content_type == HIDDEN:
        shown = hide_links_in_body(without_originals(value.body))
        return StoredInput(shown.decode().replace("\x00", "\ufffd"))
    return StoredInput() if len(value.body) > MAX_RECORDED_INPUT else keep_whole(value)


def keep_whole(value: Value) -> StoredInput:
    """Return an input of any size as it is recorded: without what only programs may read."""
    body = hide_links_in_body(without_originals(value.body))
    if 0 not in body:  # Postgres cannot store NUL in text
        try:
            return StoredInput(body.decode(), value.content_type)
        except UnicodeDecodeError:
            pass
    return StoredInput(base64.b64encode(body).decode(), _BASE64 + value.content_type)


def restore_shown(text: str, kept_type: str) -> Value | None:
    """Return the recorded input, or else its stand-in, or None."""
    return restore(text, kept_type) or (Value(text.encode(), HIDDEN) if text else None)


def restore(text: str, kept_type: str) -> Value | None:
    """Return the recorded input, or None if there is none.

    >>> kept = keep(Value(b"\\xff", "text/plain"))
    >>> restore(kept.text, kept.type).body
    b'\\xff'
    """
    if not kept_type:
        return None
    if kept_type.startswith(_BASE64):
        return Value(base64.b64decode(text), kept_type.removeprefix(_BASE64))
    return Value(text.encode(), kept_type)
