"""Masks the secrets of an input in what its call prints, and in its failure. Pure.

These are the values of a hidden input, and the secrets in a failure that a handler receives.
"""

import json
from collections.abc import Iterator
from itertools import chain, islice

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.masking import Mask
from flowctl.base import decoding
from flowctl.model.calls.hidden_inputs import SENDER_OPTIONS, shown_input
from flowctl.model.calls.values import Value
from flowctl.model.networks.secret import MIN_LENGTH
from flowctl.portable.formats.masked_originals import ORIGINAL_MARK, hidden_values
from flowctl.portable.formats.references import SIGN
from flowctl.portable.formats.type_marks import with_unseen_parts
from flowctl.portable.formats.unset_marks import UNSET_MARK

MOST_VALUES = 200
"""Of each call; every one is searched in all that it prints."""
_LONGEST = 10_000


def mask_of(call: ActiveCall, secrets: Mask) -> Mask:
    """Return the mask of an executor with the values of a call, or of the calls of a batch."""
    calls = call.members or [call]
    values = [value for member in calls for value in hidden_values(member.input.body)]
    if call.hides_input:
        values += chain.from_iterable(map(_hidden_values, calls))
    return secrets.with_values(values)


def has_secrets(call: ActiveCall) -> bool:
    """Return whether the input of a call needs `mask_of`."""
    body = call.input.body
    return call.hides_input or (SIGN in body and ORIGINAL_MARK in body)


def _hidden_values(call: ActiveCall) -> Iterator[str]:
    stand_in = shown_input(call.input, hide_input=call.route.socket.spec.hide_input)
    shown = stand_in.body.decode(errors="replace")
    texts = chain.from_iterable(map(_texts, call.input_parts()))
    hidden = (text[:_LONGEST] for text in texts if len(text) >= MIN_LENGTH and text not in shown)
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
