"""New limits of a queue on a real RabbitMQ: no queue is deleted, and no message is lost."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import PublishFailed, Refused
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.queue_switches import SEEN_WITHIN
from flowctl.model.cluster.access import Account, Role
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import affected, networks, renaming
from flowctl.services.priority_broker import physical
from flowctl.services.queues import parking, queues
from flowctl.state.db.fields import micros
from schedulerd.queues.changed_limits import MARGIN, SWITCH_DELAY
from schedulerd.queues.queues import QueueSync
from tests.support.cluster import until
from tests.support.scheduler_fixtures import HandClock
from tests.support.stores import migrate

pytestmark = pytest.mark.slow

RECIPE = """network: %s
processors:
  p:
    source: {code: "def f(value): pass"}
    sockets: {f: f, g: {task: f, %s}}
plugs:
  - {from: p.f, to: p.g, name: into, queue: %s}
"""


class Site:
    """A network with a plug, and the scheduler's care of its queues."""

    def __init__(self, control: Control, clock: HandClock) -> None:
        self.control = control
        self.clock = clock
        self.network = f"n{new_id()[-8:]}"
        self.queue = f"{self.network}.into"
        self._flows = FlowCache(control)
        self._sync = QueueSync(control, self._flows, 30.0)

    def apply(self, limits: str, target: str = "") -> None:
        flows = self.control.store.flows
        is_known = bool(flows.networks())
        old = flows.spec(self.network) if is_known else None
        revision = flows.network(self.network).revision if is_known else None
        flows.apply(diff(old, parse(RECIPE % (self.network, target, limits))), expect=revision)
        self.sync()

    def sync(self, after: timedelta = timedelta()) -> None:
        self.clock.pass_(after.total_seconds())
        self._flows.revision()
        self._sync.run()

    def outgoing(self, call_id: str, priority: str = "") -> Outgoing:
        message = Message(id=CallId(call_id), run_id=RunId("r"), body=b"1", priority=priority)
        return Outgoing(queue=self.queue, message=message)

    def send(self, call_id: str, priority: str = "") -> None:
        self.control.broker.publish([self.outgoing(call_id, priority)])

    def ids(self, queue: str = "") -> list[str]:
        return [message.id for message in self.control.broker.peek(queue or self.queue)]

    def is_successor_read(self) -> bool:
        _, switches = self.control.store.queue_parts.read()
        return switches[self.queue][-1].is_read


@pytest.fixture
def site(rabbit_url: str, tmp_path: Path) -> Iterator[Site]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_url})
    settings.paths.make()
    clock = HandClock()
    with open_control(settings, name="switches", clock=clock) as control:
        migrate(control.store)
        yield Site(control, clock)


def test_every_sender_keeps_its_messages_and_gets_the_new_limits(site: Site) -> None:
    site.apply("{max_length: 1}")
    site.send("first")
    site.send("urgent", "high")
    site.apply("{max_length: 100}")

    site.sync(SWITCH_DELAY)
    for number in range(10):
        site.send(f"c{number}")
    site.send("urgent later", "high")
    assert site.ids() == ["urgent", "urgent later", "first", *(f"c{n}" for n in range(10))]
    assert not site.is_successor_read()

    # Another AMQP client knows only the first queue.
    raw = physical(site.control.broker)
    until(lambda: raw.remove(site.queue, "first"), "the earlier message is received")
    site.sync()
    raw.publish([site.outgoing("foreign")])
    assert site.is_successor_read()
    until(lambda: site.control.broker.depth([site.queue])[site.queue].ready == 13, "all count")

    site.control.broker.clear([site.queue])
    assert not raw.depth([site.queue, f"{site.queue}:~2", f"{site.queue}:high~2"])


def test_a_lower_length_refuses_and_a_new_ttl_expires(site: Site) -> None:
    site.apply("{}")
    site.apply("{max_length: 1, ttl: 1s}")
    site.sync(SWITCH_DELAY)

    def fill() -> None:
        for number in range(100):
            site.send(f"c{number}")

    with pytest.raises(PublishFailed) as failure:
        fill()
    assert failure.value.is_full

    dead = f"{site.network}.p.g.dead"
    until(lambda: parking.park_from_broker(site.control, [dead]), "the first message has expired")
    first, *_ = queues.peek(site.control, dead)
    assert (first.id, first.origin) == ("c0", site.queue)


def test_an_ordered_queue_is_read_to_its_end_before_its_successor(site: Site) -> None:
    ordered = "limit: {concurrency: 1}"
    site.apply("{}", ordered)
    site.apply("{max_length: 100}", ordered)

    site.sync(timedelta(seconds=SEEN_WITHIN))
    site.send("early")
    site.sync(SWITCH_DELAY + MARGIN)
    assert not site.is_successor_read()

    site.control.broker.purge(site.queue)
    site.sync()
    assert site.is_successor_read()


def test_the_queue_of_a_former_name_stays_and_is_followed(site: Site) -> None:
    site.apply("{}")
    renaming.rename_processor(site.control, f"{site.network}/p", "q")
    site.sync(timedelta(hours=1))
    site.sync(timedelta(days=2))

    site.control.broker.publish([replace(site.outgoing("late"), queue=f"{site.network}.p.f")])
    site.sync(timedelta(minutes=1))
    assert site.ids(f"{site.network}.q.f") == ["late"]

    networks.delete(site.control, site.network, purge=True)
    assert not site.control.broker.depth([f"{site.network}.p.f", f"{site.network}.q.f"])


def test_commands_reach_the_messages_of_a_successor(site: Site) -> None:
    broker = site.control.broker
    other = f"{site.network}.p.f"
    site.apply("{}")
    site.send("first")
    site.apply("{max_length: 100}")
    site.sync(SWITCH_DELAY)
    for call_id in ("removed", "moved", "last"):
        site.send(call_id)

    until(lambda: broker.depth([site.queue])[site.queue].ready == 4, "all count")
    position = broker.locate("last", [site.queue])
    assert position
    assert (position.queue, position.ahead) == (site.queue, 3)

    assert broker.remove(site.queue, "removed")
    assert broker.move(site.queue, other, ids=["moved"]) == 1
    until(lambda: site.ids() == ["first", "last"], "the others are back")
    assert site.ids(other) == ["moved"]

    copies: list[Outgoing] = []
    broker.export([site.queue], copies.extend)
    assert {(copy.queue, copy.message.id) for copy in copies} == {
        (site.queue, "first"),
        (site.queue, "last"),
    }

    until(lambda: broker.depth([site.queue])[site.queue].ready == 2, "both are back")
    assert queues.purge(site.control, site.queue) == 2
    networks.delete(site.control, site.network, purge=True)
    assert not physical(broker).depth([site.queue, f"{site.queue}:~2"])
    assert site.control.store.queue_parts.read() == ({}, {})


def test_a_successor_of_a_killed_scheduler_with_other_limits_gets_no_messages(site: Site) -> None:
    raw = physical(site.control.broker)
    site.apply("{}")
    raw.declare([QueueSpec(name=f"{site.queue}:~2", max_length=7)])
    site.apply("{max_length: 100}")

    site.sync(SWITCH_DELAY)
    site.send("later")
    assert [message.id for message in raw.peek(f"{site.queue}:~3")] == ["later"]
    assert site.ids() == ["later"]


def test_a_new_caller_reaches_the_successor_at_once(
    site: Site, rabbit_url: str, management_url: str
) -> None:
    site.apply("{}")
    site.apply("{}", "queue: {max_length: 100}")
    queue = f"{site.network}.p.g"

    users = RabbitAccounts(rabbit_url, management_url)
    sockets = (f"{site.network}/p.g",)
    caller = Account(
        name=site.network,
        role=Role.CALLER,
        sockets=sockets,
        created_by="test",
        created_at=site.clock.now(),
    )
    users.put(caller, "secret")
    server = urlsplit(rabbit_url)
    url = (
        f"amqp://{caller.name}:secret@{server.hostname}:{server.port}{server.path}?exchange=socket"
    )
    try:
        with closing(open_broker(url)) as broker:
            broker.publish([replace(site.outgoing("own"), queue=f"{queue}:~2")])
    finally:
        users.delete(caller.name)
    assert site.ids(queue) == ["own"]


def test_new_limits_wait_for_the_upgrade_of_older_daemons(site: Site) -> None:
    site.apply("{}")
    store = site.control.store
    expires_at = micros(site.clock.now() + timedelta(seconds=30))
    with closing(sqlite3.connect(site.control.settings.state.removeprefix("sqlite:///"))) as db, db:
        db.execute(
            "INSERT INTO scheduler (holder, name, hostname, pid, release, heartbeat_at, expires_at)"
            " VALUES ('s#1', 's', 'h', 5, '0.1.0', 0, ?)",
            [expires_at],
        )

    def check(limits: str, target: str = "") -> None:
        new = parse(RECIPE % (site.network, target, limits))
        affected.check_queue_limits(site.control, diff(store.flows.spec(site.network), new))

    check("{}", "retry: 2")
    with pytest.raises(Refused, match="a change of `max_length` or `ttl` needs flowctl"):
        check("{ttl: 1h}")

    # The scheduler decides again: an older daemon may have started after the `apply`.
    with pytest.raises(Refused, match=site.queue):
        site.apply("{ttl: 1h}")
    assert store.queue_parts.read() == ({}, {})
