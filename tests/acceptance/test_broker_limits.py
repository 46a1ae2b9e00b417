"""What brokers and file systems limit or count on their own, against whole flows on one running cluster."""

from typing import Any

import pytest

from agentd.worker.commit.start_counts import MAX_STARTS
from flowctl.model.calls.call_events import STARTED
from flowctl.model.calls.calls import Event
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

NETWORK, FIRST, SECOND, SOCKET, HOST = (letter * 63 for letter in "nfsxh")
RECIPE = f"""
version: 1
network: {NETWORK}
processors:
  {FIRST}:
    source:
      code: |
        import os, signal

        def double(x):
            if x == "kill":
                os.kill(os.getppid(), signal.SIGKILL)
            return x * 2
    sockets: {{{SOCKET}: {{task: double}}}}
  {SECOND}:
    source: {{code: "def last(x): return x + 1"}}
    sockets: {{{SOCKET}: {{task: last}}}}
plugs:
  - {{from: {FIRST}.{SOCKET}, to: {SECOND}.{SOCKET}, name: {"l" * 63}}}
"""
ENTRY = f"{FIRST}.{SOCKET}"


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A flow with the longest names, in a folder whose path is longer than that of any socket."""
    home = tmp_path_factory.mktemp("deep") / ("d" * 200) / ("e" * 200)
    home.mkdir(parents=True)
    running = start_cluster(request, request.param, home=home, agents=0)
    running.start_agent(HOST)
    with running.control() as control:
        until(control.store.fleet.agents, "the agent beats")
    running.flowctl("apply", "-", "--wait", stdin=RECIPE)
    return running


def calls_of(cluster: Cluster, processor: str) -> list[str]:
    found: Any = cluster.json("ls", "calls")
    return [call["id"] for call in found["items"] if call["socket"].startswith(processor)]


def test_the_longest_names_work_from_end_to_end(cluster: Cluster) -> None:
    assert cluster.flowctl("call", ENTRY, "5").strip() == "10"
    (second,) = until(lambda: calls_of(cluster, SECOND), "the second processor gets the result")
    assert cluster.flowctl("result", second, "--wait").strip() == "11"


def test_frequently_peeked_messages_still_run(cluster: Cluster) -> None:
    cluster.flowctl("stop", FIRST, "--wait")
    ids = [cluster.flowctl("send", ENTRY, str(number)).strip() for number in range(3)]
    with cluster.control() as control:
        queue = f"{NETWORK}.{ENTRY}"
        for _ in range(30):
            assert [message.id for message in control.broker.peek(queue)] == ids
        cluster.flowctl("start", FIRST, "--wait")
        results = [cluster.flowctl("result", id_, "--wait").strip() for id_ in ids]
    assert results == ["0", "2", "4"]


@pytest.mark.parametrize("cluster", ["servers"], indirect=True)
def test_call_that_always_kills_its_worker_is_abandoned(cluster: Cluster) -> None:
    cluster.flowctl("stop", FIRST, "--wait")
    id_ = cluster.flowctl("send", ENTRY, '"kill"').strip()
    with cluster.control() as control:
        for _ in range(4):  # from then on its starts are recorded
            control.broker.peek(f"{NETWORK}.{ENTRY}")
        event = Event(
            id=0, at=control.clock.now(), kind="call", object=id_, action=STARTED, note=""
        )
        control.store.events.add([event] * (MAX_STARTS - 1))
        cluster.flowctl("start", FIRST, "--wait")
        cluster.invoke("result", id_, "--wait")
        call = control.store.traffic.calls.get(id_)
        assert call.failure is not None
        assert call.failure.type == "poison"
        dead = control.store.traffic.parked.messages(f"{NETWORK}.{ENTRY}.dead", 50)
        assert [item.id for item in dead] == [id_]
    assert cluster.flowctl("call", ENTRY, "5").strip() == "10"
