"""Versions of networks on both databases, also of changes that earlier releases recorded."""

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.limits import Scale
from flowctl.model.states import Desired
from flowctl.services.cluster import locks, processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import (
    networks,
    recipe_reading,
    recipes,
    renaming,
    restoring,
    undo,
    versions,
)
from flowctl.state.store import Store
from tests.conformance.test_state_released import released, released_url
from tests.servers.postgres import PostgresServer
from tests.support.accounts import Team
from tests.support.screen import StillClock
from tests.support.stores import shop

__all__ = ["released", "released_url"]  # fixtures


@contextmanager
def log_in(url: str, folder: Path) -> Iterator[Control]:
    """Log in as a user."""
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": url})
    settings.paths.make()
    with open_control(settings, name="test", clock=StillClock()) as control:
        yield control.for_user("cli", "flowctl test")


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    """A user of an empty store."""
    with log_in(state_url, tmp_path) as made:
        yield made


def numbers(control: Control, network: str = "shop", processor: str = "") -> list[int]:
    return [entry.version for entry in versions.list_versions(control, network, processor)]


def concurrency_at(control: Control, version: str) -> int:
    found = versions.spec(control, versions.address(control, version))
    assert found
    return found.processors[0].concurrency


def apply(control: Control, comment: str = "", **fields: object) -> None:
    spec = shop(**fields)
    planned = recipes.plan(control, recipe_reading.Recipe(spec=spec, source="shop.yaml"))
    recipes.apply(control.with_comment(comment), planned)


def test_each_change_of_a_recipe_makes_one_version(control: Control) -> None:
    apply(control, "first")
    processors.scale(control, "parse", "3")
    processors.request(control, "parse", Desired.PAUSED)
    processors.scale(control, "parse", "3")
    undo.undo(control, versions.list_versions(control, "shop")[0].id)
    assert numbers(control) == [3, 2, 1]
    assert [concurrency_at(control, f"shop@{number}") for number in (1, 2, 3)] == [1, 3, 1]
    assert versions.list_versions(control, "shop")[-1].comment == "first"
    assert numbers(control, processor="store") == [1]
    for missing in ("shop@4", "other@1"):
        with pytest.raises(NotFound, match=missing):
            versions.spec(control, versions.address(control, missing))


def test_a_deleted_network_is_restored(control: Control) -> None:
    apply(control)
    before = control.store.flows.spec("shop")
    networks.delete(control, "shop", force=True)
    assert numbers(control) == [2, 1]
    restoring.restore(control, "shop@1")
    assert control.store.flows.spec("shop") == before
    newest = versions.list_versions(control, "shop")[0]
    assert (newest.version, newest.action, newest.comment) == (3, "restore", "restored shop@1")


def test_processor_locked_by_another_user_is_not_restored(control: Control) -> None:
    apply(control)
    processors.scale(control, "parse", "3")
    ana = dataclasses.replace(control, author=Author(who="ana@host", interface="cli"))
    locks.lock(ana, "processor", "parse")
    with pytest.raises(Refused, match="processor parse is locked by ana@host"):
        restoring.restore(control, "shop@1")
    assert numbers(control) == [2, 1]
    restoring.restore(ana, "shop@1")


def test_autoscaling_is_not_part_of_a_version(control: Control, store: Store) -> None:
    def with_scale(most: int) -> tuple[ProcessorSpec, ...]:
        return tuple(replace(item, scale=Scale(min=1, max=most)) for item in shop().processors)

    apply(control)
    apply(control, processors=with_scale(3))
    apply(control, processors=with_scale(10))
    found = store.flows.processor("parse", "shop")
    store.flows.rewrite("shop", "parse", replace(found.spec, concurrency=8), receipt=None)
    assert [concurrency_at(control, f"shop@{number}") for number in (1, 2, 3)] == [1, 1, 8]
    for number, expected in ((2, 3), (1, 1)):  # within the bounds of version 2; version 1 has none
        restoring.restore(control, f"shop@{number}")
        assert processors.find(control, "parse").spec.concurrency == expected


def test_changes_by_earlier_releases_are_complete(control: Control, store: Store) -> None:
    """They insert rows without the new columns, and undo without differences."""
    from flowctl.state.db.drivers import Mode

    apply(control)
    for amount in ("2", "3", "4"):
        processors.scale(control, "parse", amount)
    undo.undo(control, versions.list_versions(control, "shop")[0].id)

    def forget() -> None:
        store._database.execute("UPDATE journal SET version = 0 WHERE version > 2")
        store._database.execute("UPDATE journal SET differences = '[]' WHERE undoes <> 0")

    store._database.run(forget, Mode.WRITE)
    assert [concurrency_at(control, f"shop@{number}") for number in (1, 2)] == [1, 2]
    processors.scale(control, "parse", "7")
    assert [concurrency_at(control, f"shop@{number}") for number in (1, 2, 3)] == [1, 2, 7]


def test_versions_have_the_names_of_their_time(control: Control) -> None:
    apply(control)
    before = control.store.flows.spec("shop")
    renaming.rename_processor(control, "shop/parse", "read")
    processors.scale(control, "read", "3")
    undo.undo(control, versions.list_versions(control, "shop")[1].id, force=True)
    undo.redo(control, versions.list_versions(control, "shop")[2].id)
    renaming.rename_network(control, "shop", "till")
    assert versions.spec(control, versions.address(control, "till@1")) == replace(
        before, name="till"
    )
    restoring.restore(control, "till@1")
    assert control.store.flows.spec("till").plugs == before.plugs


def test_versions_follow_a_renamed_network(control: Control, store: Store) -> None:
    from flowctl.state.db.drivers import Mode
    from flowctl.state.db.rows import update
    from flowctl.state.db.tables import NetworkRow
    from flowctl.state.networks.journal import follow_network

    apply(control)  # before the other network of that name, and after it
    apply(control, name="till")
    networks.delete(control, "till", force=True)
    processors.scale(control, "parse", "3")

    def rename() -> None:
        update(store._database, NetworkRow, [NetworkRow.name == "shop"], name="till")
        follow_network(store._database, "shop", "till")

    store._database.run(rename, Mode.WRITE)
    assert (numbers(control), sorted(numbers(control, "till"))) == ([], [1, 2, 3, 4])
    assert [concurrency_at(control, f"till@{number}") for number in (1, 3, 4)] == [1, 1, 3]
    restoring.restore(control, "till@3")
    assert control.store.flows.processor("parse", "till").spec.concurrency == 1


def test_the_version_in_effect_outlives_its_retention(control: Control) -> None:
    clock, day = control.clock, timedelta(days=1)
    assert isinstance(clock, StillClock)
    journal = control.store.journal
    for number in (2, 3, 4):
        apply(control, processors=tuple(replace(p, concurrency=number) for p in shop().processors))
        clock.pass_by(day.total_seconds())
    cut = clock.now() - 1.5 * day  # after version 2, before version 3
    assert control.store.retention.older("journal", cut) == 1
    assert journal.expire(cut) == 1
    assert numbers(control) == [3, 2]
    assert concurrency_at(control, "shop@2") == 3
    with pytest.raises(NotFound, match="shop@0"):
        versions.spec(control, versions.address(control, "shop@0"))
    networks.delete(control, "shop", force=True)
    assert journal.expire(clock.now()) == 1
    assert numbers(control) == [4, 3], "what was deleted just now can be restored"
    clock.pass_by(1)
    journal.expire(clock.now())
    assert numbers(control) == []


def test_changes_of_the_release_are_versions(
    released: Store, released_url: str, tmp_path: Path
) -> None:
    with log_in(released_url, tmp_path) as control:
        assert numbers(control) == [2, 1]
        assert [concurrency_at(control, f"shop@{number}") for number in (1, 2)] == [2, 3]
        restoring.restore(control, "shop@1")
        assert released.flows.processor("parse", "shop").spec.concurrency == 2
        assert numbers(control) == [3, 2, 1]


def test_an_undo_that_the_release_recorded_is_complete(control: Control, store: Store) -> None:
    from flowctl.state.db.drivers import Mode

    apply(control)
    processors.scale(control, "parse", "3")
    undo.undo(control, versions.list_versions(control, "shop")[0].id)
    sql = "UPDATE journal SET differences = '[]' WHERE undoes <> 0"
    store._database.run(lambda: store._database.execute(sql), Mode.WRITE)
    assert [concurrency_at(control, f"shop@{number}") for number in (1, 2, 3)] == [1, 3, 1]


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for role in (Role.VIEWER, Role.OPERATOR, Role.DEVELOPER):
        made.add(f"versions_{role}", role)
    yield made
    made.close()


def test_accounts_read_and_make_versions(team: Team, tmp_path: Path) -> None:
    with log_in(team.url("versions_developer"), tmp_path) as developer:
        apply(developer)
        apply(developer, processors=tuple(replace(p, timeout=5.0) for p in shop().processors))
        with log_in(team.url("versions_operator"), tmp_path) as operator:
            processors.scale(operator, "parse", "3")
            with pytest.raises(Denied):
                restoring.restore(operator, "shop@1")
        with log_in(team.url("versions_viewer"), tmp_path) as viewer:
            assert [entry.who for entry in versions.list_versions(viewer, "shop")] == [
                "versions_operator", "versions_developer", "versions_developer",
            ]  # fmt: skip
            assert concurrency_at(viewer, "shop@1") == 1
            with pytest.raises(Denied):
                restoring.restore(viewer, "shop@1")
        restoring.restore(developer, "shop@1")
        assert numbers(developer) == [4, 3, 2, 1]
