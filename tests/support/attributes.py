"""Messages and options in which no field has its default, derived from their declarations."""

from datetime import UTC, datetime
from typing import Any

from msgspec import Struct, structs

from flowctl.model.calls.messages import Gather, Message, SendOptions

SAMPLES: dict[object, Any] = {
    bool: True,
    int: 7,
    float: 2.5,
    bytes: b"\x00\xff",
    datetime | None: datetime(2026, 7, 30, 12, 0, 0, 123456, UTC),
    tuple[Gather, ...]: (Gather("net.a.b", "c1", 2, 5, "g1"),),
    tuple[str, ...]: ("order=4711", "city=Zürich"),
    dict[str, str]: {"tenant": "Größe"},
}
"""A value of each type of field; any other field contains its name."""


def sample_fields(kind: type[Struct]) -> dict[str, Any]:
    """Return a sample for each field of a struct."""
    return {field.name: SAMPLES.get(field.type, field.name) for field in structs.fields(kind)}


FULL_MESSAGE = Message(**sample_fields(Message) | {"delayed_until": None})
"""`delayed_until` is only set in listings."""
FULL_OPTIONS = SendOptions(**sample_fields(SendOptions))
