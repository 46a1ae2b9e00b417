"""Postgres lets an account change the run-time schedules of the tasks that it may call."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest

from flowctl import App
from flowctl.base.config.settings import load
from flowctl.client.schedules import ScheduleClient
from flowctl.errors import Denied
from flowctl.model.cluster.access import Role
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import ScheduleFilter, StoredSchedule
from flowctl.services.calls import keyed_schedules
from flowctl.services.control import Control, LazyBroker
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.schedules.cron import Cron
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

NEW = keyed_schedules.NewSchedule("acme", Schedule(every=60, payload='{"a":1}'), ("tenant=acme",))
OF_TENANT = ScheduleFilter(network="shop", tags=("tenant=acme",))


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("web", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
    made.add("support", Role.OPERATOR, hides_payloads=True)
    made.add("mail", Role.OPERATOR, networks=("mail",))
    made.add("ana", Role.VIEWER)
    made.add("leader", Role.SCHEDULER)
    yield made
    made.close()


@pytest.fixture
def acting(team: Team, tmp_path: Path):
    @contextmanager
    def as_account(name: str) -> Iterator[Control]:
        with team.store(name) as store:
            yield Control(load({"FLOWCTL_HOME": str(tmp_path)}), store, LazyBroker(list))

    team.sql(OWNER, "DELETE FROM schedule RETURNING id")
    return as_account


def test_a_caller_manages_only_the_schedules_of_its_tasks(team: Team, acting) -> None:
    own, other = (team.owner.flows.socket(name, "shop") for name in ("parse.rows", "store.save"))
    with acting(OWNER) as control:
        keyed_schedules.save(control, other, NEW)
    with acting("web") as control:
        assert keyed_schedules.present_network(control, "shop") == "shop"
        keyed_schedules.save(control, own, NEW)
        keyed_schedules.save(control, own, NEW)
        with pytest.raises(Denied):
            keyed_schedules.save(control, other, NEW)
        assert [found.socket for found in keyed_schedules.find(control, OF_TENANT)] == [own.queue]
        client = ScheduleClient(App("shop"), lambda: nullcontext((control, "shop", None)))
        assert client.find(None, ())[0].next_at
        assert keyed_schedules.pause(control, OF_TENANT, paused=True) == 1
        assert keyed_schedules.delete(control, OF_TENANT) == 1
    assert team.sql(OWNER, "SELECT socket, paused FROM schedule") == [(other.queue, False)]


@pytest.mark.parametrize("name", ["web", "support"])
def test_no_sender_changes_a_declared_schedule(team: Team, acting, name: str) -> None:
    times = {"timed_at": stores.NOON, "handled_until": stores.NOON}
    declared = StoredSchedule(socket="shop.parse.rows", schedule=Schedule(every=5), **times)
    with acting(name) as control, pytest.raises(Denied):
        control.store.schedules.save(declared)
    team.owner.schedules.declare([declared], [declared.socket], term=0)
    assert team.sql(name, "UPDATE schedule SET paused = TRUE RETURNING id") == []
    assert team.sql(name, "DELETE FROM schedule RETURNING id") == []
    stores.wait_for_overlap(team.owner, declared.socket, [stores.NOON])
    assert team.sql(name, "DELETE FROM fire RETURNING schedule_id") == []
    assert len(team.sql(OWNER, "DELETE FROM fire RETURNING due_at")) == 1


def test_other_roles_keep_their_limits(team: Team, acting) -> None:
    socket = team.owner.flows.socket("parse.rows", "shop")
    with acting("support") as control:
        keyed_schedules.save(control, socket, NEW)
        assert [one.schedule.payload for one in keyed_schedules.find(control, OF_TENANT)] == [""]
    for name, visible in (("ana", 1), ("mail", 0)):
        with acting(name) as control:
            assert len(keyed_schedules.find(control, OF_TENANT)) == visible
            with pytest.raises(Denied):
                keyed_schedules.delete(control, OF_TENANT)


def test_the_account_of_a_scheduler_fires_them(team: Team, acting, monkeypatch) -> None:
    monkeypatch.setattr("schedulerd.schedules.cron.publish", lambda *_: None)
    with acting("web") as control:
        socket = team.owner.flows.socket("parse.rows", "shop")
        saved = keyed_schedules.save(control, socket, NEW)
    with acting("leader") as control:
        assert Cron(control, FlowCache(control), 0).fire(saved.check_at) == 1
    with acting("web") as control:
        assert keyed_schedules.delete(control, OF_TENANT) == 1
    assert team.sql(OWNER, "SELECT count(*) FROM fire") == [(0,)]
