"""Whole listings: every row once, in order, a page at a time, while others arrive."""

from collections.abc import Iterator
from datetime import timedelta

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.table import Table
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.records import call_pages
from flowctl.services.repairs import failed_calls
from flowctl.services.repairs.failed_calls import Choice
from tests.support.stores import NOON, finished_commit

COUNT, ROWS = 23, 5
ANY = CallFilter()
ALL = [f"c{number:03}" for number in range(COUNT)]


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_pages, "ROWS", ROWS)


@pytest.fixture
def control(control: Control) -> Control:
    record(control, 0, COUNT)
    return control


def record(control: Control, begin: int, end: int, **fields: object) -> None:
    """Record calls, each of its own run; three of them share a moment."""
    for number in range(begin, end):
        own = {
            "run_id": RunId(f"r{number:03}"),
            "duration": float(number % 4) or None,
            "received_at": NOON + timedelta(seconds=number // 3),
        }
        control.store.traffic.recorder.commit([finished_commit(f"c{number:03}", **own | fields)])


def list_pages(control: Control, kind: str, calls: CallFilter = ANY) -> Iterator[Table]:
    """Yield the pages of a listing; after each of them another call arrives."""
    for number, page in enumerate(kinds.whole(control, kind, Selection(calls=calls))):
        assert len(page.items) <= ROWS
        yield page
        record(control, COUNT + number, COUNT + number + 1)


def names(pages: Iterator[Table]) -> list[str]:
    return [name for page in pages for name in page.names]


def test_calls_that_arrive_shift_no_other(control: Control) -> None:
    assert names(list_pages(control, "call")) == ALL[::-1]


def test_calls_oldest_first_end_with_those_that_arrived(control: Control) -> None:
    found = names(list_pages(control, "call", CallFilter(ascending=True)))
    assert found[:COUNT] == ALL
    assert found == sorted(set(found))


def test_runs_are_listed_once_each(control: Control) -> None:
    record(control, 100, 112, run_id=RunId("r010"))  # spread over pages, before the rest of its run
    found = names(list_pages(control, "run"))
    assert found == ["r010", *(f"r{n:03}" for n in reversed(range(COUNT)) if n != 10)]


def test_event_listing_is_a_consistent_snapshot(control: Control) -> None:
    def event() -> Event:
        return Event(
            id=0, at=NOON, kind="agent", object="a", action="status", note="", network="", run_id=""
        )

    control.store.events.add([event() for _ in range(1200)])
    ids: list[int] = []
    for page in kinds.whole(control, "event", Selection()):
        ids += [item["id"] for item in page.items]
        control.store.events.add([event()])
    assert len(ids) == 1200
    assert ids == sorted(set(ids))


def test_changes_are_read_to_the_end(control: Control) -> None:
    person = control.for_user("cli")
    for number in range(5):
        change_log.note(person, "purge", f"command {number}", (), "done")
    found: list[str] = []
    for some in change_log.pages(control, rows=2):
        found += [entry.command for entry in some]
        change_log.note(person, "purge", "later", (), "done")
    assert found == [f"command {number}" for number in reversed(range(5))]


def test_failures_are_read_to_the_end(control: Control) -> None:
    failure = Failure(type="KeyError", message="x")
    record(control, 200, 200 + COUNT, status=CallStatus.FAILED, failure=failure)
    record(control, 300, 302, status=CallStatus.FAILED, failure=Failure(type="Other", message="x"))
    found: list[str] = []
    for number, some in enumerate(failed_calls.failure_pages(control, Choice(type="KeyError"))):
        found += [call.id for call in some]
        record(control, 400 + number, 401 + number, status=CallStatus.FAILED, failure=failure)
    assert found == [f"c{n}" for n in reversed(range(200, 200 + COUNT))]


def test_an_empty_listing_is_one_empty_table(control: Control) -> None:
    (page,) = kinds.whole(control, "call", Selection(calls=CallFilter(run_id="none")))
    assert (page.kind, page.items) == ("calls", ())


def test_calls_hold_their_small_results(control: Control) -> None:
    big = b'"' + b"x" * call_pages.SMALL + b'"'
    for name, result in (("d1", b'{"a": [20]}'), ("d2", big), ("d3", None), ("d4", b"null")):
        control.store.traffic.recorder.commit(
            [finished_commit(name, result=result, size=len(result or b""), run_id=RunId("d"))]
        )
    selection = Selection(calls=CallFilter(run_id="d"))
    found = {
        item["id"]: item for page in kinds.whole(control, "call", selection) for item in page.items
    }
    assert {name: item["result"] for name, item in found.items()} == {
        "d1": {"a": [20]}, "d2": None, "d3": None, "d4": None,
    }  # fmt: skip
    assert found["d2"]["size"] == len(big)
