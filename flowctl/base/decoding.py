"""Thread-safe typed decoding with msgspec.

msgspec (seen with 0.22.0) analyses a type at its first use and stores the incomplete result on the
type. Another thread that uses the type meanwhile crashes the process. So each type is analysed
under a lock first.
"""

from itertools import accumulate
from typing import Any

import msgspec

from flowctl.base.forking import Lock
from flowctl.portable.formats.frozen_time import read_frozen_time
from flowctl.portable.formats.unset_marks import without_marks

MAX_DEPTH = 250
"""Levels of lists and objects in a value; code that reads or prints values is recursive."""
TOO_DEEP = f"it is nested more than {MAX_DEPTH} levels deep"
_NO_MARKS = bytes(set(range(256)) - set(b'[]{}"'))
"""All bytes except brackets and quotes, which are the marks that `depth` keeps."""
_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""Turns an opening bracket into 1 and a closing one into -1, as signed bytes."""

_looking_up = Lock(is_inner=True)
_known: dict[Any, msgspec.json.Decoder[Any]] = {}


def json_decoder[T](kind: type[T]) -> msgspec.json.Decoder[T]:
    """Return a reusable JSON decoder for a type."""
    with _looking_up:
        return msgspec.json.Decoder(kind, dec_hook=read_frozen_time)


def msgpack_decoder[T](kind: type[T]) -> msgspec.msgpack.Decoder[T]:
    """Return a reusable MessagePack decoder for a type."""
    with _looking_up:
        return msgspec.msgpack.Decoder(kind)


def decode[T](content: bytes | str, kind: type[T]) -> T:
    """Decode JSON text as a type.

    >>> decode("[1, 2]", tuple[int, ...])
    (1, 2)

    Raises:
        msgspec.DecodeError: the text is not JSON.
        msgspec.ValidationError: the value has another type.
    """
    decoded: T = _decoder(kind).decode(content)
    return decoded


def depth(content: bytes, *, above: int = MAX_DEPTH) -> int:
    """Return how deeply a JSON text is nested; up to `above`, the result may be too high.

    >>> depth(b'[{"a": ["]]", "[["]}, []]', above=0)
    3
    """
    if (bound := content.count(b"[") + content.count(b"{")) <= above:
        return bound
    marks = content.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NO_MARKS)
    # Escaped quotes are gone, so every second part is inside a string, whose brackets do not count.
    marks = marks.replace(b'""', b"")  # most strings have none
    brackets = b"".join(marks.split(b'"')[::2]).translate(_STEPS)
    return max(accumulate(memoryview(brackets).cast("b")), default=0)


def json_value(content: bytes) -> Any:
    """Return the value of a JSON text from users or their functions, without marks.

    Raises:
        msgspec.DecodeError: the text is not JSON, or is nested more than `MAX_DEPTH` levels deep.
    """
    if depth(content) > MAX_DEPTH:
        raise msgspec.DecodeError(TOO_DEEP)
    return decode(without_marks(content), Any)


def convert[T](value: Any, kind: type[T]) -> T:
    """Convert plain values (dicts, lists, strings, numbers) to a type.

    Raises:
        msgspec.ValidationError: they do not match the type.
    """
    _decoder(kind)  # analyses the type
    return msgspec.convert(value, kind)


def _decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    known = _known.get(kind)
    if known is None:
        known = _known[kind] = json_decoder(kind)
    return known
