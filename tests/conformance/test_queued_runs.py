"""Runs whose first message is at the broker are listed or counted, on both databases and brokers."""

from datetime import timedelta
from unittest.mock import patch

import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Outgoing, SendOptions
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.run_queries import OPEN, RunFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.wait_reasons import WaitKind
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import NetworkSpec, Track
from flowctl.model.states import CallStatus
from flowctl.output.render.calls import run_lists
from flowctl.services.calls import calls
from flowctl.services.control import open_control
from flowctl.services.queues import backlog, queues, unrun_calls
from flowctl.services.runs import run_cancellations, run_list
from flowctl.services.runs.traced_runs import RunReader
from tests.support import stores
from tests.support.cluster import until


class Stage:
    """A network without workers."""

    def __init__(self, control):
        self.control = control
        self.network = f"n{new_id()[-8:]}"
        self.queue = f"{self.network}.a.work"
        self.is_embedded = control.settings.broker.startswith("embedded:")
        processors = (
            stores.processor("a", "work"),
            stores.processor("b", "quiet", track=Track.NONE),
        )
        stores.apply(control.store, NetworkSpec(name=self.network, processors=processors))
        queues.ensure(control, queues.model_queue_names(control))

    def send(self, *tags, task="a.work", arguments=("",), priority=""):
        socket = self.control.store.flows.socket(task, self.network)
        payloads = [calls.json_payload("7", argument=name) for name in arguments]
        options = SendOptions(priority=priority).with_tags(tags)
        return calls.send(self.control, socket, payloads, options)[0]

    def listed(self, rows=10, **filters):
        page = run_list.newest(self.control, RunFilter(**filters), rows)
        return [run.id for run in page.runs], page.queued.partition(" not listed")[0]


@pytest.fixture(params=["sqlite", "postgres", "rabbit", "postgres-rabbit"])
def stage(request, tmp_path):
    environment = {"FLOWCTL_HOME": str(tmp_path)}
    if "rabbit" in request.param:
        environment["FLOWCTL_BROKER"] = request.getfixturevalue("rabbit_url")
    if "postgres" in request.param:
        environment["FLOWCTL_STATE"] = request.getfixturevalue("postgres_migrated_url")
    settings = load(environment)
    settings.paths.make()
    with open_control(settings) as control:
        stores.migrate(control.store)
        yield Stage(control.for_user("cli", "flowctl test"))
        control.broker.delete_all(queues.every_queue(control))


@pytest.mark.slow
def test_a_queued_run_is_listed_opened_and_cancelled(stage):
    control = stage.control
    control.store.flows.pause_socket(stage.network, "a.work", paused=True)
    sent = stage.send("order=7", "shop=ch")
    ((run,),) = run_list.pages(control, RunFilter())
    assert (run.id, run.status, len(run.tags)) == (sent, RunStatus.QUEUED, 2)
    title, wait = run_lists.summary_lines(run, {}, {}, control.clock.now())
    assert " 1 call " in title.text
    assert wait.text.endswith("work, paused on request")
    assert stage.listed(statuses=OPEN) == stage.listed(waits=(WaitKind.WORKER,)) == ([sent], "")
    earlier = CallFilter(until=control.clock.now() - timedelta(hours=1))
    assert stage.listed(calls=earlier) == stage.listed(waits=(WaitKind.QUEUE,)) == ([], "")
    assert stage.listed(calls=CallFilter(socket="b.quiet")) == ([], "")
    assert RunReader(sent).read(control, Unfolding()).details.given.body == b"7"

    run_cancellations.cancel_run(control, sent)
    assert stage.listed(statuses=OPEN) == ([], "")
    until(lambda: stage.listed(statuses=(RunStatus.CANCELLED,)) == ([sent], ""), "it is cancelled")
    unrun_calls.end_cancelled(control, stage.queue, queues.browse(control, stage.queue))
    until(lambda: control.broker.depth([stage.queue])[stage.queue].ready, "its message is back")
    assert stage.listed() == ([sent], "")


def test_each_run_is_either_listed_or_counted(stage):
    plain = stage.send()
    untracked = stage.send("order=1", task="b.quiet")
    urgent = stage.send("order=2", priority="high")
    joined = stage.send("order=3", arguments="ab")
    if stage.is_embedded:
        assert stage.listed() == ([joined, urgent, untracked, plain], "")
        assert stage.listed(1) == ([joined], "3 queued runs")
    else:
        assert stage.listed() == ([joined, urgent], "about 2 queued runs")
        assert stage.listed(1) == ([joined], "about 3 queued runs")


def test_a_long_queue_shows_its_newest_runs_and_counts_no_known_call(stage, monkeypatch):
    monkeypatch.setattr(run_list, "SEARCHED_MESSAGES", 2)
    monkeypatch.setattr(run_list, "_FEW_MATCHES", 1)
    store = stage.control.store
    lost = stage.send()
    running = {"status": CallStatus.RUNNING, "finished_at": None, "worker": "gone"}
    place = {"network": stage.network, "socket": "a.work"}
    store.traffic.recorder.begin([stores.call(lost, run_id=lost, **place, **running)])
    store.fleet.forget_worker("gone")
    assert stage.listed() == ([lost], "")
    sent = [stage.send("shop=ch") for _ in range(5)]
    assert stage.listed(1) == (sent[-1:], "about 4 queued runs")
    tagged = RunFilter(statuses=OPEN, calls=CallFilter(tags=("shop=ch",)))
    assert [run.id for page in run_list.pages(stage.control, tagged) for run in page] == sent[::-1]


def test_an_opened_run_does_not_search_rabbitmq_at_each_refresh(stage):
    sent = stage.send()
    reader = RunReader(sent)
    with patch.object(backlog, "locate", wraps=backlog.locate) as locate:
        for _ in range(2):
            assert reader.read(stage.control, Unfolding()).state.status is RunStatus.QUEUED
    assert locate.call_count == (2 if stage.is_embedded else 1)
    run_cancellations.cancel_run(stage.control, sent)
    assert reader.read(stage.control, Unfolding()).state.status is RunStatus.CANCELLED


def test_a_purged_retry_ends_although_a_dead_worker_has_leased_its_call(stage):
    store = stage.control.store
    id_ = new_id()
    place = {"run_id": id_, "network": stage.network, "socket": "a.work"}
    failed = stores.finished_commit(id_, status=CallStatus.RETRYING, result=None, **place)
    store.traffic.recorder.commit([failed])
    store.traffic.owners.lease("dead", [id_], 60)
    retry = stores.message(id_, run_id=id_, attempt=2, keyed=True)
    store.timers.add([Outgoing(queue=stage.queue, message=retry, delay=3600)])
    queues.purge(stage.control, stage.queue)
    assert store.traffic.runs.state(id_).status is RunStatus.CANCELLED
