"""The documents of the event stream. Pure.

The schema is described in docs/reference/records.md#events; `VERSION` changes when a key is removed
or changes its meaning. A call produces `received`, `prerun` and `postrun` for each attempt, once.
"""

import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from typing import Any

from flowctl.base.real_datetime import EPOCH
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_events import BATCH, EMITTED, Attempt, Attempts, Mark, unpack
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.alerts import CHANGE
from flowctl.model.states import CallStatus

EventDocument = dict[str, Any]
"""An event as a JSON object."""
VERSION = 1
CHANNELS = ("task", "log", "data", "state")
"""The suffixes of channels: events of calls, output of user code, and state changes."""
_COVERED_BY_POSTRUN = frozenset({"failed", "retried", "cancelled"})
_OPEN = (CallStatus.RUNNING, CallStatus.WAITING)
"""States of calls that have not ended: a canvas waits for its steps."""


def documents(mark: Mark, event: Event) -> Iterator[tuple[Mark, EventDocument]]:
    """Yield the documents of one event in order, each with its position for resuming."""
    bare_documents = [*_documents_of(event)]
    for number, document in enumerate(bare_documents, 1):
        document_mark = mark._replace(nth=number)
        yield document_mark, {"version": VERSION, "id": str(document_mark), **document}


def _documents_of(event: Event) -> Iterator[EventDocument]:
    if event.kind == BATCH:
        batch = unpack(event.note)
        for attempt in batch.attempts:
            yield from _of_attempt(event, batch, attempt)
    elif event.kind == "call" and event.action in EMITTED:
        yield _emitted_document(event)
    elif event.kind != CHANGE and (event.kind != "call" or event.action not in _COVERED_BY_POSTRUN):
        yield _state(event)


def _of_attempt(event: Event, batch: Attempts, attempt: Attempt) -> Iterator[EventDocument]:
    base = {
        "channel": f"{event.object}.task",
        "kind": "call",
        "name": attempt.call,
        "network": event.network,
        "processor": event.object,
        "socket": attempt.socket,
        "run": attempt.run,
        "parent": attempt.parent,
        "plug": attempt.plug,
        "replays": attempt.replays,
        "attempt": attempt.attempt,
        "worker": batch.worker,
        "agent": batch.agent,
    }

    if not attempt.is_reported:
        yield {"at": _iso(attempt.received), "action": "received", **base}
        yield {"at": _iso(attempt.started), "action": "prerun", **base}

    if attempt.status not in _OPEN:
        ended = {
            "status": attempt.status,
            "duration": attempt.duration,
            "outputs": attempt.outputs,
            "size": attempt.size,
            "error": attempt.error,
            "traceparent": attempt.traceparent,
        }
        if attempt.tracestate:
            ended["tracestate"] = attempt.tracestate
        if attempt.is_caught:
            ended["caught"] = True
        if attempt.is_poll:
            ended["poll"] = True
        yield {"at": _iso(attempt.finished), "action": "postrun", **base, **ended}


def _emitted_document(event: Event) -> EventDocument:
    data = json.loads(event.note)
    processor = processor_of(SocketName(str(data["socket"])))
    return {
        "at": _iso_of(event.at),
        "action": event.action,
        "channel": f"{processor}.{event.action}",
        "kind": "call",
        "name": event.object,
        "network": event.network,
        "processor": processor,
        "socket": data["socket"],
        "run": event.run_id,
        "attempt": data["attempt"],
        "data": data["data"],
        **({"dropped": data["dropped"]} if "dropped" in data else {}),
    }


def _state(event: Event) -> EventDocument:
    owner = f"{event.object}." if event.kind == "processor" else ""
    return {
        "at": _iso_of(event.at),
        "action": event.action,
        "channel": f"{owner}state",
        "kind": event.kind,
        "name": event.object,
        "network": event.network,
        "run": event.run_id,
        "note": event.note,
    }


def _iso(micros: int) -> str:
    return _iso_of(EPOCH + timedelta(microseconds=micros))


def _iso_of(moment: datetime) -> str:
    return moment.astimezone(UTC).isoformat().replace("+00:00", "Z")


def is_on(document: EventDocument, channels: Sequence[str]) -> bool:
    """Return whether a document belongs to one of these channels; none and `global` mean all.

    >>> is_on({"channel": "parse.task"}, ["parse"]), is_on({"channel": "parse.task"}, ["data"])
    (True, False)
    """
    channel = str(document["channel"])
    return not channels or any(
        fnmatchcase(channel, pattern) for name in channels for pattern in _channel_patterns(name)
    )


def _channel_patterns(name: str) -> tuple[str, ...]:
    """Return the patterns of the channels that a name means."""
    if name in ("global", "*"):
        return ("*",)
    if name in CHANNELS:
        return (name, f"*.{name}")
    return (name,) if "." in name else (f"{name}.*",)
