"""Accounts of a scheduler and of the HTTP API are enough for counting calls and serving the metrics."""

from collections import Counter
from collections.abc import Iterator

import pytest

from flowctl.model.calls.call_events import Mark
from flowctl.model.cluster.access import Role
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

PLACE, GONE = ("shop", "parse"), ("shop", "removed")


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for role in (Role.SCHEDULER, Role.API, Role.VIEWER):
        made.add(f"metrics_{role}", role)
    yield made
    made.close()


def count(store: Store) -> None:
    """Store totals as the leading scheduler does, and delete those of a removed processor."""
    lease = store.scheduling.acquire("leader", 60)
    assert lease is not None
    totals = {PLACE: Counter(finished=2), GONE: Counter(finished=1)}
    for _ in range(2):
        store.call_totals.record(totals, Mark(1, 2), term=lease.term)
    store.call_totals.forget(store.call_totals.read(), [GONE])


def test_a_scheduler_learns_sends_and_a_viewer_only_reads_them(team: Team) -> None:
    stores.apply(team.owner, stores.shop())
    sender, receiver, former = (socket.id for socket in team.owner.flows.sockets("shop"))
    with team.store("metrics_scheduler") as store:
        store.learned_sends.record({(sender, receiver): 1, (sender, former): 1}, ())
        store.learned_sends.record(
            {(sender, receiver): 2, (sender, "unseen"): 2}, [(sender, former)]
        )
        assert store.learned_sends.senders(["unknown"]) == {}
    with team.store("metrics_viewer") as store:
        database = store.learned_sends.database
        change = f"UPDATE counter SET value = 0 WHERE name = 'sends/{sender}/{receiver}'"
        database.run(lambda: database.execute(change), Mode.WRITE)
        assert store.learned_sends.read() == {(sender, receiver): 2}


def test_a_scheduler_counts_and_the_api_reads(team: Team) -> None:
    with team.store("metrics_scheduler") as store:
        count(store)
        assert store.call_totals.mark() == Mark(1, 2)
    with team.store("metrics_api") as store:
        assert store.call_totals.read() == {PLACE: Counter(finished=2)}
    with team.store("metrics_viewer") as store:
        assert store.call_totals.read() == {}
