"""Events of calls: workers pack those of a commit into one event, and readers unpack them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec import Struct

from flowctl import decoding
from flowctl.errors import InvalidInput
from flowctl.model.calls import Call
from flowctl.model.messages import Failure
from flowctl.model.states import CallStatus

BATCH = "batch"
"""The kind of the event that contains the calls of one commit."""
STARTED, ORPHANED = "started", "orphaned"
"""Actions of events that count the starts of a call, each of which may have crashed its worker."""
OUTCOMES = ("retried", "failed", "cancelled", "sent again")
"""Actions of events that reset this count."""
BY_USER = Failure(type="cancelled", message="cancelled by a user")
"""The failure of calls that a user cancelled while they waited."""
MOST_DATA = 64 * 1024
"""Maximum size of a value that user code emits, in bytes of JSON."""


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


class Attempt(Struct, frozen=True, array_like=True):
    """One attempt at a call, as a commit reports it. Times are microseconds since 1970."""

    call: str
    run: str
    socket: str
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
    is_told: bool
    """Whether the start was reported before."""
    traceparent: str = ""
    """The trace that the run belongs to, as in the W3C header of this name; empty if none was sent."""


class Attempts(Struct, frozen=True, array_like=True):
    """The calls of one commit."""

    worker: str
    agent: str
    lives: list[Attempt]


_decode = decoding.json_decoder(Attempts).decode


def lives_of(
    told: Iterable[tuple[Call, bool, str]],
) -> dict[tuple[str, str, str, str], list[Attempt]]:
    """Return the reports of executed calls, by network, processor, worker and agent.

    Beside a call are `is_told` and `traceparent` of its report.
    """
    found: dict[tuple[str, str, str, str], list[Attempt]] = {}
    for call, is_told, traceparent in told:
        if call.started_at is not None:
            key = (call.network, call.socket.partition(".")[0], call.worker, call.agent)
            found.setdefault(key, []).append(_life(call, traceparent, is_told=is_told))
    return found


def _life(call: Call, traceparent: str, *, is_told: bool) -> Attempt:
    failure = call.failure
    started = round(call.started_at.timestamp() * 1e6) if call.started_at else 0
    return Attempt(
        call.id,
        call.run_id,
        call.socket,
        str(call.status),
        call.attempt,
        call.parent,
        call.plug,
        call.replays,
        round(call.received_at.timestamp() * 1e6) if call.received_at else started,
        started,
        0
        if call.status is CallStatus.RUNNING or call.finished_at is None
        else round(call.finished_at.timestamp() * 1e6),
        call.duration or 0.0,
        call.outputs,
        call.size,
        f"{failure.type}: {failure.message}"[:500] if failure else "",
        is_told,
        traceparent,
    )


def unpacked(note: str) -> Attempts:
    """Return the data of an event of kind `batch`."""
    return _decode(note)


def packed(worker: str, agent: str, lives: Sequence[Attempt]) -> Attempts:
    """Return the documents in an event of kind `batch`."""
    return Attempts(worker, agent, list(lives))
