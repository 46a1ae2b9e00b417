"""Postgres limits an account to the copies that its pattern covers."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from flowctl.errors import Refused
from flowctl.model.cluster.access import Role
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

NETWORKS = ("shop", "shop--staging", "shop--pr-1", "web_shop", "web-shop")


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        for name in NETWORKS:
            stores.apply(made.owner, stores.shop(name=name))
        made.add("patterns_ci", Role.DEVELOPER, networks=("*--pr-*",))
        made.add("patterns_web", Role.DEVELOPER, networks=("web_shop",))
        yield made


@pytest.mark.parametrize(
    ("account", "network"), [("patterns_ci", "shop--pr-1"), ("patterns_web", "web_shop")]
)
def test_an_account_reads_only_what_its_limits_cover(
    team: Team, account: str, network: str
) -> None:
    for query in ("name FROM network", "network FROM socket", "network FROM event"):
        assert team.sql(account, f"SELECT DISTINCT {query}") == [(network,)]
    with team.store(account) as store:
        assert store.accounts.limited_networks() == (network,)


def test_only_a_deleted_copy_of_the_account_can_be_erased(team: Team) -> None:
    def erase(network: str) -> str:
        return f"SELECT flowctl_erase_copy('{network}')"

    team.add("patterns_all", Role.DEVELOPER)
    team.add("patterns_operator", Role.OPERATOR)
    for account, network in (
        ("patterns_ci", "shop--pr-1"),
        ("patterns_ci", "gone--staging"),
        ("patterns_all", "gone"),
        ("patterns_operator", "gone--pr-1"),
    ):
        with pytest.raises(Exception, match="may not erase"):
            team.sql(account, erase(network))
    team.sql("patterns_ci", erase("gone--pr-1"))


def test_a_store_of_an_environment_finds_only_its_copies(team: Team) -> None:
    store = team.owner.limit_to(["*--staging"])
    assert [network.name for network in store.flows.networks()] == ["shop--staging"]
    assert {event.network for event in store.events.list()} == {"shop--staging"}


def test_production_with_the_name_of_a_copy_stays_out_of_patterns(team: Team) -> None:
    team.add("patterns_developer", Role.DEVELOPER)
    team.add("patterns_eu", Role.DEVELOPER, networks=("shop--eu",))
    with team.store("patterns_developer") as store:
        with pytest.raises(Refused, match="account patterns_ci"):
            store.renaming.assign_environment("shop--pr-2", "")
        for name in ("shop--eu", "gone--eu"):
            store.renaming.assign_environment(name, "")
        stores.apply(store, stores.shop(name="shop--eu"))

    assert team.owner.limit_to(["*--eu"]).flows.networks() == []
    with pytest.raises(Exception, match="may not erase"):
        team.sql("patterns_developer", "SELECT flowctl_erase_copy('gone--eu')")
    with pytest.raises(Exception, match="row-level security"):
        team.sql("patterns_ci", "INSERT INTO counter VALUES ('production/shop--pr-1', 1)")

    with team.store("patterns_eu") as store:
        assert store.environments.marked() == {"shop--eu"}
    with team.store("patterns_developer") as store:
        store.renaming.assign_environment("gone--eu", "eu")
        assert store.environments.of("gone--eu") == "eu"
