"""Finds texts in fields with names such as `password`, at any depth of a JSON value. Pure.

Records keep them, since programs need the argument whole. Logs, errors and screens mask them.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress

from flowctl.base.text.secret_forms import MASK
from flowctl.model.calls.secret_parameters import is_secret_name
from flowctl.model.calls.values import ARGUMENTS, HIDDEN, JSON, MAX_LISTED_INPUT, Value

_WORDS = b"pass secret token credential _key apikey accesskey privatekey".split()
"""One is in each such name; they are found much faster than the fields."""
_FIELD = re.compile(rb'"(\w{1,64})": ?("[^"\\]*(?:\\.[^"\\]*)*")')


def secret_fields(value: Value) -> list[str]:
    """Return these texts in the part of a value that listings read.

    >>> secret_fields(Value(b'{"login": {"user": "ann", "password": "hush"}}'))
    ['hush']
    """
    texts = []
    for field in _fields(value):
        with suppress(ValueError):  # a sender can call any bytes JSON
            texts.append(json.loads(field[2]))
    return texts


def without_secret_fields(value: Value) -> Value:
    """Return a value for a screen, with stars for these texts.

    >>> without_secret_fields(Value(b'[{"api_key": "hush", "page_token": "7", "token": ""}]')).body
    b'[{"api_key": "***", "page_token": "7", "token": ""}]'
    """
    parts = []
    end = 0
    for field in _fields(value):
        parts += [value.body[end : field.start(2)], json.dumps(MASK).encode()]
        end = field.end(2)
    return Value(b"".join([*parts, value.body[end:]]), value.content_type) if parts else value


def _fields(value: Value) -> Iterator[re.Match[bytes]]:
    if value.content_type not in (JSON, ARGUMENTS, HIDDEN):
        return

    start = value.body[:MAX_LISTED_INPUT]
    lowered = start.lower()
    if any(word in lowered for word in _WORDS):
        for field in _FIELD.finditer(start):
            if field[2] not in (b'""', b'"(hidden)"') and is_secret_name(field[1].decode()):
                yield field
