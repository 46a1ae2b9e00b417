"""Steps that a worker runs without the broker: each runs once, and none is lost with its worker."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from sqlite3 import connect

import pytest

from flowctl import Flow, pipeline
from flowctl.broker.base import Depth
from flowctl.model.calls.call_queries import CallFilter
from tests.chaos.pairs import pair
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.inbox import depth

CODE = """
import os, time

def more(number):
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(f"{number}\\n")
    return number + 1

def gate(number):
    more(number)
    while not os.path.exists(f"{os.environ['JOURNAL']}.{number}"):
        time.sleep(0.01)
    return number + 1
"""


class Network:
    """One processor with a short step, and one that waits until the test lets it pass."""

    def __init__(self, cluster, control, flow):
        self.cluster, self.control, self.flow = cluster, control, flow
        self.journal = cluster.home / "journal"
        self.journal.touch()
        sockets = {"more": "more", "gate": "gate"}
        processor = {"source": {"code": CODE}, "cpus": 2, "host": "a1", "sockets": sockets}
        processor["env"] = {"JOURNAL": str(self.journal)}
        recipe = {"version": 1, "network": "eager", "processors": {"p": processor}}
        (cluster.home / "recipe.yaml").write_text(json.dumps(recipe))
        cluster.flowctl("apply", str(cluster.home / "recipe.yaml"), "-y", "--wait")

    def started_steps(self):
        return [int(line) for line in self.journal.read_text().split()]

    def let_pass(self, number):
        self.journal.with_name(f"journal.{number}").touch()

    def worker(self):
        (worker,) = self.cluster.workers(self.control)
        return worker

    def kill_worker(self):
        os.kill(self.worker().pid, signal.SIGKILL)

    def list_unsent(self):
        return self.control.store.traffic.outbox.list_unsent(self.control.clock.now(), 10)

    def outbox_entry(self, socket):
        with closing(connect(self.control.settings.state.removeprefix("sqlite:///"))) as file:
            query = "SELECT message_id FROM outbox WHERE queue = ?"
            found = file.execute(query, [f"eager.p.{socket}"]).fetchone()
        return found and self.control.store.traffic.outbox.unsent_message(found[0])

    def depth(self, socket):
        return depth(self.control.broker, f"eager.p.{socket}")

    def count_published(self):
        """Return the number of messages that were written to the embedded broker."""
        with closing(connect(self.control.broker._path)) as file:
            return file.execute("SELECT next_id FROM counter").fetchone()[0]


def open_flow(cluster):
    with (
        cluster.control() as control,
        Flow("eager", state=control.settings.state, broker=control.settings.broker) as flow,
    ):
        yield Network(cluster, control, flow)


@pytest.fixture
def network(name, servers, tmp_path):
    with pair(name, tmp_path, servers) as (cluster, _):
        yield from open_flow(cluster)


@pytest.fixture
def embedded(tmp_path, request):
    cluster = start_cluster(request, home=tmp_path, env=getattr(request, "param", {}))
    yield from open_flow(cluster)


@pytest.fixture
def threads():
    pool = ThreadPoolExecutor()
    yield pool
    pool.shutdown(wait=False)


def held_eagerly(network, threads):
    """Return a pipeline whose gate runs without a delivery, and the input of the gate."""
    steps = [*[network.flow.p.more] * 100, network.flow.p.gate, network.flow.p.more]
    for first in count(0, 1000):
        assert first < 10_000, "no step ran eagerly"
        result = threads.submit(pipeline(*steps), first)
        until(lambda first=first: first + 100 in network.started_steps(), "the gate is reached")
        if not network.depth("gate").unacked:
            return result, first + 100
        network.let_pass(first + 100)
        result.result(TIMEOUT)
    raise AssertionError


def test_steps_in_one_worker_are_recorded_but_not_published(embedded):
    before = embedded.count_published()
    assert pipeline(*[embedded.flow.p.more] * 200)(0) == 200
    assert embedded.count_published() - before < 150
    assert embedded.started_steps() == list(range(200))
    assert embedded.control.store.traffic.calls.page(CallFilter(socket="p.more"))[1] == 200
    until(lambda: not embedded.list_unsent(), "the outbox is empty")


def test_a_long_eager_step_is_left_to_its_worker_and_keeps_a_queue_occupied(embedded, threads):
    result, number = held_eagerly(embedded, threads)
    until(lambda: embedded.depth("more").unacked == 1, "only the last delivery is open")
    until(lambda: not embedded.list_unsent(), "it is leased")
    assert embedded.depth("gate") == Depth(consumers=1)
    embedded.let_pass(number)
    assert result.result(TIMEOUT) == number + 2
    assert embedded.started_steps().count(number) == 1
    until(lambda: not embedded.depth("more").unacked, "the first step is acknowledged")


def test_an_eager_step_holds_its_message_if_that_is_published(embedded, threads):
    """As an earlier release of the scheduler does after 5 s."""
    result, number = held_eagerly(embedded, threads)
    step = embedded.outbox_entry("gate")
    embedded.control.broker.publish([step.as_repeat()])
    embedded.control.store.traffic.outbox.mark_sent([step])
    until(lambda: embedded.depth("gate").unacked, "it is delivered")
    embedded.kill_worker()
    embedded.let_pass(number)
    assert result.result(TIMEOUT) == number + 2


@pytest.mark.parametrize("embedded", [{"FLOWCTL_CLAIM_AFTER": "2"}], indirect=True)
def test_a_claim_replaces_the_message_in_the_outbox(embedded, threads):
    """Else both would return after a crash, as different attempts."""
    result, number = held_eagerly(embedded, threads)
    until(lambda: not embedded.depth("more").unacked, "it is claimed")
    assert embedded.outbox_entry("gate") is None
    embedded.let_pass(number)
    assert result.result(TIMEOUT) == number + 2


def test_a_pipeline_continues_after_its_worker_was_killed(network, threads):
    steps = [*[network.flow.p.more] * 50, network.flow.p.gate, network.flow.p.more]
    result = threads.submit(pipeline(*steps), 0)
    until(lambda: 50 in network.started_steps(), "the gate is reached")
    network.kill_worker()
    network.let_pass(50)
    assert result.result(TIMEOUT) == 52
    assert network.started_steps() == [*range(51), 50, 51]


@pytest.mark.parametrize(("halt", "resume"), [("pause", "resume"), ("stop", "start")])
def test_a_halted_processor_runs_no_further_steps(embedded, threads, halt, resume):
    result, number = held_eagerly(embedded, threads)
    embedded.cluster.flowctl(halt, "eager/p")
    until(lambda: embedded.worker().status != "running", "the worker knows")
    embedded.let_pass(number)
    until(lambda: embedded.depth("more").ready, "the next step is published")
    assert embedded.started_steps()[-1] == number
    embedded.cluster.flowctl(resume, "eager/p")
    assert result.result(TIMEOUT) == number + 2
