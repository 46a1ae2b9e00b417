"""The member by which the JSON of a masked failure keeps what its task has raised.

Workers mask secrets in a failure before they store it, but a handler must get the failure as it was
raised. So messages have the original beside the masked fields. Records drop that member,
`without_marks` removes it for people, and `with_originals` applies it for programs.

    >>> packed = pack({"type": "shop_closed", "hidden": ["shop"]})
    >>> body = json.dumps({"type": "***_closed", ORIGINAL: packed}).encode()
    >>> with_originals(body), hidden_values(body)
    (b'{"type": "shop_closed"}', ['shop'])
"""

from __future__ import annotations

import base64
import json
import re
from contextlib import suppress
from typing import Any

ORIGINAL = "$flowctl_original"
ORIGINAL_MARK = b'"$flowctl_original"'
_SIGN = ord("$")
"""A single byte is found much faster than the mark."""
_MEMBER = rb'"\$flowctl_original"\s*:\s*"[A-Za-z0-9+/=]*"'


def pack(original: dict[str, Any]) -> str:
    """Return the value of the member, which is not readable where a message is shown as it is.

    `original` has the `hidden` secrets, and the fields that masking has changed: `type`, `details`,
    `input` as a JSON text, and `message` as a pair of the masked and the raised text.
    """
    return base64.b64encode(json.dumps(original).encode()).decode()


def with_originals(body: bytes) -> bytes:
    """Return a JSON text with its failures as they were raised; the same object if it has none."""
    if _SIGN not in body or ORIGINAL_MARK not in body:
        return body
    return json.dumps(json.loads(body, object_hook=_restored)).encode()


def without_originals(body: bytes) -> bytes:
    """Return a JSON text with only the masked failures; the same object if it has no original."""
    if _SIGN not in body or ORIGINAL_MARK not in body:
        return body
    return re.sub(rb",\s*" + _MEMBER, b"", body)  # it is never the first member


def hidden_values(body: bytes) -> list[str]:
    """Return the secrets that `with_originals` puts back into a JSON text."""
    members = (json.loads(b"{%b}" % member) for member in re.findall(_MEMBER, body))
    lists = (unpack(member[ORIGINAL]).get("hidden") for member in members)
    return [str(value) for values in lists if isinstance(values, list) for value in values]


def _restored(failure: dict[str, Any]) -> dict[str, Any]:
    original = unpack(failure.get(ORIGINAL))
    if not original:
        return failure

    del failure[ORIGINAL]
    failure.update({name: original[name] for name in ("type", "details") if name in original})
    with suppress(LookupError, TypeError, ValueError):
        failure["input"] = json.loads(original["input"])

    # flowctl may have added to the message, such as the position of a failed step.
    with suppress(LookupError, TypeError, ValueError, AttributeError):
        masked, raised = original["message"]
        failure["message"] = failure["message"].replace(masked, raised, 1)
    return failure


def unpack(packed: object) -> dict[str, Any]:
    """Return what `pack` was given; nothing for other data, which any sender can write."""
    try:
        original = json.loads(base64.b64decode(packed)) if isinstance(packed, str) else None
    except (ValueError, RecursionError):
        return {}
    return original if isinstance(original, dict) else {}
