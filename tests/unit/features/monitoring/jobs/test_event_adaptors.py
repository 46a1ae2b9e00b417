"""Adaptors: everything arrives, in order, whatever an adaptor does, and the cursor stays."""

import contextlib
import dataclasses
import json
import resource
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from flowctl.errors import Conflict, Misconfigured
from flowctl.features.monitoring.jobs import event_adaptors
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptor, Adaptors, adaptor_for
from flowctl.features.monitoring.services import status
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from tests.servers.ports import free_port
from tests.support.stores import NOON, finished_commit


class Hook(HTTPServer):
    """A webhook that refuses as often as it is told to."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.refuses = 0
        self.received: list[dict[str, Any]] = []

    @property
    def url(self) -> str:
        return f"webhook+http://127.0.0.1:{self.server_port}/hook"


class _Handler(BaseHTTPRequestHandler):
    server: Hook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        refused, self.server.refuses = self.server.refuses > 0, self.server.refuses - 1
        if not refused:
            self.server.received += [json.loads(line) for line in body.splitlines()]
        self.send_response(503 if refused else 204)
        self.end_headers()

    def log_message(self, format: str, *_args: object) -> None:  # noqa: A002 - its name there
        """Be quiet."""


@pytest.fixture
def hook() -> Iterator[Hook]:
    with Hook() as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def leading(control: Control) -> Callable[..., Adaptors]:
    """The adaptors of these URLs, in a new term."""

    def make(*urls: str) -> Adaptors:
        control.store.scheduling.acquire("me", 60)
        lease = control.store.scheduling.lease()
        assert lease is not None
        settings = dataclasses.replace(control.settings, adaptors=urls)
        return Adaptors(dataclasses.replace(control, settings=settings), lease.term)

    return make


def happen(control: Control, *names: str) -> None:
    control.store.events.add(
        [
            Event(id=0, at=NOON, kind="plug", object=name, action="added", note="", network="shop")
            for name in names
        ]
    )


def run_turns(made: Adaptors, *only: Adaptor) -> None:
    """Give every adaptor a turn, and wait for the end of all turns or of those of `only`."""
    # Whether a turn reports its own failure or only an earlier one depends on the threads.
    with contextlib.suppress(Misconfigured):
        made.run()
    for adaptor in only or made._for_events:
        assert adaptor._thread is not None
        adaptor._thread.join(60)


def test_file_gets_each_event_once_across_leader_terms(
    control: Control, leading: Callable[..., Adaptors], tmp_path: Path
) -> None:
    file = tmp_path / "flow.jsonl"
    first = leading(f"file://{file}")
    run_turns(first)
    happen(control, "one", "two")
    control.store.traffic.recorder.commit([finished_commit("c1")])
    run_turns(first)
    happen(control, "three")
    run_turns(leading(f"file://{file}"))
    reported = [json.loads(line) for line in file.read_text().splitlines()]
    assert [item["name"] for item in reported] == ["one", "two", "c1", "c1", "c1", "three"]
    assert file.stat().st_mode & 0o777 == 0o600


def test_a_disk_that_fills_up_leaves_no_half_line(tmp_path: Path) -> None:
    file, limits = tmp_path / "flow.jsonl", resource.getrlimit(resource.RLIMIT_FSIZE)
    deliver = adaptor_for(f"file://{file}")
    deliver([{"number": 1}])
    resource.setrlimit(resource.RLIMIT_FSIZE, (20, limits[1]))
    try:
        with pytest.raises(Misconfigured, match="cannot write"):
            deliver([{"number": 2}])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    deliver([{"number": 2}])
    reported = [json.loads(line)["number"] for line in file.read_text().splitlines()]
    assert reported == [1, 2]


@pytest.mark.slow
def test_rejected_webhook_delivery_is_retried(
    control: Control, leading: Callable[..., Adaptors], hook: Hook
) -> None:
    made = leading(f"{hook.url}#task")
    run_turns(made)
    control.store.traffic.recorder.commit([finished_commit("c1")])
    happen(control, "one")
    hook.refuses = 2
    run_turns(made)
    assert [item["action"] for item in hook.received] == ["received", "prerun", "postrun"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "rest",
    ["127.0.0.1:{port}/to/hunter2", "127.0.0.1:{port}/?t=hunter2", "me:hunter2@127.0.0.1:99999/"],
)
def test_webhook_url_is_never_shown(
    control: Control, leading: Callable[..., Adaptors], rest: str, caplog: pytest.LogCaptureFixture
) -> None:
    made = leading("webhook+http://" + rest.format(port=free_port()))
    run_turns(made)
    happen(control, "one")
    run_turns(made)
    (adaptor,) = made._for_events
    assert "refused the events" in adaptor.error
    assert "webhook+http://127.0.0.1:" in caplog.text
    assert "hunter2" not in adaptor.error + caplog.text


def test_broken_adaptor_affects_no_other(
    control: Control,
    leading: Callable[..., Adaptors],
    clock: Any,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    hanging, results = threading.Event(), []

    def hangs(_url: str, _documents: object) -> None:
        hanging.wait(60)

    def fails(_url: str, documents: list[dict[str, Any]]) -> None:
        results.append(len(documents))
        raise RuntimeError("no adaptor is perfect")

    monkeypatch.setitem(event_adaptors.BUILT_IN, "hangs", hangs)
    monkeypatch.setitem(event_adaptors.BUILT_IN, "fails", fails)
    file = tmp_path / "flow.jsonl"
    made = leading("hangs:", "fails:", f"file://{file}", "nobody:")
    _, failing, filing, _ = made._for_events
    run_turns(made)
    happen(control, "one")
    run_turns(made, failing, filing)
    assert json.loads(file.read_text())["name"] == "one"
    with pytest.raises(Misconfigured, match=r'no adaptor is perfect; .*no adaptor "nobody"'):
        made.run()
    run_turns(made, failing, filing)
    assert results == [1], "not again at once"
    clock.pass_(10)
    run_turns(made, failing, filing)
    assert results == [1, 1], "again after a while, from where it was"
    hanging.set()


@pytest.mark.slow
def test_failing_adaptor_is_reported_visibly(
    control: Control, leading: Callable[..., Adaptors], clock: Any, hook: Hook
) -> None:
    made = leading(hook.url)
    run_turns(made)
    survey = SnapshotReader(control, FlowCache(control), good_for=0)
    alarms = AlertMonitor(control, survey, made, made._for_events[0]._term)
    hook.refuses = 1_000
    happen(control, "one")
    run_turns(made)
    assert alarms.run(clock.now()) == 0
    clock.pass_(31)
    assert alarms.run(clock.now()) == 1
    expected = f"{made._for_events[0].place} has accepted no events for 31s: the webhook refused the events"
    assert any(problem.startswith(expected) for problem in status.read(control).problems)
    hook.refuses = 0
    run_turns(made)
    assert [item["name"] for item in hook.received if item["kind"] == "plug"] == ["one"]
    assert not made._for_events[0].error
    alarms.run(clock.now())
    clock.pass_(31)
    assert alarms.run(clock.now()) == 1
    assert control.store.alerts.list() == []


def test_events_dropped_by_a_lagging_adaptor_are_counted(
    control: Control,
    leading: Callable[..., Adaptors],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(event_adaptors, "MAX_BACKLOG", 5)
    file = tmp_path / "flow.jsonl"
    made = leading(f"file://{file}")
    run_turns(made)
    happen(control, *"abcdefgh")
    run_turns(made)
    run_turns(made)
    (notice,) = [json.loads(line) for line in file.read_text().splitlines()]
    assert (notice["kind"], notice["action"]) == ("adaptor", "dropped")
    assert notice["note"].startswith("8 events")


def test_a_cursor_belongs_to_the_leader(control: Control) -> None:
    control.store.scheduling.acquire("me", 60)
    lease = control.store.scheduling.lease()
    assert lease is not None
    control.store.events.advance("x", Mark(3, 9), term=lease.term)
    assert control.store.events.cursor("x") == Mark(3, 9)
    assert control.store.events.cursor("y") is None
    with pytest.raises(Conflict, match="is over"):
        control.store.events.advance("x", Mark(4, 1), term=lease.term + 1)


def test_unknown_adaptor_is_reported() -> None:
    with pytest.raises(Misconfigured, match='no adaptor "carrier-pigeon"'):
        adaptor_for("carrier-pigeon://coop")
