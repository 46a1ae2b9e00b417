"""Removes the values of a payload from flowctl's own messages. Pure.

Accounts with hidden payloads read the column `error` and the events of calls, which get this form.
The failure itself keeps its message; `state/accounts/sql/payloads.sql` replaces it for them.
"""

import re

from flowctl.model.calls.messages import Failure

QUOTING_TYPES = ("schema", "malformed", "result", "output", "send", "record", "value")
"""The types of failures whose message flowctl writes, and may give a part of a payload."""
_BEFORE_VALUE = re.compile(
    r"""(?![-\d\[(])(?:(?:argument|field|plug|route|step) (?:"[\w-]*"|[\d.]+)"""
    r"""|[^"'{(\s]|\s(?![-\d\[(]))*+"""
)
"""The text up to the first quote, bracket or number that is not the name of a part of the task."""


def without_values(failure: Failure) -> str:
    """Return the message of a failure up to the first value that flowctl has quoted.

    >>> for message in ("iban: expected int, got str 'DE47'", 'missing argument "iban"', "47 is"):
    ...     print(without_values(Failure(type="schema", message=message)))
    iban: expected int, got str ...
    missing argument "iban"
    ...
    """
    if failure.reason not in QUOTING_TYPES:
        return failure.message

    kept = match[0] if (match := _BEFORE_VALUE.match(failure.message)) else ""
    return kept if kept == failure.message else f"{kept.rstrip()} ...".lstrip()
