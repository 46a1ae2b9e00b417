"""The large values of senders: stores what they send, and reads the results that they receive.

A store has the content of such a value, and the message has only a reference to the content
(`portable/formats/references.py`).
"""

import base64
import json
import logging
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from flowctl.errors import InvalidInput, Malformed, Misconfigured, Refused, StateUnavailable
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import ObjectPayload, ParsedPayload, Payload
from flowctl.model.calls.values import BYTES, JSON, MAX_RESULT, MAX_SENT, Value, unmarked_value
from flowctl.model.cluster.stored_values import DATABASE
from flowctl.portable.formats.references import (
    HAS_MARKS,
    KEY,
    LARGE,
    MARK,
    ids_in,
    references_in,
    whole_reference,
)
from flowctl.portable.formats.value_files import FETCHED, ValueReader, ValueWriter
from flowctl.portable.formats.value_formats import FORMATS
from flowctl.portable.formats.written_numbers import (
    dump_as_written,
    fraction_reader,
    keeping_digits,
)
from flowctl.services.control import Control
from flowctl.services.outages import needing_database
from flowctl.services.values.stores import current_store, open_value_store
lazy from flowctl.portable.formats.fingerprints import with_checksums
lazy from flowctl.services.values import transfers

_encode = partial(dump_as_written, ensure_ascii=False, separators=(",", ":"))


def store_payloads(
    control: Control,
    network: str,
    payloads: Sequence[Payload],
    socket: str,
    *,
    has_key: bool = False,
) -> list[Payload]:
    """Return payloads for messages: what is large is stored, and replaced by a reference.

    Raises:
        InvalidInput: a value cannot be sent; nothing was stored.
        Unavailable: the store is full or unreachable.
    """
    is_needed = cache(lambda: _stores_plain_values(control))

    payloads = [
        _write(payload, "") if _has_only_large_bytes(payload) and not is_needed() else payload
        for payload in payloads
    ]

    with tempfile.TemporaryDirectory(prefix="flowctl-") as folder:
        written = [
            _write(payload, folder)
            if isinstance(payload, ObjectPayload)
            or len(payload.body) > MAX_SENT
            or (len(payload.body) > LARGE and is_needed())
            else payload
            for payload in payloads
        ]

        if has_key:
            written = [
                payload
                if payload is given
                else replace(payload, body=with_checksums(payload.body, folder))
                for payload, given in zip(written, payloads, strict=True)
            ]

        if files := sorted(Path(folder).iterdir()):
            control.may_send(network, socket)
            with needing_database(control, "a large value"):
                url = _reachable_store(control)
                with transfers.renewing(control, lambda: [file.stem for file in files]):
                    for file in files:
                        _put(control, url, network, file)

    return written


def _has_only_large_bytes(payload: Payload) -> bool:
    """Return whether arguments would fit into a message, and only bytes among them need a store."""
    if not isinstance(payload, ObjectPayload) or not isinstance(payload.value, dict):
        return False

    large = {name: len(part) for name, part in payload.value.items() if type(part) is bytes}
    if not LARGE < sum(large.values()) <= MAX_SENT * 3 // 4:
        return False

    with suppress(TypeError):
        json.dumps([part for name, part in payload.value.items() if name not in large])
        return True
    return False


def _put(control: Control, url: str, network: str, file: Path) -> None:
    try:
        transfers.put(control, url, network, file)
    except Misconfigured as error:  # the credentials of this machine are for something else
        logging.getLogger("flowctl").warning("%s; the value is stored in the database", error)
        transfers.put(control, DATABASE, network, file)


def _stores_plain_values(control: Control) -> bool:
    """Return whether to store what a message could still carry.

    A sender may reach only the broker.
    """
    try:
        control.store.revision()
    except StateUnavailable:
        return False
    return True


def _write(payload: Payload, folder: str) -> Payload:
    writer = ValueWriter(folder)
    kind = payload.content_type
    try:
        if isinstance(payload, ObjectPayload):
            body = writer.dump(payload.value)
        elif isinstance(payload, ParsedPayload):
            body = writer.dump(payload.value, payload.body)
        elif kind in (JSON, ARGUMENTS):
            with keeping_digits():
                value = json.loads(payload.body, parse_float=fraction_reader())
                body = writer.dump(value, payload.body)
        else:
            body = writer.dump(payload.body.decode() if kind.startswith("text/") else payload.body)
    except (TypeError, ValueError, OSError) as error:
        raise InvalidInput(f"this value cannot be sent: {error}") from error
    return Payload(body, ARGUMENTS if kind == ARGUMENTS else JSON, argument=payload.argument)


def _reachable_store(control: Control) -> str:
    """Return the current store, or the database if this host lacks its directory or credentials."""
    url = current_store(control)
    try:
        open_value_store(control, url)
    except Misconfigured:
        return DATABASE
    return url


@contextmanager
def _reader(control: Control | None) -> Iterator[ValueReader]:
    with tempfile.TemporaryDirectory(prefix="flowctl-") as folder:

        @cache
        def fetch(value_id: str) -> str:
            if control is None:
                raise Refused(
                    "this flow is not open", remedy="read a large result inside of `with Flow(...)`"
                )
            transfers.get(control, value_id, path := Path(folder, value_id + FETCHED))
            return str(path)

        try:
            yield ValueReader(fetch)
        except (ValueError, LookupError, EOFError, OSError) as error:
            raise Malformed(f"the value cannot be read: {error}") from error


def python_value(control: Control | None, body: bytes, *, keeps_marks: bool = False) -> Any:
    """Return the value of JSON with references; a file is in a new temporary folder."""
    with _reader(control) as reader:
        return reader.load(body, keeps_marks=keeps_marks)


def self_contained(control: Control, value: Value) -> Value:
    """Return a value that refers to no stored one.

    It is bytes, or JSON whose references have their data.
    """
    if value.content_type not in (JSON, ARGUMENTS) or not ids_in(value.body):
        return value
    whole = whole_reference(value.body)
    if whole and whole["type"] == "bytes":
        return Value(b"".join(content(control, value)[1]), BYTES)
    with _reader(control) as reader, keeping_digits():
        body = _encode(reader.load_json(value.body, with_data=True)).encode(
            errors="backslashreplace"
        )
    return Value(body, value.content_type)


def with_stored_json(control: Control, value: Value) -> Value:
    """Return a value in which only files, arrays and tables are references.

    If that would be too large, the value is returned unchanged.
    """
    is_json = value.content_type in (JSON, ARGUMENTS)
    stored = [
        reference for reference in references_in(value.body) if reference["type"] not in FORMATS
    ]
    if not is_json or not stored:
        return value

    known = control.store.values.find(ids_in(value.body))
    if (
        sum(known[reference[KEY]].size for reference in stored if reference[KEY] in known)
        > MAX_RESULT
    ):
        return value

    with _reader(control) as reader:
        body = _encode(reader.load_json(value.body)).encode(errors="replace")
    return Value(body, value.content_type)


def content(control: Control, value: Value) -> tuple[str, Iterator[bytes]]:
    """Return the content type and the bytes of a result for a pipe or an HTTP response.

    A value that is one file, array or table is that file; any other is its `self_contained` form.
    """
    value = unmarked_value(value)
    whole = whole_reference(value.body) if value.content_type == JSON else None
    if whole is None or whole.keys() & {"inside", "items", HAS_MARKS}:
        plain = self_contained(control, value) if MARK in value.body else value
        return plain.content_type, iter([unmarked_value(plain).body])
    kind = FORMATS[whole["type"]].content_type if whole["type"] in FORMATS else JSON
    if not whole[KEY]:
        return kind, iter([base64.b64decode(whole["data"])])
    return kind, transfers.chunks(control, transfers.find(control, whole[KEY]))
