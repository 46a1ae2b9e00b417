"""Masks the secrets of an input in what its call prints, and in its failure. Pure.

These are the values of a hidden input or of secret fields, and the secrets in a failure that a
handler receives.
"""

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.input_texts import MOST_VALUES, hidden_texts
from agentd.worker.call.masking import Mask
from flowctl.model.calls.secret_fields import secret_fields
from flowctl.portable.formats.masked_originals import ORIGINAL_MARK, hidden_values
from flowctl.portable.formats.references import SIGN


def mask_of(call: ActiveCall, secrets: Mask) -> Mask:
    """Return the mask of an executor with the values of a call, or of the calls of a batch."""
    values = []
    fields = []
    for member in call.members or [call]:
        values += hidden_values(member.input.body)
        fields += secret_fields(member.input)[:MOST_VALUES]
        if stand_in := member.stand_in():
            values += hidden_texts(member.input_parts(), stand_in)
    return secrets.with_values(values, fields)


def has_secrets(call: ActiveCall) -> bool:
    """Return whether the input of a call needs `mask_of`."""
    body = call.input.body
    if call.hides_input or (SIGN in body and ORIGINAL_MARK in body):
        return True
    return any(
        member.stand_in() or secret_fields(member.input) for member in call.members or [call]
    )
