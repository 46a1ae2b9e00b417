"""Parse JSON input strictly; errors name the position and a remedy."""

import json
import os
import re

from flowctl.base import decoding
from flowctl.errors import InvalidInput, NotText
from flowctl.portable.formats import json_values
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.formats.type_marks import as_data
from flowctl.portable.formats.unset_marks import UNSET_MARK
from flowctl.portable.formats.written_numbers import (
    dump_as_written,
    fraction_reader,
    is_rounded,
    keeping_digits,
)
lazy from flowctl.base.text import texts

_ESCAPE = r"(?i)\\(?:ud[89ab]\w\w\\ud[c-f]\w\w|(?P<half>ud[89a-f][0-9a-f]{2})|.)"
_REMEDY = """write text as '"text"', or add --text to call and send"""
_MARK = os.urandom(8).hex()
_MARKED_NUMBER = re.compile(f'"{_MARK}([^"]+)"')
_SHORTER_THAN_INFINITY = 300
"""Characters of a number without an exponent."""


def normalize(content: str | bytes) -> bytes:
    """Return JSON text in one line, with all digits of its numbers.

    >>> normalize('{"a":1,  "b":[]}'.encode("utf-16"))
    b'{"a": 1, "b": []}'
    >>> normalize("[19.90, 1.123456789012345678, 1e3]")
    b'[19.90, 1.123456789012345678, 1000.0]'

    Raises:
        InvalidInput: it is not valid JSON; the message contains the position and the cause.
    """
    text = content.removeprefix("\ufeff") if isinstance(content, str) else _decode(content)
    refuse_deep(text.encode(errors="replace"))
    try:
        return _one_line(text).encode()
    except json_values.RepeatedKey as error:
        raise _not_json(str(error), "remove or rename one of them") from error
    except json.JSONDecodeError as error:
        reason, remedy = _cause(error)
        raise _not_json(f"{_position_text(text, error.pos)}: {reason}", remedy) from error
    except UnicodeEncodeError as error:
        half = ascii(error.object[error.start]).strip("'")
        raise _not_json(f"{half} is half a character", "remove it, or complete it") from error
    except ValueError as error:
        raise _not_json(str(error)) from error


def _one_line(text: str) -> str:
    line = json_values.dump(_parse(text))

    # Screens omit that member, so an approver would not see what the task gets.
    if f'"{ORIGINAL}": ' in line:
        raise InvalidInput(f'the key "{ORIGINAL}" is reserved for flowctl', remedy="rename it")

    return _MARKED_NUMBER.sub(r"\1", line) if _MARK in line else line


def _read_fraction(text: str) -> float | str:
    """Return a number as a marked string, which the encoder leaves as it is; 1e3 as a float."""
    if len(text) < _SHORTER_THAN_INFINITY and "e" not in text and "E" not in text:
        return _MARK + text
    number = json_values.finite(text)  # 1e999 is no JSON
    return _MARK + text if is_rounded(text) else number


_parse = json_values.parser(_read_fraction)


def with_whole_characters(content: str | bytes) -> str | bytes:
    r"""Return JSON text with U+FFFD for each half of a character.

    JavaScript writes such a half for a cut emoji.

    >>> print(with_whole_characters(r'["\ud83d\ude00", "\ud83d", "\\ud83d"]'))
    ["\ud83d\ude00", "\ufffd", "\\ud83d"]
    """
    if isinstance(content, bytes):
        return str(with_whole_characters(content.decode("latin-1"))).encode("latin-1")
    return re.sub(_ESCAPE, lambda escape: r"\ufffd" if escape["half"] else escape[0], content)


def without_own_marks(body: bytes) -> bytes:
    """Return normalized JSON from HTTP in which nothing counts as a mark.

    A mark could set the private attributes of a model.
    """
    if UNSET_MARK not in body:
        return body
    with keeping_digits():
        value = json.loads(body, parse_float=fraction_reader())
        return dump_as_written(as_data(value), ensure_ascii=False).encode()


def refuse_deep(body: bytes) -> None:
    """Raise `InvalidInput` for a JSON text that is nested too deeply to be the input of a call."""
    if decoding.depth(body) > decoding.MAX_DEPTH:
        raise too_deep()


def too_deep() -> InvalidInput:
    """Return the error for an input that is nested too deeply."""
    return InvalidInput(
        f"the value cannot be sent: {decoding.TOO_DEEP}", remedy="flatten it, or send it as text"
    )


def _decode(content: bytes) -> str:
    try:
        return texts.decode(content, "FILE")
    except NotText as error:
        reason = f"line {error.line}, column {error.column}: {error.reason}"
        raise _not_json(reason, f"{error.remedy}; or add --bytes to send it as it is") from error


def _not_json(reason: str, remedy: str = _REMEDY) -> InvalidInput:
    return InvalidInput(f"the data is not JSON: {reason}", remedy=remedy)


def _position_text(text: str, position: int) -> str:
    line = text.count("\n", 0, position) + 1
    column = position - text.rfind("\n", 0, position)
    return f"line {line}, column {column}" if "\n" in text.strip() else f"column {column}"


def _cause(error: json.JSONDecodeError) -> tuple[str, str]:
    """Return the cause of an error at a position, and the remedy."""
    if not error.doc.strip():
        return "it is empty", "write null to send nothing"
    if not error.doc[error.pos :].strip():
        return "the value is not complete", "with --each, write each value on one line: jq -c"

    reason = error.msg[0].lower() + error.msg[1:]
    return texts.with_character(reason, error.doc, error.pos), _REMEDY
