"""Who follows a rare task, or a part of the events, does not read the calls of a busy task."""

from dataclasses import replace
from datetime import timedelta

import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.records import stream
from flowctl.services.records.stream import EventFilter
from flowctl.services.runs import activity
from tests.support.database_work import work_of
from tests.support.stores import NOON, finished_commit

FAILED = {"status": CallStatus.FAILED, "failure": Failure(type="ValueError", message="broken")}
RARE = activity.Subject("shop", ("store",), "store.rare")


@pytest.fixture
def control(store, tmp_path):
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield replace(opened, store=store)


def run(store, name, count, *, per_commit=100, socket="store.save", **fields):
    times = [NOON + timedelta(seconds=number) for number in range(count)]
    commits = [
        finished_commit(f"{name}{at}", socket=socket, received_at=at, finished_at=at, **fields)
        for at in times
    ]
    for first in range(0, count, per_commit):
        store.traffic.recorder.commit(commits[first : first + per_commit])


@pytest.mark.slow
def test_the_calls_of_a_rare_task_are_found_without_those_of_a_busy_one(control, store):
    def read():
        assert len(activity.latest(control, RARE).calls) == 3
        assert len(activity.failures(control, RARE)) == 1
        assert activity.failures(control, activity.Subject("shop", ("parse",))) == []

    run(store, "rare", 2, socket="store.rare")
    run(store, "rare failed", 1, socket="store.rare", **FAILED)
    run(store, "low", 400)
    run(store, "low failed", 100, **FAILED)
    run(store, "low parsed", 200, socket="parse.rows")
    low = work_of(store, read)
    run(store, "high", 800)
    run(store, "high parsed", 400, socket="parse.rows")
    run(store, "high failed", 200, **FAILED)
    assert work_of(store, read) < low + 50  # the planner of Postgres reads some entries, too


@pytest.mark.slow
def test_a_stream_of_state_changes_reads_no_commits(control, store):
    def read():
        documents, _ = stream.read(control, Mark(), EventFilter(channels=("state",)))
        assert [document["name"] for _, document in documents] == ["h1"]

    store.events.add([Event(id=0, at=NOON, kind="agent", object="h1", action="started", note="")])
    run(store, "low", 50, per_commit=1)
    low = work_of(store, read)
    run(store, "high", 100, per_commit=1)
    assert work_of(store, read) <= 1.1 * low


@pytest.mark.parametrize("chosen", [EventFilter(network="other"), EventFilter(processor="parse")])
def test_a_stream_passes_omitted_events_only_once(control, store, chosen):
    run(store, "busy", 3, per_commit=1)
    assert stream.read(control, Mark(), chosen) == ([], store.events.mark())


def test_omitting_commits_loses_no_matching_document(control, store):
    run(store, "a", 2, per_commit=1)
    run(store, "b", 2, per_commit=1, socket="parse.rows")
    store.events.add(
        [Event(id=0, at=NOON, kind="processor", object="parse", action="paused", note="")]
    )
    everything, _ = stream.read(control, Mark(), EventFilter())
    channels = ["task", "global", "*", "state", "parse", "parse.*", "p*", "*.task", "store.log"]
    filters = [EventFilter(channels=(channel,)) for channel in channels]
    filters += [EventFilter(channels=("state", "store.task")), EventFilter(kind="processor")]
    filters += [EventFilter(kind="call"), EventFilter(processor="parse", channels=("task",))]
    for chosen in filters:
        followed = []
        mark = Mark()
        for _ in range(6):
            page, mark = stream.read(control, mark, chosen, limit=1)
            followed += page
        assert followed == [placed for placed in everything if chosen.takes(placed[1])], chosen
