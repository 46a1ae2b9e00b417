"""Accounts and tokens keep reading the earlier calls of what was renamed; heirs of a name do not."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import UNKNOWN_SENDER
from flowctl.model.cluster.access import Role
from flowctl.services.access import tokens
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, renaming, undo
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.api import Api
from tests.support.cluster import Cluster

EARLY, LATE = "e" * 32, "f" * 32


def record(control: Control, call_id: str) -> None:
    now = control.clock.now()
    commit = stores.finished_commit(
        call_id, received_at=now, finished_at=now, sender=UNKNOWN_SENDER
    )
    control.store.traffic.recorder.commit([commit])


def rename_and_reuse(control: Control) -> None:
    """Record a call of `shop/parse.rows`, rename both, and record one in a new network with these names."""
    record(control, EARLY)
    renaming.rename_processor(control, "shop/parse", "read")
    renaming.rename_network(control, "shop", "market")
    stores.apply(control.store, stores.shop())
    record(control, LATE)


def listed(store: Store) -> list[str]:
    return stores.ids(store.traffic.calls.page(CallFilter())[0])


@contextmanager
def opened(folder: Path, state: str) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": state})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        stores.migrate(control.store)
        stores.apply(control.store, stores.shop())
        yield control.for_user("cli")


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    yield made
    made.close()


@pytest.fixture(params=["sqlite", "postgres"])
def control(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Control]:
    is_file = request.param == "sqlite"
    state = f"sqlite:///{tmp_path}/a.db" if is_file else request.getfixturevalue("team").url(OWNER)
    with opened(tmp_path, state) as made:
        yield made


def test_a_limited_store_follows_the_network(control: Control) -> None:
    rename_and_reuse(control)
    renamed, heir = (control.store.limit_to([name]) for name in ("market", "shop"))
    assert (listed(renamed), listed(heir)) == ([EARLY], [LATE])
    assert renamed.traffic.calls.result(EARLY).body == b"1"
    with pytest.raises(NotFound):
        heir.traffic.calls.result(EARLY)
    assert "read" in {event.object for event in renamed.events.list()}
    assert "read" not in {event.object for event in heir.events.list()}


def test_a_renamed_network_inherits_no_rights_in_a_deleted_one(control: Control) -> None:
    stores.apply(control.store, stores.shop(name="mail"))
    tokens.add(control, "web", Role.VIEWER, ["mail"])
    networks.delete(control, "mail")
    renaming.rename_network(control, "shop", "mail")
    assert tokens.list_tokens(control)[0].networks == ("mail~deleted",)


def delete_and_reuse(control: Control, way: str) -> None:
    """Record a call of `shop`, delete it, give its name to another network, and record a call of that one."""
    record(control, EARLY)
    networks.delete(control, "shop")
    stores.apply(control.store, stores.shop(name="shop" if way == "apply" else "mail"))
    if way == "rename":
        renaming.rename_network(control, "mail", "shop")
    record(control, LATE)


@pytest.mark.parametrize("way", ["apply", "rename"])
@pytest.mark.slow
def test_a_limited_store_reads_nothing_of_a_deleted_network(control: Control, way: str) -> None:
    delete_and_reuse(control, way)
    heir = control.store.limit_to(["shop"])
    assert (listed(heir), sorted(listed(control.store))) == ([LATE], [EARLY, LATE])
    assert "delete" not in {entry.action for entry in heir.journal.entries()}
    assert "delete" in {entry.action for entry in control.store.journal.entries()}


def test_an_undone_deletion_returns_the_records(control: Control) -> None:
    record(control, EARLY)
    networks.delete(control, "shop")
    undo.undo(control, control.store.journal.entries()[0].id)
    assert listed(control.store.limit_to(["shop"])) == [EARLY]


def test_accounts_read_nothing_of_a_deleted_network(team: Team, tmp_path: Path) -> None:
    with opened(tmp_path, team.url(OWNER)) as control:
        delete_and_reuse(control, "rename")
    team.add("next_viewer", networks=("shop",))
    team.add("next_caller", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
    for name in ("next_viewer", "next_caller"):
        for query in ("SELECT id FROM call", "SELECT call_id FROM result"):
            assert team.sql(name, query) == [(LATE,)]
    assert team.sql("next_viewer", "SELECT action FROM journal") == [("rename",)]


def test_accounts_follow_the_network_and_the_socket(team: Team, tmp_path: Path) -> None:
    def add(prefix: str) -> None:
        team.add(f"{prefix}_viewer", networks=("shop",))
        team.add(f"{prefix}_caller", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))

    with opened(tmp_path, team.url(OWNER)) as control:
        add("first")
        rename_and_reuse(control)
        add("heir")
    for role in ("viewer", "caller"):
        for query in ("SELECT id FROM call", "SELECT call_id FROM result"):
            assert team.sql(f"first_{role}", query) == [(EARLY,)]
            assert team.sql(f"heir_{role}", query) == [(LATE,)]


@pytest.mark.slow
def test_tokens_read_the_results_of_earlier_calls(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)

    def add(control: Control, prefix: str) -> list[str]:
        viewer = tokens.add(control, f"{prefix}_viewer", Role.VIEWER, ["shop"])
        caller = tokens.add(control, f"{prefix}_caller", Role.CALLER, sockets=["shop/parse.rows"])
        return [viewer[1], caller[1]]

    with opened(tmp_path, cluster.settings.state) as control:
        first = add(control, "first")
        rename_and_reuse(control)
        heirs = add(control, "heir")
    api = Api(cluster)
    try:
        for call, readers in ((EARLY, first), (LATE, heirs)):
            path = f"/v1/calls/{call}/result"
            assert [token for token in first + heirs if api("GET", path, token).ok] == readers
        (call,) = api("GET", "/v1/calls", first[0]).json()["items"]
        assert call["id"] == EARLY
    finally:
        api.stop()
