"""What the result backend stores beside the records of calls, and what it reads about a task. Pure.

The entry of a task has the ID of its call. A chord has an entry for its size, its body and each
finished part. The IDs of these entries begin with the ID of the chord. Their numbers add up to
`SIZED` when it is complete: with two parts, the size has `SIZED + 2` and each part -1.

A task ID that may be sent more than once has an empty entry for each of its calls, so that `revoke`
finds them.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import NamedTuple

from flowctl.portable.tasks.application_names import call_id_of
from flowctl.portable.tasks.entries import CHORD_ID_LENGTH as CHORD_ID_LENGTH
from flowctl.portable.tasks.entries import Entry as Entry

JSON = "application/json"
NO_RESULT = b'{"$celery":"ignored"}'
"""The result of a call for which Celery stores none: with `ignore_result`, after `Ignore` or
`replace`.
"""
DETAILS, FORGOTTEN, DELETED = "$details", "$forgotten", "$deleted"
"""States of entries beside Celery's own. `DETAILS` adds to the result of the call, `FORGOTTEN`
hides the record of the call, and writing `DELETED` removes an entry or a chord.
"""
BEAT = "$beat"
"""The state of the records of `flowctl.beat`, which last as long as their network."""
LASTING = BEAT
"""The state of other entries that last as long."""
CHORD_TASK, FAILURE_TASK = "flowctl.chord", "flowctl.failure"
"""The tasks that workers send: for a complete chord, and for a call that ended without Celery's
code.
"""
SIZED = 1 << 40
"""Is added to the size of a chord, so that its parts cannot complete it before the size is known.
"""


class TaskRecord(NamedTuple):
    """The outcome of a task's call and the task's entry; the fields of a missing one are empty."""

    id: str
    status: str
    error: str
    """`type: message`."""
    finished_at: int
    """Microseconds since 1970."""
    result_type: str
    result: str
    state: str
    content_type: str
    body: str


def chord_id(group_id: str) -> str:
    """Return the ID of the chord whose header is a group."""
    return f"chord-{call_id_of(group_id)}"


def sends_id(own_call: str) -> str:
    """Return what precedes the slash and the call in the entries for the sends of a task."""
    return f"sent-{own_call}"


def to_text(body: bytes | str, content_type: str) -> str:
    """Return serialized data as text: JSON unchanged, everything else in base64.

    >>> to_text(b"[1]", JSON), from_text(to_text(b"\\x80", "other"), "other")
    ('[1]', b'\\x80')
    """
    if content_type == JSON:
        return body if isinstance(body, str) else body.decode(errors="replace")
    return b64encode(body.encode() if isinstance(body, str) else body).decode()


def from_text(text: str, content_type: str) -> bytes | str:
    """Reverse `to_text`."""
    return text if content_type == JSON else b64decode(text)
