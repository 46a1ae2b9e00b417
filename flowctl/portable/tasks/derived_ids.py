"""The format of IDs, and the IDs that follow from others.

An ID has 32 hexadecimal digits. In most, the first `ERA` digits are a time, which keeps the rows of
a run close together in indexes; see `flowctl/model/ids.py`. Workers, executors and the scheduler
derive the same IDs, so that a repeated send is recognized.
"""

from __future__ import annotations

import os
import re
import uuid

ERA = 5
"""Digits of the time in an ID; they repeat every nineteen hours, which only costs some space."""
_NAMESPACE = uuid.UUID("6f1d3c0e-52f5-5c1b-9d0a-1f2f0c7a9b11").bytes
_TRACESTATE = 512
_TRACEPARENT = r"[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})"


def is_id(text: str) -> bool:
    """Return whether a text has the format of these IDs.

    >>> is_id(derived_id("parse")), is_id("parse")
    (True, False)
    """
    return len(text) == 32 and not text.strip("0123456789abcdef")


def normalized_id(given: object) -> str:
    """Return an ID in this format if it is given as a UUID in any spelling; other text stays.

    >>> normalized_id(uuid.UUID(int=10)) == normalized_id(str(uuid.UUID(int=10)).upper())
    True
    """
    if not isinstance(given, (str, uuid.UUID)):
        raise TypeError(f"the ID of a call must be text, got {given!r}")
    digits = str(given).replace("-", "").lower()
    return digits if is_id(digits) else str(given)


def random_digits() -> str:
    """Return random digits in the format of these IDs; `uuid` takes several times as long."""
    return os.urandom(16).hex()


def derived_id(*parts: str) -> str:
    """Return the ID derived from these parts, always the same.

    It is a UUID of version 5, for which the module `uuid` takes three times as long:

    >>> derived_id("a", "b") == uuid.uuid5(uuid.UUID(bytes=_NAMESPACE), "a\\x1fb").hex
    True
    """
    import hashlib  # a first send does not need it

    digits = hashlib.sha1(_NAMESPACE + "\x1f".join(parts).encode()).hexdigest()
    variant = "89ab"[int(digits[16], 16) % 4]
    return f"{digits[:12]}5{digits[13:16]}{variant}{digits[17:32]}"


def descendant_id(ancestor: str, *parts: str) -> str:
    """Return the ID derived from these parts, with the time digits of its parent.

    Other programs may choose any text as an ID; those derived from it have no time digits.
    """
    derived = derived_id(*parts)
    return ancestor[:ERA] + derived[ERA:] if is_id(ancestor) else derived


def keyed_id(queue: str, key: str) -> str:
    """Return the ID of a send with an idempotency key."""
    return derived_id("key", queue, key)


def sent_id(parent: str, position: int | str, queue: str, key: str) -> str:
    """Return the ID of a call that the function of the call `parent` sends.

    `position` is the number of the send in its attempt, or random digits if no attempt repeats it.
    """
    if key:
        return keyed_id(queue, key)
    return descendant_id(parent, "sent", parent, queue, str(position))


def is_keyed_id(id_: str, parent: str) -> bool:
    """Return whether a sent call's ID is derived from a text of its sender, not from its parent.

    >>> [is_keyed_id(sent_id("0" * 32, 0, "q", key), "0" * 32) for key in ("k", "")]
    [True, False]
    >>> is_keyed_id(uuid.uuid4().hex, "0" * 32)
    False
    """
    return (
        is_id(id_) and is_id(parent) and id_[:ERA] != parent[:ERA] and uuid.UUID(id_).version == 5
    )


def trace_of(run: str, traceparent: str) -> tuple[str, str, bool]:
    """Return the trace ID of a run, its sender's span (may be empty), and whether it is sampled."""
    if match := re.fullmatch(_TRACEPARENT, traceparent):
        return match[1], match[2], bool(int(match[3], 16) & 1)
    return run if is_id(run) else derived_id("trace", run), "", True


def vendor_state(tracestate: str) -> str:
    r"""Return the leading whole entries of a W3C `tracestate` that fit into 512 characters.

    >>> vendor_state("a=1,b=" + "x" * 600), vendor_state("a=\0")
    ('a=1', '')
    """
    if len(tracestate) > _TRACESTATE:
        tracestate = tracestate[: _TRACESTATE + 1].rpartition(",")[0]
    return tracestate if tracestate.isascii() and tracestate.isprintable() else ""


def span_id(call: str) -> str:
    """Return the ID of the span of a call."""
    # The last digits of an ID are random; the first ones are its time.
    return (call if is_id(call) else derived_id("span", call))[-16:]
