"""Checks the references to stored values (`portable/formats/references.py`) that a sender sends.

Workers fetch every stored value that a message names. So a sender could write a reference by hand,
to let a function read a value that the sender may not read. A sender could also forge the fields of
the content that a reference notes for tags, joins and limits.
"""

import base64
import json
from collections.abc import Sequence
from contextlib import suppress

from msgspec import structs

from flowctl.errors import InvalidInput, StateUnavailable
from flowctl.model.calls.field_paths import without_fields
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import BYTES
from flowctl.model.cluster.access import Right
from flowctl.portable.formats.references import KEY, MARK, ids_in, references_in
from flowctl.portable.formats.value_formats import FORMATS
from flowctl.services.control import Control

_DEEPEST = 16
"""References that contain each other."""


def checked(control: Control, payloads: Sequence[Payload]) -> list[Payload]:
    """Return payloads without the fields that their references claim to contain.

    Workers read the true fields.

    Raises:
        InvalidInput: one refers to a stored value that the token or account may not read.
    """
    return [_checked(control, payload) for payload in payloads]


def _checked(control: Control, payload: Payload) -> Payload:
    if payload.content_type == BYTES or MARK not in payload.body:
        return payload
    ids = _stored_ids(payload.body)
    if unreadable := ids and ids - _readable(control, ids):
        raise InvalidInput(
            f"the input refers to the large value {min(unreadable)}, which this sender cannot read",
            remedy="send the value itself",
        )
    return structs.replace(payload, body=without_fields(payload.body))


def _stored_ids(body: bytes, depth: int = 0) -> set[str]:
    """Return the stored values that a body names.

    The JSON that its references contain as base64 is searched too.
    """
    ids = set(ids_in(body))
    for reference in references_in(body):
        if reference[KEY]:
            ids.add(reference[KEY])
        elif reference["type"] not in FORMATS:
            if depth == _DEEPEST:
                raise InvalidInput(f"more than {_DEEPEST} references contain each other")
            with suppress(ValueError, RecursionError):  # nor can anything else read it
                inner = json.dumps(json.loads(base64.b64decode(reference["data"])))
                ids |= _stored_ids(inner.encode(), depth + 1)
    return ids


def _readable(control: Control, ids: set[str]) -> set[str]:
    token = control.token
    account = None
    with suppress(StateUnavailable):  # a sender may reach only the broker
        account = control.store.accounts.cached
    if token and not token.may(Right.READ, next(iter(token.networks), "")):
        return set()
    if account and account.hides_payloads:
        return set()
    if control.networks or (account and account.networks):
        return set(control.store.values.find(sorted(ids)))
    return ids
