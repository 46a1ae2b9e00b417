"""The spellings of a UUID in a tag, which all select the same runs."""

import re
from uuid import UUID

_UUID = r"(?ai)(?:urn:uuid:)?\{?((?:-*[0-9a-f]){32})\}?"
_STANDARD_UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_UUID_DIGITS = 32


def spellings(value: str) -> list[str]:
    """Return the texts that match a value: for a UUID the usual ones, the standard first.

    >>> spellings("Acme"), spellings("5C1E7A903B2D4F6E8A419D0C2B7E6F13")[0]
    (['Acme'], '5c1e7a90-3b2d-4f6e-8a41-9d0c2b7e6f13')
    """
    if not (match := re.fullmatch(_UUID, value)):
        return [value]
    uuid = UUID(match[1])
    forms = str(uuid), uuid.hex, f"{{{uuid}}}", uuid.urn
    return list(dict.fromkeys([*forms, *(form.upper() for form in forms)]))


def findable(value: str) -> str:
    """Return a value as it is stored: a UUID that has none of its `spellings` gets the standard."""
    if len(value) < _UUID_DIGITS or re.fullmatch(_STANDARD_UUID, value):
        return value
    usual = spellings(value)
    return value if value in usual else usual[0]
