"""Masks the secrets in a failure, and keeps its original for handlers. Pure."""

from contextlib import suppress
from typing import Any

import msgspec
from msgspec import structs

from agentd.worker.call.input_texts import hidden_texts
from agentd.worker.call.masking import Mask
from flowctl.base import decoding
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.portable.formats.masked_originals import pack, unpack


def masked_failure(raised: Failure, details: str, mask: Mask, *, has_literal_type: bool) -> Failure:
    """Return a failure without secrets, and with its `original` if that differs.

    `details` is JSON text. A type that is a literal in the code is no secret, even if it contains
    one: `pass***_expired` would only reveal that secret.
    """
    masked = structs.replace(
        raised,
        type=raised.type if has_literal_type else mask.hide(raised.type),
        message=mask.hide(raised.message),
        details=_decoded(mask.hide(details)),
    )

    original: dict[str, Any] = {}
    if masked.type != raised.type:
        original["type"] = raised.type
    if masked.message != raised.message:
        original["message"] = [masked.message, raised.message]
    if masked.details != (raised_details := _decoded(details)):
        original["details"] = raised_details
    if not original:
        return masked

    original["hidden"] = mask.values_in("\n".join((raised.type, raised.message, details)))
    return structs.replace(masked, original=pack(original))


def with_original_input(document: Failure, given: Value, stand_in: Value) -> Failure:
    """Return a failure from which handlers get an input that the record lacks."""
    if len(given.body) > MAX_SENT // 2:  # the original is in base64
        return document

    original = unpack(document.original)
    original["hidden"] = [*original.get("hidden", ()), *hidden_texts([given], stand_in)]
    with suppress(UnicodeError):
        original["input"] = as_json(given).decode()
    return structs.replace(document, original=pack(original))


def _decoded(details: str) -> object:
    """Return the value of a JSON text; the text itself if hiding a secret has broken it."""
    try:
        return decoding.decode(details.encode(), object)
    except msgspec.DecodeError, RecursionError:
        return details
