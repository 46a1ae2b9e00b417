"""Programs get everything that there is, people a page; who limits a listing gets what was asked for."""

import csv
import io
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Failure, Payload
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.networks import sockets
from tests.support.command import TIMEOUT, Command
from tests.support.stores import apply, finished_commit, migrate, shop

COUNT = 1203


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Command, Control]]:
    """A home with more calls, failures and messages than fit on a page."""
    place: Path = tmp_path_factory.mktemp("home")
    settings = load({"FLOWCTL_HOME": str(place)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        migrate(control.store)
        apply(control.store, shop())
        record(control, "c", COUNT)
        record(
            control, "f", COUNT, status=CallStatus.FAILED, failure=Failure(type="E", message="=1+1")
        )
        payloads = [Payload(body=b"%d" % number) for number in range(COUNT)]
        calls.send(control, sockets.find(control, "store.save"), payloads)
        yield Command(place), control


def record(control: Control, letter: str, count: int, **fields: object) -> None:
    names = [f"{letter}{number:04}" for number in range(count)]
    batch = [
        finished_commit(name, result=b"20", size=2, run_id=RunId(name), **fields) for name in names
    ]
    control.store.traffic.recorder.commit(batch)


@pytest.mark.slow
def test_calls_that_arrive_meanwhile_change_nothing(home: tuple[Command, Control]) -> None:
    command, control = home
    process = command.begin("ls", "calls", "-o", "jsonl", "--status", "finished")
    assert process.stdout
    first = process.stdout.readline()  # the pipe is full now, and most is still to be read
    record(control, "later", 50, received_at=control.clock.now())
    found = [json.loads(line) for line in [first, *process.stdout]]
    process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0
    assert [item["id"] for item in found] == [f"c{n:04}" for n in reversed(range(COUNT))]
    assert {item["result"] for item in found} == {20}


@pytest.mark.slow
def test_every_listing_is_whole(home: tuple[Command, Control]) -> None:
    command, _ = home
    assert len(command.ok("queue", "peek", "store.save", "-o", "json").json["items"]) == COUNT
    rows = list(csv.DictReader(io.StringIO(command.ok("errors", "-o", "csv").out, newline="")))
    assert len(rows) == COUNT
    assert {row["message"] for row in rows} == {"'=1+1"}


@pytest.mark.slow
def test_explicit_limits_are_respected(home: tuple[Command, Control]) -> None:
    command, _ = home
    assert len(command.ok("ls", "calls", "--rows", "7", "-o", "json").json["items"]) == 7
    assert len(command.ok("errors", "--limit", "3", "-o", "jsonl").out.splitlines()) == 3
    people = command.ok("ls", "calls")
    assert len(people.out.splitlines()) == 11
    assert people.err.startswith("Page 1 of ")
