"""Events of calls: workers pack those of a commit into one event, and readers unpack them.

A reader gets a document for each call in the event (`model/cluster/event_documents.py`), so a
`Mark` also counts documents.
"""

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Any, NamedTuple

from msgspec import Struct

from flowctl.base import decoding
from flowctl.errors import InvalidInput
from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
lazy from flowctl.base.text.marked_secrets import masked_text

GATHER = "gather"
"""The kind of the events that retries depend on; they are kept as long as a call of their run."""
AWAITED = "awaited"
"""The event of a call without a result, for whose retry a gather or join waits."""
BATCH = "batch"
"""The kind of the event that contains the calls of one commit."""
STARTED, ORPHANED = "started", "orphaned"
"""Actions of events that count the starts of a call, each of which may have crashed its worker."""
CLEARED = "cleared"
"""The event of a call whose counted starts have not crashed its worker."""
ON_TRIAL = "on trial "
"""Begins the note of `STARTED` if the call was the only suspect in its worker."""
POISON = "poison"
WORKER_DIED = "its worker died at each of the last"
"""The type of the failure of a call that crashes its workers, and the beginning of its message."""
INTERRUPTED = "interrupted"
"""The event of a call that was on record as running when it lost its worker or its host."""
AFTER_LOST_START = "after an unfinished attempt"
"""Ends the note of `STARTED` if the call had run; else its message was only delivered often."""
RECOVERY = "recovery"
"""The token of a start that may have happened between a backup and its recovery."""
AS_NEW_CALL = "as "
"""Precedes the ID of the new call in the note of a replay or retry."""
OUTCOMES = ("retried", "failed", "cancelled", "sent again")
"""Actions of events that reset the count of `STARTED` and `ORPHANED`."""
BY_USER = Failure(type="cancelled", message="cancelled by a user")
"""The failure of calls that a user cancelled while they waited."""
LOST_START = Failure(type="interrupted", message="its worker was lost after the call had started")
"""The failure of a call with `at_most_once` that would otherwise run again, or expire."""
DATA = "data"
"""The channel whose last value is the progress of a call."""
EMITTED = ("log", DATA)
"""The channels that user code may emit to, and the actions of those events."""
MOST_DATA = 64 * 1024
"""Maximum size of a value that user code emits, in bytes of JSON."""


def reported_progress(events: Sequence[Event], *, is_masked: bool = False) -> Any:
    """Return the last value on `DATA` among the events of a call; None if there is none."""
    notes = [event.note for event in events if event.action == DATA]
    if not notes:
        return None
    return json.loads(masked_text(notes[-1]) if is_masked else notes[-1]).get("data")


class Repair(NamedTuple):
    """The time from the first failure of a call to its last retry by a user."""

    failed_at: datetime
    sent_at: datetime
    error: str = ""


class LostStart(NamedTuple):
    """A counted start of a call that no outcome has followed."""

    at: datetime
    is_trial: bool = False


class Mark(NamedTuple):
    """A position in the stream of events; later events were written after it."""

    writer: int = 0
    """The transaction, if the database provides its ID; otherwise 0."""
    id: int = 0
    nth: int = 0
    """The last document of the event that was returned; 0 means all of them."""

    def __str__(self) -> str:
        """Return the text that `parse_mark` reads."""
        return ".".join(map(str, self))


def parse_mark(text: str) -> Mark:
    """Return the position in a text.

    >>> parse_mark(str(Mark(7, 12, 3)))
    Mark(writer=7, id=12, nth=3)

    Raises:
        InvalidInput: the text is malformed.
    """
    parts = text.split(".")
    if len(parts) != len(Mark._fields) or not all(part.isdecimal() for part in parts):
        raise InvalidInput(f'"{text}" is no id of an event', remedy="such as 0.1204.3")
    return Mark(*map(int, parts))


class Link(NamedTuple):
    """A socket to which a call passes its outcome, or at which it starts separate runs."""

    target: str
    calls: int
    is_catch: bool = False
    """Whether the target receives failures."""


class Attempt(Struct, frozen=True, array_like=True):
    """One attempt at a call, as a commit reports it. Times are microseconds since 1970."""

    call: str
    run: str
    socket: SocketName
    status: str
    attempt: int
    parent: str
    plug: str
    replays: str
    received: int
    started: int
    finished: int
    """0 while the call runs."""
    duration: float
    outputs: int
    size: int
    error: str
    is_reported: bool
    """Whether the start was reported before."""
    traceparent: str = ""
    """The trace that the run belongs to, as in the W3C header of this name; empty if none was sent.
    """
    input_size: int = 0
    """In bytes; 0 if the worker is too old to report it."""
    version: int = 0
    """See `Call.version`."""
    is_step: bool = False
    """Whether it is a step of a canvas."""
    former_links: tuple[tuple[str, str], ...] = ()
    """Unused; it keeps the place of a field that older workers fill."""
    is_caught: bool = False
    """See `Call.is_caught`."""
    is_poll: bool = False
    """See `Finished.is_poll`."""
    links: Sequence[Link] = ()
    part_of: str = ""
    """The chord of Celery of which it is a part."""
    joins: str = ""
    """The complete chord whose body it sends."""
    is_expected: bool = False
    """See `Failure.is_expected`."""
    tracestate: str = ""
    """What samplers and vendors have added to `traceparent`."""
    is_retried: bool = False
    """See `Message.retried`."""

    @property
    def has_run(self) -> bool:
        """Whether it has a duration; a call cancelled or refused before its start has none."""
        return self.duration > 0 or self.status == CallStatus.FINISHED


class Attempts(Struct, frozen=True, array_like=True):
    """The calls of one commit."""

    worker: str
    agent: str
    attempts: list[Attempt]


_decode = decoding.json_decoder(Attempts).decode


def unpack(note: str) -> Attempts:
    """Return the data of an event of kind `batch`."""
    return _decode(note)


def pack(worker: str, agent: str, attempts: Sequence[Attempt]) -> Attempts:
    """Return the data for an event of kind `batch`."""
    return Attempts(worker, agent, list(attempts))
