"""Reads the fields that paths name inside stored values.

Tags, joins and limits name a field of an input by a path. If the input is a large value, its
message has only a reference (`portable/formats/references.py`); the field is then read from the
store, and noted in that reference.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache

from msgspec import structs

from flowctl.errors import FlowError, Malformed
from flowctl.model.calls.field_paths import Scalar, StoredField, read_field, unread, with_fields
from flowctl.model.calls.messages import Payload
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
lazy from flowctl.services.values import transfers

_DEEPEST = 16
"""Stored values that contain each other."""


def read(control: Control, fields: Iterable[StoredField]) -> dict[StoredField, Scalar | None]:
    """Return the values of fields; None for one that is missing.

    Raises:
        Malformed: too many stored values contain each other. The other errors are those of
            `transfers.get`.
    """

    @lru_cache(maxsize=1)
    def content(value_id: str) -> bytes:
        return b"".join(transfers.chunks(control, transfers.find(control, value_id)))

    def follow(field: StoredField) -> Scalar | None:
        for _ in range(_DEEPEST):
            inner = read_field(content(field.value_id), field.steps)
            if not isinstance(inner, StoredField):
                return inner
            field = inner
        raise Malformed(f"a path leads through more than {_DEEPEST} stored values")

    return {field: follow(field) for field in sorted(set(fields))}


def for_sender(control: Control, socket: Socket, payloads: Sequence[Payload]) -> list[Payload]:
    """Return payloads with the fields of a socket's tags and join.

    A worker reads what the sender may not.
    """
    paths = [path for path in (*socket.spec.tags.values(), socket.spec.join.field) if path]
    parameters = socket.task.arguments if socket.task else ()

    def complete(payload: Payload) -> Payload:
        by_path = (unread(path, payload, payload.argument, parameters=parameters) for path in paths)
        if fields := [field for of_path in by_path for field in of_path]:
            with suppress(FlowError):
                body = with_fields(payload.body, read(control, fields))
                return structs.replace(payload, body=body)
        return payload

    return [complete(payload) for payload in payloads]
