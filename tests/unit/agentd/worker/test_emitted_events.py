"""What calls tell on channels: kept in order, bounded, and counted where there is no room."""

import json

from agentd.worker.call.emitted_events import MAX_EVENTS, EmittedEvents, emission
from flowctl.model.calls.call_events import MOST_DATA, Mark
from flowctl.model.cluster.event_documents import documents
from tests.support.flows import NOW, message

PLACE = ("shop", "parse.rows")


def test_a_value_becomes_a_document_of_its_channel() -> None:
    event = emission(message(attempt=2), PLACE, "data", b'{"rows": 7}', NOW)
    ((_, document),) = documents(Mark(0, 9), event)
    assert (document["channel"], document["id"]) == ("parse.data", "0.9.1")
    assert (document["name"], document["run"], document["attempt"]) == ("c1", "r1", 2)
    assert document["data"] == {"rows": 7}


def test_oversized_value_is_reported() -> None:
    event = emission(message(), PLACE, "log", b"1" * (MOST_DATA + 1), NOW)
    assert json.loads(event.note)["data"] == {"too_large": MOST_DATA + 1}


def test_events_over_the_limit_are_counted() -> None:
    emitted = EmittedEvents()
    for number in range(MAX_EVENTS + 3):
        emitted.take(emission(message(), PLACE, "log", str(number).encode(), NOW))
    held = [json.loads(event.note) for event in emitted.give()]
    assert [item["data"] for item in held] == list(range(MAX_EVENTS))
    assert held[-1]["dropped"] == 3
    assert emitted.give() == []


def test_the_last_progress_is_kept_behind_a_full_buffer() -> None:
    emitted = EmittedEvents()
    for number in range(3 * MAX_EVENTS):
        for channel in ("data", "log"):
            emitted.take(emission(message(), PLACE, channel, str(number).encode(), NOW))
    events = emitted.give()
    last = json.loads(events[-1].note)
    assert (events[-1].action, last["data"]) == ("data", 3 * MAX_EVENTS - 1)
    assert len(events) == MAX_EVENTS + 1
    assert len(events) + last["dropped"] == 6 * MAX_EVENTS
    assert emitted.give() == []


def test_too_deeply_nested_value_is_reported() -> None:
    deep, wide = b"[" * 5000 + b"]" * 5000, b"[" + b'{"[":"\\"["},' * 500 + b"0]"
    notes = [emission(message(), PLACE, "data", body, NOW).note for body in (deep, wide)]
    found = [json.loads(note)["data"] for note in notes]
    assert found == [{"too_deep": 5000}, json.loads(wide)]
