"""Charts, findings, traces and Celery's lists have no `--limit`; they say when a bound is reached."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from flowctl import client
from flowctl.api import reading
from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.client.session import ClientSession
from flowctl.features.monitoring.services import chart_pages, checks
from flowctl.model.calls.calls import Event
from flowctl.model.calls.joining import JOINED_BY, JOINED_WITH
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.pages import Pin
from flowctl.model.networks.schedule import Schedule
from flowctl.model.states import CallStatus
from flowctl.services.access import tokens
from flowctl.services.calls import celery_requests, keyed_schedules
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.networks import sockets
from flowctl.services.runs import run_results, tagged_cancellations
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from tests.bounded_reads.sources import call_id
from tests.support import screen as screens
from tests.support import stores
from tests.support.advice import run_command
from tests.support.screen import Home, Screen

RUN = call_id("run")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    with screens.home(tmp_path) as made:
        made.apply(screens.shop())
        yield made


def _run(home: Home, line: str) -> str:
    code, output = run_command(home.control, line.split())
    assert code == 0, output
    return output


def _record(home: Home, id_: str, **fields: object) -> None:
    times = dict.fromkeys(("sent_at", "received_at", "started_at", "finished_at"), home.clock.now())
    values = {"run_id": id_, "socket": "parse.do", **times, **fields}
    home.control.store.traffic.recorder.commit([stores.finished_commit(id_, **values)])


def _event(home: Home, kind: str, name: str, action: str, note: str) -> None:
    event = Event(
        id=0, at=home.clock.now(), kind=kind, object=name, action=action, note=note, network="shop"
    )
    home.control.store.events.add([event])


def _shows(home: Home, location: ViewLocation, text: str) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.navigation.go(location)
        await screen.until_shows(text)

    home.play(play, size=(80, 24))


# Charts


def _return_numbers(home: Home, count: int) -> None:
    """Record a result with so many numbers, after one that gets no chart."""
    numbers = {"a_id": 1} | {f"n{number:02}": number for number in range(count)}
    _record(home, RUN, result=json.dumps(numbers).encode())


@pytest.mark.parametrize("options", ["", "-o json", "-o csv"])
@pytest.mark.parametrize("count", [12, 13])
@pytest.mark.slow
def test_top_says_that_values_have_no_chart(home: Home, count: int, options: str) -> None:
    _return_numbers(home, count)
    output = _run(home, f"top processor/shop/parse {options}")

    assert "n11" in output
    assert ("only the first 12 of 13 values have a chart" in output) == (count == 13)


@pytest.mark.slow
def test_a_pinned_value_has_a_chart_beyond_the_first_ones(home: Home) -> None:
    _return_numbers(home, 13)
    pin = Pin(value="n12", processor="parse")

    chart = chart_pages.read(home.control, "shop", [pin], 5)[pin]
    assert chart.series[0].values[-1] == 12


@pytest.mark.slow
def test_the_cockpit_says_that_values_have_no_chart(home: Home) -> None:
    _return_numbers(home, 13)
    _shows(home, ViewLocation("stats", Target("processor", "parse", "shop")), "first 12 of 13")


# Findings


def _skip(home: Home, count: int, reason: str) -> None:
    for number in range(count):
        _event(home, "schedule", f"parse.do:t{number}", "missed", f"missed a time ({reason})")


def _findings(home: Home) -> str:
    return "\n".join(finding.text for finding in checks.run(checks.observe(home.control)))


@pytest.mark.parametrize("count", [10, 11])
@pytest.mark.slow
def test_a_finding_counts_the_schedules_that_were_not_checked(home: Home, count: int) -> None:
    _skip(home, count, "overlap: skip")
    assert ("only the newest 10 of 11 run-time schedules" in _findings(home)) == (count == 11)


@pytest.mark.slow
def test_a_finding_says_that_skipped_times_were_not_read(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checks, "_MOST_SKIPS", 3)
    _skip(home, 2, "overlap: skip")
    assert "were checked" not in _findings(home)

    _skip(home, 2, "overlap: skip")
    assert "only the newest 3 skipped times" in _findings(home)


def test_deleted_schedules_do_not_hide_one_that_has_missed_a_time(home: Home) -> None:
    oldest = keyed_schedules.NewSchedule("t0", Schedule(cron="@yearly", payload="1"))
    keyed_schedules.save(home.control, sockets.find(home.control, "shop/parse.do"), oldest)
    _skip(home, 12, "catchup: once")

    assert "schedule parse.do:t0 has missed a time" in _findings(home)


# Traces


def _join(home: Home, count: int, action: str = JOINED_BY) -> None:
    """Record a run with so many calls, each of which a join connects to another run."""
    _record(home, RUN)
    status = CallStatus.JOINED if action == JOINED_BY else CallStatus.FINISHED
    for number in range(count):
        own, other = call_id(f"own{number}"), call_id(f"other{number}")
        _record(home, own, run_id=RUN, parent=RUN, status=status, argument="left")
        _record(home, other, socket="store.do")
        _event(home, "call", own, action, other)


@pytest.mark.slow
@pytest.mark.parametrize("action", [JOINED_BY, JOINED_WITH])
@pytest.mark.parametrize("count", [20, 22])
def test_a_trace_counts_the_joined_runs_that_it_lacks(
    home: Home, count: int, action: str, caplog: pytest.LogCaptureFixture
) -> None:
    _join(home, count, action)
    lines = ("trace", "trace -o json", "trace -o jsonl", "trace --find parse", "show run")
    outputs = [_run(home, f"{line} {RUN}") for line in lines]
    with client.Flow() as flow:
        traced = flow.handle(RUN).trace()

    assert len({call.run_id for call in traced.calls}) == 1 + 20
    for output in (*outputs, caplog.text):
        assert ("joined run" in output) == (count == 22)
        assert ("without 2 joined runs; see flowctl trace " in output) == (count == 22)


@pytest.mark.parametrize("open_number", [0, 21])
@pytest.mark.slow
def test_waiting_results_and_cancelling_follow_all_joined_runs(
    home: Home, open_number: int
) -> None:
    control = home.control
    open_run = call_id(f"other{open_number}")
    last = call_id("last")
    sent = stores.outgoing(last, "shop.mail.do", run_id=open_run, parent=open_run)
    _record(home, RUN)
    control.store.tags.add([(RUN, "order", "7", "", "shop", "parse.do", RUN)], home.clock.now())
    for number in range(22):
        own, other = call_id(f"own{number}"), call_id(f"other{number}")
        _record(home, own, run_id=RUN, parent=RUN, status=CallStatus.JOINED)
        outputs = [sent] if other == open_run else []
        made = stores.finished_commit(other, *outputs, run_id=other, socket="store.do")
        control.store.traffic.recorder.commit([made])
        _event(home, "call", own, JOINED_BY, other)

    assert not run_results.RunEnd(control, RUN).check().done
    assert [run.id for run in tagged_cancellations.open_runs(control, ("order=7",))] == [open_run]

    _record(home, last, run_id=open_run, parent=open_run, socket="mail.do")
    assert run_results.RunEnd(control, RUN).check().done
    assert run_results.only_call(control, RUN, sockets.find(control, "mail.do")).id == last


@pytest.mark.slow
@pytest.mark.parametrize("view", ["trace", "path"])
def test_the_cockpit_counts_the_joined_runs_that_it_lacks(home: Home, view: str) -> None:
    _join(home, 22)
    _shows(home, ViewLocation(view, Target("run", RUN, "shop")), "without 2 joined runs")


# Celery


def _node(home: Home) -> celery_requests.Node:
    store = home.control.store
    stores.beat(store, "host")
    place = {"network": "shop", "processor": "parse", "agent": "host", "deployment": "parse.d1"}
    store.fleet.place([Create(**place, concurrency=1)], term=None)
    (deployment,) = store.fleet.deployments()
    return celery_requests.Node(home.control, "worker", deployment, {}, {"worker": deployment})


@pytest.mark.parametrize("count", [2, 3])
def test_celery_warns_of_delayed_calls_that_it_does_not_list(
    home: Home, count: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(celery_requests, "_MOST_DELAYED", 2)
    delayed = [stores.outgoing(call_id(f"c{n}"), "shop.parse.do", delay=60) for n in range(count)]
    home.control.store.timers.add(delayed)

    assert len(celery_requests.scheduled(_node(home))) == 2
    assert ("only the first 2 of 3 delayed calls" in caplog.text) == (count == 3)


@pytest.mark.slow
def test_celery_lists_a_running_call_behind_those_of_other_hosts(home: Home) -> None:
    running = {"socket": "parse.do", "status": CallStatus.RUNNING, "result": None}
    _record(home, RUN, **running)
    home.clock.pass_by(1)
    later = {"agent": "other", "received_at": home.clock.now(), **running}
    others = [stores.finished_commit(call_id(f"c{n}"), **later) for n in range(10_000)]
    home.control.store.traffic.recorder.commit(others)

    (request,) = celery_requests.active(_node(home))
    assert request["id"].replace("-", "") == RUN


# HTTP


@pytest.mark.slow
def test_a_route_names_a_remedy_that_works_and_ignored_parameters(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warnings(path: str) -> str:
        return api.get(path).raise_for_status().headers.get("Flowctl-Warning", "")

    monkeypatch.setattr(reading, "MAX_ROWS", 2)
    monkeypatch.setattr(reading, "ROWS", 2)
    for name in "abc":
        _record(home, call_id(name))
    _, secret = tokens.add(home.control.for_user("cli"), "web", Role.VIEWER)
    server = application(ClientSession(home.settings, home.control), Limits(), KnownAccess())[0]
    api = TestClient(server, headers={"Authorization": f"Bearer {secret}"})

    assert warnings("/v1/runs?rows=1").endswith("`rows` returns more, up to 2")
    assert warnings("/v1/runs?rows=2").endswith("use `flowctl ls runs -o json`")
    assert len(json.loads(_run(home, "ls runs -o json"))["items"]) == 3
    assert "the parameter `page` is ignored for runs" in warnings("/v1/runs?page=2")
    assert "ignored" not in warnings("/v1/calls?page=2&network=shop&socket=parse.do")
    assert "ignored" not in warnings("/v1/calls?before=1h&ascending&run=a")
    assert "ignored" not in warnings("/v1/runs?waits=approval&socket=parse.do&rows=1")
    assert "`input_text` is ignored for calls" in warnings("/v1/calls?input_text=a")
    assert "`everything` is ignored for queues" in warnings("/v1/queues?everything=1")

    assert warnings("/v1/find?tag=a&rows=1&limit=5") == (
        "the parameter `limit` is ignored; this route has network, rows, tag"
    )
    assert "`before` is ignored" in warnings("/v1/logs?before=1h")
    assert "`until` is ignored" in warnings("/v1/errors/explain?until=1h")
    assert "`tag` is ignored" in warnings(f"/v1/calls/{call_id('a')}?tag=a")
    assert "`rows` is ignored for a single object" in warnings("/v1/networks/shop?rows=1")
    assert warnings("/v1/logs?network=shop&until=1h&grep=a&limit=5") == ""
