"""Several schedulers over one database: one leads, whatever happens to it another follows, and
nothing is placed or fired twice. Real processes, ended by pid."""

import os
import re
import signal
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.errors import Conflict
from flowctl.model.addresses import dead_queue
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.cluster.reports import AgentBeat
from flowctl.model.networks.flow import Join, NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.model.states import AgentStatus
from flowctl.planning.placement import plan
from flowctl.recipe.changes.diff import diff
from flowctl.services.control import Control, open_control
from tests.support import stores, warm_cli
from tests.support.cluster import TIMEOUT, until
from tests.support.fleets import SOURCE
from tests.support.freezing import freeze
from tests.support.stores import migrate

FAST = {"FLOWCTL_LEASE_TTL": "2", "FLOWCTL_LEASE_RENEW": "0.5"}
LONG = {"FLOWCTL_LEASE_TTL": "600"}
"""For a leader that must not lose its lease where the machine stands still for a moment."""
LONG_TIMEOUTS = {"FLOWCTL_SUSPECT_AFTER": "600", "FLOWCTL_LOST_AFTER": "600"}
"""For agents that beat once, before a scheduler has begun."""
QUEUE = "shop.parse.tick"


class Schedulers:
    """Schedulers of one home; each is a process."""

    def __init__(self, home: Path, env: dict[str, str]) -> None:
        self.home, self.env = home, env
        self.running: dict[str, warm_cli.DaemonProcess] = {}
        self._count = 0

    def start(self, *options: str, **more: str) -> str:
        self._count += 1
        name = f"s{self._count}"
        with (self.home / f"{name}.log").open("ab") as log:
            command = [sys.executable, "-m", "schedulerd", "--name", name, *options]
            self.running[name] = warm_cli.start_daemon(command, self.env | more, log)
        return name

    def end(self, name: str, number: int) -> int:
        process = self.running.pop(name)
        process.send_signal(number)
        return process.wait(TIMEOUT)

    def log(self, name: str) -> str:
        return (self.home / f"{name}.log").read_text()

    def close(self) -> None:
        for process in self.running.values():
            process.send_signal(signal.SIGCONT)
            process.kill()
            process.wait()
        for log in sorted(self.home.glob("s*.log")):  # pytest shows them after a failure
            print(log.name, log.read_text(), sep="\n")


@pytest.fixture(params=["sqlite", "postgres"])
def env(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    own = {k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")}
    own |= {"FLOWCTL_HOME": str(tmp_path), **FAST, **LONG_TIMEOUTS}
    if request.param == "postgres":
        own["FLOWCTL_STATE"] = request.getfixturevalue("postgres_migrated_url")
    return own


@pytest.fixture
def control(env: dict[str, str]) -> Iterator[Control]:
    settings = load(env)
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        migrate(opened.store)
        yield opened


@pytest.fixture
def schedulers(control: Control, env: dict[str, str], tmp_path: Path) -> Iterator[Schedulers]:
    several = Schedulers(tmp_path, env)
    yield several
    several.close()


def leader(control: Control, schedulers: Schedulers, *, but: str = "") -> tuple[str, int]:
    """Wait until one that runs leads, another than `but`; return name and term."""

    def leader_term() -> tuple[str, int] | None:
        lease = control.store.scheduling.lease()
        name = lease.holder.partition("#")[0] if lease else ""
        return (name, lease.term) if lease and name in schedulers.running and name != but else None

    return until(leader_term, "somebody leads")


def declare(control: Control, *processors: ProcessorSpec) -> None:
    desired = NetworkSpec(name="shop", processors=processors)
    control.store.flows.apply(diff(None, desired), expect=None)


def scheduled_processor(**schedule: object) -> ProcessorSpec:
    timed = Schedule(**schedule)
    sockets = (SocketSpec(name="tick", task="tick", schedule=timed),)
    return ProcessorSpec(name="parse", source=SOURCE, concurrency=1, sockets=sockets)


def beat(control: Control, name: str, slots: int = 4) -> Agent:
    return control.store.fleet.beat(
        AgentBeat(
            name=name,
            hostname=name,
            boot_id="b",
            pid=1,
            version="0",
            slots=slots,
            labels={},
            port=0,
            sentence="",
            resources=Resources(cores=slots),
            status=AgentStatus.RUNNING,
        )
    )


def test_killed_leader_is_replaced_within_its_lease(
    control: Control, schedulers: Schedulers
) -> None:
    schedulers.start()
    schedulers.start()
    first, term = leader(control, schedulers)
    schedulers.end(first, signal.SIGKILL)
    second, new_term = leader(control, schedulers)
    assert second != first
    assert new_term > term


def test_a_stopped_leader_hands_over_at_once(control: Control, schedulers: Schedulers) -> None:
    schedulers.start(**LONG)
    first, _ = leader(control, schedulers)
    schedulers.start(**LONG, FLOWCTL_LOG_LEVEL="debug")
    until(lambda: "waiting: s1" in schedulers.log("s2"), "the other waits")
    assert schedulers.end(first, signal.SIGTERM) == 0
    second, _ = leader(control, schedulers)
    assert (first, second) == ("s1", "s2")


def test_a_leader_that_hung_is_fenced(control: Control, schedulers: Schedulers) -> None:
    schedulers.start()
    first, term = leader(control, schedulers)
    freeze(schedulers.running[first].pid)
    schedulers.start(**LONG)
    second, new_term = leader(control, schedulers, but=first)
    schedulers.running[first].send_signal(signal.SIGCONT)
    beat(control, "a1")
    declare(control, ProcessorSpec(name="parse", source=SOURCE, concurrency=2))
    until(lambda: control.store.fleet.deployments(), "the new leader places")
    until(lambda: "no longer leading" in schedulers.log(first), "the old leader notices")
    assert leader(control, schedulers) == (second, new_term)
    with pytest.raises(Conflict):
        control.store.fleet.place([], term=term)
    assert [deployment.concurrency for deployment in control.store.fleet.deployments()] == [2]


def test_due_times_fire_once_through_failovers(control: Control, schedulers: Schedulers) -> None:
    declare(control, scheduled_processor(every=0.5, catchup=Catchup.ALL))
    created = control.store.flows.sockets()[0].updated_at
    schedulers.start()
    schedulers.start()
    for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGKILL):
        name, _ = leader(control, schedulers)
        until(lambda: _count_fired(control) > 3, "it fires")
        schedulers.start()
        schedulers.end(name, number)
    leader(control, schedulers)
    seen = _count_fired(control)
    until(lambda: _count_fired(control) > seen + 4, "the last one fires")
    for name in list(schedulers.running):
        schedulers.end(name, signal.SIGTERM)
    last = control.store.scheduling.last_fire(QUEUE)
    assert last is not None
    due = round((last - created).total_seconds() / 0.5)
    sent = {message.id: message for message in _messages(control)}
    left = {
        outgoing.message.id
        for outgoing in control.store.traffic.outbox.list_unsent(_later(last), 10_000)
    }
    assert len(sent.keys() | left) == due


@pytest.mark.parametrize("point", ["scheduler.fired:kill:2", "scheduler.placed:kill:1"])
def test_crash_in_each_window_loses_nothing(
    control: Control, schedulers: Schedulers, point: str
) -> None:
    declare(control, scheduled_processor(every=1, catchup=Catchup.ALL))
    beat(control, "a1")
    name = schedulers.start(FLOWCTL_FAILPOINT=point)
    assert schedulers.running.pop(name).wait(TIMEOUT) == -signal.SIGKILL
    schedulers.start(FLOWCTL_SWEEP_AFTER="1")
    last = control.store.scheduling.last_fire(QUEUE)
    until(lambda: control.store.scheduling.last_fire(QUEUE) != last, "it fires on")
    until(lambda: control.store.fleet.deployments(), "it places")
    far = _later(control.store.flows.sockets()[0].updated_at)
    until(lambda: not control.store.traffic.outbox.list_unsent(far, 10), "the outbox is swept")
    schedulers.end("s2", signal.SIGTERM)
    ids = [message.id for message in _messages(control)]
    assert len(ids) == len(set(ids))
    assert [deployment.concurrency for deployment in control.store.fleet.deployments()] == [1]


@pytest.mark.parametrize("point", ["timer.fired:kill", "timer.published:kill"])
def test_a_timer_survives_a_crash_while_it_fires(
    control: Control, schedulers: Schedulers, point: str
) -> None:
    declare(control, scheduled_processor(every=86400))
    control.broker.declare([QueueSpec(name=QUEUE)])
    control.store.timers.add([stores.outgoing("c1", QUEUE, delay=0.1)])
    name = schedulers.start(FLOWCTL_FAILPOINT=point)
    assert schedulers.running.pop(name).wait(TIMEOUT) == -signal.SIGKILL
    schedulers.start(FLOWCTL_SWEEP_AFTER="1")
    until(lambda: not control.store.traffic.outbox.unsent_message("c1"), "the outbox is swept")
    assert control.store.timers.find("c1") is None
    # A worker runs a flagged copy only if the call has not run.
    flags = [message.again for message in _messages(control)]
    assert flags == ([True] if "fired" in point else [False, True])


def test_the_timeout_of_a_join_survives_a_crash(control: Control, schedulers: Schedulers) -> None:
    socket = SocketSpec(name="tick", join=Join(timeout=0.1))
    declare(control, ProcessorSpec(name="parse", source=SOURCE, sockets=(socket,)))
    (found,) = control.store.flows.sockets()
    slot = Slot(socket=found.queue, key="", argument="a", message=stores.message("c1"))
    call = stores.call("c1", received_at=control.clock.now(), started_at=None)
    control.store.traffic.joins.arrive(
        [Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"))]
    )
    name = schedulers.start(FLOWCTL_FAILPOINT="scheduler.expired:kill")
    assert schedulers.running.pop(name).wait(TIMEOUT) == -signal.SIGKILL
    schedulers.start(FLOWCTL_SWEEP_AFTER="1")
    dead = dead_queue(found.queue)
    until(lambda: not control.store.traffic.outbox.unsent_message("c1"), "the outbox is swept")
    assert control.store.traffic.parked.counts([dead]) == {dead: 1}


def test_silent_agent_is_marked_lost_and_its_deployments_move(
    control: Control, schedulers: Schedulers
) -> None:
    declare(control, ProcessorSpec(name="parse", source=SOURCE, concurrency=2))
    schedulers.start(FLOWCTL_SUSPECT_AFTER="2", FLOWCTL_LOST_AFTER="4")

    def is_served_by(name: str) -> bool:
        beat(control, name)
        return _hosts(control) == [name]

    until(lambda: is_served_by("a1"), "placed", pause=0.3)
    until(lambda: is_served_by("a2"), "what a1 had is on a2", pause=0.3)
    assert control.store.fleet.agent("a1").status is AgentStatus.LOST
    assert beat(control, "a1").status is AgentStatus.RUNNING


def test_racing_planners_never_overcommit(control: Control) -> None:
    for number in range(4):
        beat(control, f"a{number}", slots=3)
    specs = [ProcessorSpec(name=f"p{n}", source=SOURCE, concurrency=2) for n in range(9)]
    declare(control, *specs)
    wrong: list[str] = []

    def race() -> None:
        for _ in range(15):
            steps = plan(control.store.fleet.snapshot()).steps
            control.store.fleet.place(steps, term=None)
            used: Counter[str] = Counter()
            for deployment in control.store.fleet.deployments():
                used[deployment.agent] += deployment.concurrency
            wrong.extend(name for name, slots in used.items() if slots > 3)

    threads = [threading.Thread(target=race) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert wrong == []
    assert sum(deployment.concurrency for deployment in control.store.fleet.deployments()) == 12


def test_scheduler_waits_for_the_schema_and_logs_it(
    schedulers: Schedulers, control: Control
) -> None:
    control.store.drop()
    schedulers.start()
    if control.settings.state.startswith("sqlite:"):  # one machine's own: nobody has to make it
        until(lambda: control.store.schema()[0], "there is a schema")
    else:
        until(lambda: "flowctl db migrate" in schedulers.log("s1"), "it says what lacks")
        control.store.migrate()
    leader(control, schedulers)


def test_every_cycle_logs_a_summary(control: Control, schedulers: Schedulers) -> None:
    beat(control, "a1")
    declare(control, ProcessorSpec(name="parse", source=SOURCE, concurrency=6))
    schedulers.start()
    pattern = r"leading: 1 agent, 0 of 4 slots in use.*parse needs 2 more slots, 0 free on 1 agent"
    until(lambda: re.search(pattern, schedulers.log("s1")), "the sentence")


def _count_fired(control: Control) -> int:
    found = control.broker.depth([QUEUE]).get(QUEUE)
    return found.ready if found else 0


def _messages(control: Control) -> list:
    found: list = []
    while page := control.broker.peek(QUEUE, limit=500, offset=len(found)):
        found += page
    return found


def _later(moment):
    return moment + timedelta(days=365)


def _hosts(control: Control) -> list[str]:
    return [deployment.agent for deployment in control.store.fleet.deployments()]
