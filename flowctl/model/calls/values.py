"""The values that calls receive and return, and the limits of their sizes in bytes."""

from collections.abc import Callable

from msgspec import Struct

from flowctl.errors import TooLarge
from flowctl.portable.formats.unset_marks import without_marks
lazy from flowctl.base.text import marked_secrets

JSON = "application/json"
ARGUMENTS = "application/x-flowctl-arguments"
"""Content type of a JSON object of keyword arguments; the socket runs with them, without a join."""
TEXT = "text/plain"
BYTES = "application/octet-stream"
HIDDEN = "text/x-flowctl-hidden"
"""Content type of the text that stands for a hidden input; see `hidden_inputs.py`."""

MAX_LISTED_INPUT = 64 << 10
"""An input in the failure of a record or a reply, and the part of an input that a listing reads."""
MAX_REPLIED = 64 << 10
"""A result in a reply; the sender reads a larger one from the record."""
MAX_SENT = 16 << 20
"""A value in a message; RabbitMQ 4 refuses larger ones by default."""
MAX_RECORDED_INPUT = MAX_SENT
"""An input in the record of its call; only a join or gather can combine a larger one, which no
message could repeat.
"""
MAX_RESULT = 64 << 20
"""A value that a function returns or yields."""
MAX_YIELDED = 512 << 20
"""All outputs of one call: the worker holds them until the call ends."""
_ESCAPE = b"\\u00"


class Value(Struct, frozen=True, gc=False):
    """A body with its content type.

    Structs that label one value, such as `Message`, extend this class. They can be passed as a
    value without a copy, and their JSON has `body` and `content_type` beside their other keys, as
    stored messages do.
    """

    body: bytes
    content_type: str = JSON


NULL = Value(b"null")


def check_size(value: Value) -> None:
    """Refuse a value that is larger than the brokers accept.

    Raises:
        TooLarge: it has more than `MAX_SENT` bytes.
    """
    if (size := len(value.body)) > MAX_SENT:
        raise TooLarge(
            f"a message of {size:,} bytes is over the limit of {MAX_SENT:,} ({MAX_SENT >> 20} MiB)",
            remedy="store the data elsewhere and send its location",
        )


def unmarked_value(value: Value) -> Value:
    """Return a value for readers without its models: JSON loses its marks."""
    return _with_json(plain_value(value), without_marks)


def with_marked_secrets(value: Value, secrets: marked_secrets.KnownSecrets) -> Value:
    """Return a value that is the same for programs, and in which screens find the secrets."""
    return _with_json(value, secrets.marked)


def masked_value(value: Value) -> Value:
    """Return a value for people: with stars for its marked secrets."""
    return _with_json(value, marked_secrets.masked) if _ESCAPE in value.body else value


def plain_value(value: Value) -> Value:
    """Return a value with its marked secrets in their usual spelling."""
    return _with_json(value, marked_secrets.unmarked) if _ESCAPE in value.body else value


def _with_json(value: Value, change: Callable[[bytes], bytes]) -> Value:
    body = change(value.body) if value.content_type in (JSON, ARGUMENTS) else value.body
    return value if body is value.body else Value(body, value.content_type)
