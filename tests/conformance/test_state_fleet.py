"""What the flows run on: agents, deployments, workers and the planner's steps, on both databases."""

import threading
from collections import Counter
from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import Conflict, NotFound, Refused
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Create, Resize, Retire
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import AgentSpec, PlugSpec
from flowctl.model.networks.reservations import Offer
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import apply, beat, processor, shop


def create(name: str, agent: str = "host", concurrency: int = 1, **fields: Any) -> Create:
    values = {"network": "shop", "processor": "parse", "agent": agent, "deployment": name}
    return Create(**values | fields, concurrency=concurrency)


def resize(name: str, concurrency: int, agent: str = "host") -> Resize:
    return Resize(
        network="shop", processor="parse", agent=agent, deployment=name, concurrency=concurrency
    )


def retire(name: str, agent: str = "host") -> Retire:
    return Retire(network="shop", processor="parse", agent=agent, deployment=name)


def worker(deployment: str = "d1", **fields: Any) -> WorkerBeat:
    values: dict[str, Any] = {
        "name": "host.shop.parse.worker.1",
        "deployment": deployment,
        "agent": "host",
        "network": "shop",
        "processor": "parse",
        "pid": 9,
        "executors": 1,
        "busy": 0,
        "restarts": 0,
        "cpu_percent": 1.5,
        "memory": 5_000_000_000,
        "commit": "",
        "reason": "",
        "status": WorkerStatus.STARTING,
    }
    return WorkerBeat(**values | fields)


def test_heartbeat_creates_agent_and_node_once(store: Store) -> None:
    first = beat(store, "host")
    again = beat(store, "host", sentence="busy", slots=2)
    assert again.id == first.id
    assert (again.sentence, again.slots, again.node) == ("busy", 2, "host.node")
    assert again.heartbeat_at >= first.heartbeat_at
    assert again.heartbeat_at.tzinfo is not None
    (node,) = store.fleet.nodes()
    assert (node.name, node.hostname, node.resources.cores) == ("host.node", "host.example", 2)
    assert [event.action for event in store.events.list(kind="agent")] == ["registered"]


def test_agent_status_change_emits_an_event(store: Store) -> None:
    beat(store, "host")
    beat(store, "host", status=AgentStatus.DRAINING)
    store.fleet.mark_agents(["host", "none"], AgentStatus.LOST, term=None)
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    notes = [e.note for e in store.events.list(kind="agent", object="host")][1:]
    assert notes == ["running -> draining", "draining -> lost"]


def test_a_recipe_bounds_what_an_agent_offers(store: Store) -> None:
    declared = AgentSpec(name="host", slots=3, labels={"disk": "fast"}, enabled=False)
    apply(store, shop(agents=(declared,)))
    agent = beat(store, "host", slots=8, labels={"zone": "a"})
    assert (agent.slots, agent.labels) == (3, {"disk": "fast", "zone": "a"})
    assert agent.requested_status is Desired.PAUSED
    apply(store, shop(agents=(structs.replace(declared, enabled=True),)))
    assert store.fleet.agent("host").requested_status is Desired.RUNNING


def test_agents_accept_state_requests(store: Store) -> None:
    beat(store, "host")
    revision = store.revision()
    assert store.fleet.request_agent("host", Desired.PAUSED).requested_status is Desired.PAUSED
    assert store.revision() == revision + 1
    beat(store, "host")
    assert store.fleet.agent("host").requested_status is Desired.PAUSED
    with pytest.raises(NotFound, match='did you mean "host"'):
        store.fleet.request_agent("hots", Desired.PAUSED)


def test_gone_agent_can_be_removed(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1")], term=None)
    store.fleet.beat_worker(worker())
    with pytest.raises(Refused, match="is alive"):
        store.fleet.remove_agent("host")
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    store.fleet.remove_agent("host")
    assert store.fleet.agents() == store.fleet.nodes() == []
    assert store.fleet.deployments() == store.fleet.workers() == []


def test_losing_an_agent_loses_its_deployments(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1")], term=None)
    store.fleet.report("d1", "shop", DeploymentStatus.RUNNING)
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    found = store.fleet.deployment("d1")
    assert (found.status, found.reason) == (DeploymentStatus.LOST, "agent host is lost")


def test_many_agents_are_lost_in_as_few_statements_as_one(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(store, shop())
    names = [f"h{number}" for number in range(9)]
    for name in names:
        beat(store, name)
    steps = [create(f"{name}.{part}", name) for name in names for part in "abc"]
    assert store.fleet.place(steps, term=None) == []
    cursor, taken = store._database.cursor, []
    monkeypatch.setattr(store._database, "cursor", lambda: taken.append(1) or cursor())
    store.fleet.mark_agents(names[:1], AgentStatus.LOST, term=None)
    first = len(taken)
    store.fleet.mark_agents(names[1:], AgentStatus.LOST, term=None)
    assert len(taken) == 2 * first
    assert {
        (deployment.status, deployment.reason) for deployment in store.fleet.deployments(agent="h8")
    } == {(DeploymentStatus.LOST, "agent h8 is lost")}
    reported = [event.note for event in store.events.list(kind="deployment", limit=999)]
    assert reported.count("pending -> lost: agent h8 is lost") == 3


def test_valid_placement_steps_are_applied(store: Store) -> None:
    apply(store, shop())
    beat(store, "host", slots=4)
    revision = store.revision()
    rejected = store.fleet.place(
        [
            create("d1", concurrency=2),
            create("d2", concurrency=3),
            create("d3", concurrency=2),
            resize("d1", 3),
        ],
        term=None,
    )
    assert [(step.deployment, reason) for step, reason in rejected] == [
        ("d2", "3 slots requested, 2 free"),
        ("d1", "1 slot requested, 0 free"),
    ]
    assert [(d.name, d.concurrency) for d in store.fleet.deployments()] == [("d1", 2), ("d3", 2)]
    assert store.revision() == revision + 1
    assert store.fleet.place([resize("d1", 1), resize("d3", 3)], term=None) == []
    assert [d.concurrency for d in store.fleet.deployments(agent="host")] == [1, 3]


def test_stale_placement_steps_are_rejected(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    beat(store, "tired", status=AgentStatus.DRAINING)
    beat(store, "asked")
    store.fleet.request_agent("asked", Desired.STOPPED)
    assert store.fleet.place([create("d1")], term=None) == []
    revision = store.revision()
    rejected = store.fleet.place(
        [
            create("d1"),
            create("d2", processor="none"),
            create("d3", agent="none"),
            create("d4", agent="tired"),
            create("d5", agent="asked"),
            create("d6", concurrency=0),
            resize("d1", 0),
            resize("none", 2),
            retire("none"),
        ],
        term=None,
    )
    assert [reason for _, reason in rejected] == [
        "the name is taken",
        "the processor is gone",
        "the agent is gone",
        "the agent is draining",
        "the agent is asked to be stopped",
        "0 slots requested, 3 free",
        "a deployment needs at least one slot",
        "the deployment is gone",
        "the deployment is gone",
    ]
    assert store.revision() == revision


def test_new_deployment_inherits_the_desired_state_of_its_processor(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.flows.request("shop", "parse", Desired.PAUSED)
    store.fleet.place([create("d1")], term=None)
    assert store.fleet.deployment("d1").requested_status is Desired.PAUSED


def test_retired_deployment_keeps_its_slots_until_finished(store: Store) -> None:
    apply(store, shop())
    beat(store, "host", slots=2)
    store.fleet.place([create("d1", concurrency=2)], term=None)
    ((_, reason),) = store.fleet.place([retire("d1"), create("d2", concurrency=2)], term=None)
    assert reason == "2 slots requested, 0 free"
    assert store.fleet.deployment("d1").requested_status is Desired.REMOVED
    assert store.fleet.finish("d1", "shop")
    assert not store.fleet.finish("d1", "shop")
    assert store.fleet.place([create("d2", concurrency=2)], term=None) == []


def test_desired_deployment_cannot_be_finished(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1")], term=None)
    assert not store.fleet.finish("d1", "shop")
    assert store.fleet.deployment("d1").requested_status is Desired.RUNNING


def test_deployments_of_a_lost_agent_are_removed_immediately(store: Store) -> None:
    apply(store, shop())
    beat(store, "host", slots=2)
    store.fleet.place([create("d1", concurrency=2)], term=None)
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    assert store.fleet.place([retire("d1")], term=None) == []
    assert store.fleet.deployments() == []


def test_only_the_leader_places(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    lease = store.scheduling.acquire("me", 30)
    assert lease is not None
    assert store.fleet.place([create("d1")], term=lease.term) == []
    with pytest.raises(Conflict, match="term 7 of the leader is over"):
        store.fleet.place([create("d2")], term=7)
    with pytest.raises(Conflict):
        store.fleet.mark_agents(["host"], AgentStatus.LOST, term=0)
    assert len(store.fleet.deployments()) == 1


@pytest.mark.slow
def test_concurrent_planners_never_overcommit(store: Store, state_url: str) -> None:
    apply(store, shop())
    for name in ("a", "b", "c"):
        beat(store, name, slots=5)
    start = threading.Barrier(4)
    rejected: Counter[str] = Counter()

    def plan(number: int) -> None:
        mine = open_store(state_url)
        start.wait()
        for turn in range(6):
            steps = [create(f"d{number}.{turn}.{agent}", agent, 1 + turn % 3) for agent in "abc"]
            rejected.update(reason for _, reason in mine.fleet.place(steps, term=None))
        mine.close()

    threads = [threading.Thread(target=plan, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    used: Counter[str] = Counter()
    for deployment in store.fleet.deployments():
        used[deployment.agent] += deployment.concurrency
    assert used == {"a": 5, "b": 5, "c": 5}
    assert rejected


def test_reports_emit_one_event(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1")], term=None)
    for _ in range(2):
        store.fleet.report("d1", "shop", DeploymentStatus.ERROR, "no module")
    store.fleet.report("none", "shop", DeploymentStatus.RUNNING)
    events = store.events.list(kind="deployment", object="d1")
    assert [e.note for e in events] == ["on host, concurrency 1", "pending -> error: no module"]
    assert store.fleet.deployment("d1").reason == "no module"


def test_each_deployment_has_one_worker(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1"), create("d2")], term=None)
    store.fleet.beat_worker(worker())
    store.fleet.beat_worker(worker(status=WorkerStatus.RUNNING, busy=1))
    (found,) = store.fleet.workers(agent="host")
    assert (found.status, found.busy, found.memory) == (WorkerStatus.RUNNING, 1, 5_000_000_000)
    store.fleet.beat_worker(worker(name="host.shop.parse.worker.9"))
    assert [worker.name for worker in store.fleet.workers()] == ["host.shop.parse.worker.9"]
    store.fleet.beat_worker(worker("d2", name="host.shop.parse.worker.9"))
    assert [worker.deployment for worker in store.fleet.workers(processor="parse")] == ["d2"]
    store.fleet.beat_worker(worker("none", name="stray"))
    store.fleet.forget_worker("host.shop.parse.worker.9")
    assert store.fleet.workers() == []


def test_many_heartbeats_take_as_many_statements_as_one(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(store, shop())
    beat(store, "host", slots=80)
    names = [f"d{number:02}" for number in range(70)]
    assert store.fleet.place([create(name) for name in names], term=None) == []
    beats = [worker(name, name=name, pid=number) for number, name in enumerate(names)]
    store.fleet.beat_workers([*beats, worker("none", name="stray")])
    ids = [found.id for found in store.fleet.workers()]
    database = store.fleet.database
    cursor = database.cursor
    statements = []
    monkeypatch.setattr(database, "cursor", lambda: statements.append(1) or cursor())
    store.fleet.beat_workers(beats[:1])
    for_one = len(statements)
    store.fleet.beat_workers([structs.replace(one, busy=one.pid) for one in beats])
    assert len(statements) == 2 * for_one > 0
    found = store.fleet.workers()
    assert [(one.name, one.busy) for one in found] == [(one.name, one.pid) for one in beats]
    assert [one.id for one in found] == ids


def test_kill_request_applies_to_one_process_only(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1"), create("d2")], term=None)
    store.fleet.beat_worker(worker())
    before = store.revision()
    assert store.fleet.kill_worker("host.shop.parse.worker.1").pid == 9
    assert store.revision() > before, "hosts look again at once"

    def doomed_workers() -> dict[str, int]:
        return {
            assignment.deployment.name: assignment.doomed
            for assignment in store.fleet.assignments("host")
        }

    assert doomed_workers() == {"d1": 9, "d2": 0}
    store.fleet.beat_worker(worker(busy=1))
    assert doomed_workers()["d1"] == 9
    store.fleet.beat_worker(worker(pid=0))
    assert doomed_workers()["d1"] == 0
    with pytest.raises(Refused, match="no process"):
        store.fleet.kill_worker("host.shop.parse.worker.1")
    with pytest.raises(NotFound):
        store.fleet.kill_worker("nobody")


def test_assignment_contains_everything_a_host_needs(store: Store) -> None:
    wide = shop(
        processors=(*shop().processors, processor("alert", "send")),
        plugs=(
            PlugSpec(source="parse.rows", target="store.save"),
            PlugSpec(source="parse.tick", target="alert.send"),
            PlugSpec(source="store.save", target="alert.send"),
        ),
    )
    apply(store, wide)
    beat(store, "host", slots=8)
    beat(store, "other", slots=8)
    at_store = {"processor": "store"}
    store.fleet.place(
        [create("s1", **at_store), create("s2", "other", **at_store), create("p1")], term=None
    )
    first, second = store.fleet.assignments("host")
    assert (first.deployment.name, second.deployment.name) == ("p1", "s1")
    assert second.processor.name == "store"
    assert [socket.name for socket in second.sockets] == ["store.save"]
    assert [plug.spec.source for plug in second.inbound] == ["parse.rows"]
    assert [plug.spec.target for plug in second.outbound] == ["alert.send"]
    assert [target.name for target in second.targets] == ["alert.send"]
    assert (first.workers, second.workers) == (1, 2)
    assert store.fleet.assignment("s1", "shop") == second
    assert store.fleet.assignment("none", "shop") is None
    assert store.fleet.assignments("nobody") == []


def test_snapshot_contains_the_whole_fleet(store: Store) -> None:
    apply(store, shop(strategy="EFFICIENT"))
    beat(store, "host")
    store.fleet.place([create("d1")], term=None)
    store.fleet.beat_worker(worker())
    seen = store.fleet.snapshot()
    assert seen.revision == store.revision()
    assert [item.spec for item in seen.processors] == list(shop().processors)
    assert [agent.name for agent in seen.agents] == ["host"]
    assert [deployment.name for deployment in seen.deployments] == ["d1"]
    assert [worker.deployment for worker in seen.workers] == ["d1"]
    assert seen.strategies == {"shop": "EFFICIENT"}


def test_the_digest_shows_a_shortage_of_memory_but_not_its_measurements(store: Store) -> None:
    def digest_with(used: int) -> object:
        resources = Resources(offer=Offer(memory=100), memory_used=used, cores_used=used / 100)
        beat(store, "host", resources=resources)
        return store.fleet.digest()[1]

    assert digest_with(10) == digest_with(100) != digest_with(101) == digest_with(500)


def test_the_digest_shows_reports_but_no_heartbeats(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    store.fleet.place([create("d1"), create("d2")], term=None)
    store.fleet.beat_worker(worker())
    fleet, first = store.fleet.with_digest()
    assert fleet == store.fleet.snapshot()
    beat(store, "host")
    store.fleet.beat_worker(worker(memory=1, cpu_percent=77.0))
    agents, second = store.fleet.digest()
    assert agents == tuple(store.fleet.agents())
    assert (second.states, second.calls) == (first.states, first.calls)
    assert second.beats != first.beats
    digests = [(first.states, first.calls)]
    for change in (
        lambda: store.fleet.beat_worker(worker(busy=1)),
        lambda: store.fleet.report("d2", "shop", DeploymentStatus.ERROR, "why"),
        lambda: store.fleet.mark_agents(["host"], AgentStatus.SUSPECT, term=None),
        lambda: store.fleet.forget_worker(worker().name),
        lambda: store.flows.restart("shop", "parse"),
    ):
        change()
        _, digest = store.fleet.digest()
        assert (digest.states, digest.calls) not in digests
        digests.append((digest.states, digest.calls))
