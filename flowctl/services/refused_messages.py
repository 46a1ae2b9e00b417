"""Moves the value of a message to the database if the broker's limit of size is below `LARGE`.

The message then has references, as if its sender had found the value large. Such a value is too
small to need the configured store, and one transaction keeps later messages waiting the least.
"""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from flowctl.base.clock import within
from flowctl.model.addresses import network_of
from flowctl.model.calls.canvas import BOUND, FAILURE
from flowctl.model.calls.hidden_inputs import SENDER_OPTIONS, is_hidden_by_sender
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import JSON, Value
from flowctl.portable.celery.hidden_arguments import STAND_IN
from flowctl.portable.formats.type_marks import UNSET
from flowctl.portable.formats.value_files import ValueWriter
from flowctl.portable.formats.written_numbers import (
    dump_as_written,
    fraction_reader,
    keeping_digits,
)
lazy from flowctl.state.store import Store

_TIMEOUT = 10.0
"""Seconds for the database; later messages of the process wait meanwhile, to keep their order."""
_REFERENCE = 200
"""Approximate bytes of a reference."""
_Place = tuple[Any, Any]
"""An object or list, and a key of it."""


def with_stored_value(store: Store, outgoing: Outgoing, limit: int) -> Message:
    """Return a message with at most `limit` bytes, as far as storing its value achieves that.

    Raises:
        ValueError: the body is not what its content type says.
        Unavailable: the database is full or unreachable.
    """
    message = outgoing.message
    with tempfile.TemporaryDirectory(prefix="flowctl-") as folder, within(_TIMEOUT):
        with keeping_digits():
            value = _write(message, folder, limit)
        for file in sorted(Path(folder).iterdir()):
            store.values.add(file.stem, file.read_bytes(), network_of(outgoing.queue))

    # The sender has noted the fingerprint of the value itself, which no reference matches.
    return replace(
        message, body=value.body, content_type=value.content_type, key_suffices=message.keyed
    )


def _write(value: Value, folder: str, limit: int) -> Value:
    """Return a value with references to files in a folder."""
    kind = value.content_type
    writer = ValueWriter(folder, limit=limit)
    is_json = as_json(Value(b"", kind)) == b""
    if not is_json:
        content = value.body.decode() if kind.startswith("text/") else value.body
        return Value(writer.dump(content))

    parsed = json.loads(value.body, parse_float=fraction_reader())
    if not (places := list(_replaceable_parts(value, parsed))):
        return Value(writer.dump(parsed, value.body), ARGUMENTS if kind == ARGUMENTS else JSON)

    _store_largest(places, len(value.body) - limit, folder)
    return Value(_encode(parsed), kind)


def _replaceable_parts(value: Value, parsed: Any) -> Iterator[_Place]:
    """Yield the parts that may be references, if a worker reads the structure around them."""
    if not isinstance(parsed, dict):
        return

    if value.content_type == BOUND:
        yield parsed, "input"
        yield from ((parsed["args"], index) for index in range(len(parsed["args"])))
        yield from ((parsed["named"], name) for name in parsed["named"])
    elif value.content_type == FAILURE:
        yield from ((parsed, name) for name in ("input", "task_input", "details") if name in parsed)
    elif is_hidden_by_sender(value) and isinstance(options := parsed.get(SENDER_OPTIONS), dict):
        yield from ((parsed, name) for name in parsed if name not in (SENDER_OPTIONS, UNSET))
        yield from ((options, name) for name in options if name != STAND_IN)


def _store_largest(places: list[_Place], excess: int, folder: str) -> None:
    """Replace the largest parts by references, until `excess` bytes are saved."""
    writer = ValueWriter(folder, limit=_REFERENCE)
    parts = [(_encode(holder[key]), holder, key) for holder, key in places]

    for body, holder, key in sorted(parts, key=lambda part: -len(part[0])):
        if excess > 0 and isinstance(holder[key], str | list | dict):
            reference = writer.dump(holder[key], body)
            holder[key] = json.loads(reference, parse_float=fraction_reader())
            excess -= len(body) - len(reference)


def _encode(value: Any) -> bytes:
    text = dump_as_written(value, ensure_ascii=False, separators=(",", ":"))
    return text.encode(errors="backslashreplace")
