"""The texts of an input that its record hides, which logs and errors must hide too. Pure."""

import json
from collections.abc import Iterable, Iterator
from itertools import chain, islice

from flowctl.base import decoding
from flowctl.base.text.secret_forms import MIN_LENGTH
from flowctl.model.calls.hidden_inputs import SENDER_OPTIONS
from flowctl.model.calls.values import Value
from flowctl.portable.formats.type_marks import with_unseen_parts
from flowctl.portable.formats.unset_marks import UNSET_MARK

MOST_VALUES = 200
"""Of each call; every one is searched in all that it prints."""
_LONGEST = 10_000


def hidden_texts(parts: Iterable[Value], stand_in: Value) -> Iterator[str]:
    """Return the texts and numbers in the parts of an input that its stand-in lacks."""
    # A text that JSON escapes is not found in the stand-in as it is written.
    shown = {*_texts(stand_in)} if stand_in.body.startswith(b"{") else set()
    written = stand_in.body.decode(errors="replace")
    texts = (text for text in chain.from_iterable(map(_texts, parts)) if text not in shown)
    hidden = (text[:_LONGEST] for text in texts if len(text) >= MIN_LENGTH and text not in written)
    return islice(hidden, MOST_VALUES)


def _texts(value: Value) -> Iterator[str]:
    """Yield the texts and numbers in a value, without the names of its fields."""
    try:
        pending = [decoding.json_value(value.body)]
        if UNSET_MARK in value.body:  # the excluded fields and private attributes of models
            pending.insert(0, json.loads(value.body, object_hook=with_unseen_parts))
    except ValueError, RecursionError:
        pending = [value.body[:_LONGEST].decode(errors="replace")]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            pending += reversed([field for name, field in part.items() if name != SENDER_OPTIONS])
        elif isinstance(part, list):
            pending += reversed(part)
        elif part is not None and not isinstance(part, bool):
            yield str(part)
