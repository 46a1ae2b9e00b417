"""Installations on the same servers leave the roles and RabbitMQ users of each other alone."""

import io
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import Conflict, Denied, Refused
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.host_passwords import READY, PasswordChange
from flowctl.model.cluster.access import Role
from flowctl.services.access import accounts
from flowctl.services.control import Control, open_control
from flowctl.services.maintenance import database
from flowctl.services.networks import renaming
from flowctl.state.accounts import account_sql
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

NAME = "neighbour"


@dataclass
class Installation:
    """A database and a virtual host."""

    team: Team
    broker: str
    management: str
    home: Path

    @contextmanager
    def control(self) -> Iterator[Control]:
        """Open a control of the owner."""
        urls = {"FLOWCTL_STATE": self.team.url(f"{OWNER}:unchecked"), "FLOWCTL_BROKER": self.broker}
        with open_control(load({"FLOWCTL_HOME": str(self.home), **urls})) as control:
            yield control.for_user("cli")

    def add(self, name: str = NAME, role: Role = Role.OPERATOR, *networks: str) -> None:
        """Add an account."""
        with self.control() as control:
            accounts.add(control, accounts.new(control, name, role, networks), self.management)

    def restore(self, original: Installation) -> None:
        """Replace the content with that of another installation."""
        dump = io.BytesIO()
        original.team.owner.dumps.dump(dump.write)
        lines = iter(dump.getvalue().decode().splitlines())
        self.team.owner.dumps.restore(lines, "dump", replace=True)

    def login(self) -> Any:
        """Return everything about the account that its logins at both servers depend on."""
        role = self.team.superuser(
            "SELECT rolcanlogin, rolpassword, shobj_description(oid, 'pg_authid'),"
            " has_database_privilege(oid, current_database(), 'CONNECT'),"
            " has_table_privilege(oid, 'processor', 'SELECT'),"
            " (SELECT array_agg(setdatabase) FROM pg_db_role_setting WHERE setrole = oid)"
            f" FROM pg_authid WHERE rolname = '{NAME}'"
        )
        return role, RabbitAccounts(self.broker, self.management).save(NAME)

    def problems(self) -> list[tuple[str, str]]:
        """Return what `flowctl doctor` finds about accounts."""
        with self.control() as control:
            return list(accounts.problems(control, self.management))


@pytest.fixture(scope="module")
def brokers(shared_rabbit: RabbitServer) -> Iterator[tuple[str, str]]:
    shared_rabbit.manage()
    with shared_rabbit.virtual_host():
        first = shared_rabbit.url
        with shared_rabbit.virtual_host():
            yield first, shared_rabbit.url
    shared_rabbit.unmanage()


@pytest.fixture
def both(
    shared_postgres: PostgresServer,
    shared_rabbit: RabbitServer,
    brokers: tuple[str, str],
    tmp_path: Path,
) -> Iterator[list[Installation]]:
    """An installation with an account, and an empty one in an older database."""
    management = shared_rabbit.manage()
    with ExitStack() as stack:
        teams = [stack.enter_context(closing(Team(shared_postgres))) for _ in brokers]
        stack.callback(RabbitAccounts(brokers[0], management).delete, NAME)
        found = [
            Installation(team, broker, management, tmp_path)
            for team, broker in zip(reversed(teams), brokers, strict=True)
        ]
        for team in teams:
            team.superuser(f"REVOKE CONNECT ON DATABASE {team.database} FROM PUBLIC")
        stores.apply(found[0].team.owner, stores.shop())
        found[0].add(NAME, Role.OPERATOR, "shop")
        yield found


def promote(control: Control, management: str) -> object:
    account = structs.replace(accounts.find(control, NAME), role=Role.ADMIN, networks=())
    return accounts.update(control, account, management)


def renew(control: Control, management: str) -> object:
    return accounts.renew_password(control, NAME, management)


CHANGES: list[Callable[[Control, str], object]] = [promote, renew]


def test_a_copy_does_not_change_the_original(
    both: list[Installation], monkeypatch: pytest.MonkeyPatch
) -> None:
    original, copy = both
    monkeypatch.setenv("FLOWCTL_MANAGEMENT", copy.management)
    before = original.login()
    copy.restore(original)
    copy.restore(original)  # now with accounts to replace
    assert original.team.database in copy.problems()[0][0]
    with copy.control() as control:
        for change in CHANGES:
            with pytest.raises(
                Conflict, match=f"installation in database {original.team.database}"
            ):
                change(control, copy.management)
        with pytest.raises(Denied, match="belongs to the installation"):
            control.store.accounts.set_password(NAME, "other")
        assert NAME in renaming.rename_network(control, "shop", "market")
        assert "kept" in accounts.delete(control, NAME, copy.management)
    with pytest.raises(psycopg2.OperationalError, match="permission denied"):
        copy.team.sql(NAME, "SELECT 1")
    with pytest.raises(Conflict):
        copy.add()
    copy.restore(original)
    with copy.control() as control:
        database.drop(control)
    assert original.login() == before
    assert not original.problems()


def test_another_database_server_may_share_the_broker(both: list[Installation]) -> None:
    original, other = both
    original.team.owner.accounts.delete(NAME)  # as if its role were on another server
    before = original.login()[1]
    with pytest.raises(Conflict, match="installation in virtual host"):
        other.add()
    assert other.team.owner.accounts.find(NAME) is None
    other.team.add(NAME)  # as restored from a backup
    with other.control() as control:
        for change in CHANGES:
            with pytest.raises(Conflict, match="installation in virtual host"):
                change(control, other.management)
        assert "kept" in accounts.delete(control, NAME, other.management)
    assert original.login()[1] == before


def test_the_original_keeps_control_of_a_role_that_a_copy_uses(both: list[Installation]) -> None:
    original, copy = both
    copy.restore(original)
    original.restore(original)
    with original.control() as control:
        for change in CHANGES:
            change(control, original.management)
        assert "kept without a login" in accounts.delete(control, NAME, original.management)
    with pytest.raises(psycopg2.OperationalError, match="not permitted to log in"):
        copy.team.sql(NAME, "SELECT 1")
    original.add()
    assert original.team.sql(NAME, "SELECT count(*) FROM network") == [(1,)]


def test_a_copy_takes_over_the_roles_of_a_dropped_original(both: list[Installation]) -> None:
    original, copy = both
    copy.restore(original)
    original.team.owner.drop()
    assert copy.team.sql(NAME, "SELECT count(*) FROM network") == [(1,)]
    copy.team.owner.accounts.set_password(NAME, "other")
    original.restore(copy)
    assert original.team.owner.accounts.manager(NAME) == f"database {copy.team.database}"


def test_roles_of_an_earlier_version_belong_to_their_creator(both: list[Installation]) -> None:
    original, copy = both
    original.team.superuser(f"COMMENT ON ROLE {NAME} IS '{account_sql.ROLE_MARK}'")
    before = original.login()
    copy.restore(original)
    copy.team.owner.drop()
    assert original.login() == before


def test_host_passwd_does_not_lock_out_another_installation(both: list[Installation]) -> None:
    original, copy = both
    original.team.add("neighbour_agent", Role.AGENT)
    copy.restore(original)
    with copy.control() as control:
        change = PasswordChange(
            control, print, account="neighbour_agent", management=copy.management
        )
        with pytest.raises(Conflict, match="belongs to the installation"):
            change.check([])
        with pytest.raises(Refused, match=f"also serves database .*{original.team.database}"):
            PasswordChange(control, print, management=copy.management).check_all_reached(
                [HostOutcome("h", READY, agent="h")]
            )


def test_accounts_are_added_at_the_same_time(both: list[Installation]) -> None:
    first = both[1]  # the rules are not installed yet
    names = [f"{NAME}{number % 4}" for number in range(6)]
    with ThreadPoolExecutor(len(names)) as pool:
        errors = [job.exception() for job in [pool.submit(first.add, name) for name in names]]
    assert [type(error) for error in errors if error] == [Conflict, Conflict]
    users = RabbitAccounts(first.broker, first.management)
    for name in set(names):
        assert users.save(name)
        users.delete(name)


def test_the_permissions_of_accounts_follow_a_renamed_network(
    both: list[Installation], monkeypatch: pytest.MonkeyPatch
) -> None:
    original = both[0]
    monkeypatch.setenv("FLOWCTL_MANAGEMENT", original.management)
    with original.control() as control:
        assert not renaming.rename_network(control, "shop", "market")
        assert "market" in original.login()[1].permissions["write"]
        assert not original.problems()
        control.store.renaming.network(
            "market", "shop", []
        )  # as a developer, who cannot change users
    ((problem, remedy),) = original.problems()
    assert NAME in problem
    assert "flowctl user update" in remedy


def test_the_owner_needs_admin_option_from_postgres_16_on(both: list[Installation]) -> None:
    original = both[0]
    team, has_option = original.team, f"SELECT pg_has_role('{NAME}', 'MEMBER WITH ADMIN OPTION')"
    assert team.sql(OWNER, has_option) == [(True,)]
    team.superuser(f"REVOKE {NAME} FROM {OWNER} CASCADE")  # as an earlier version left it
    team.sql(OWNER, "COMMENT ON FUNCTION flowctl_may IS 'older rules'")
    team.owner.migrate()
    if int(team.superuser("SHOW server_version_num")) >= 160000:
        before = original.login()
        with original.control() as control, pytest.raises(Denied, match="ADMIN OPTION") as error:
            accounts.delete(control, NAME, original.management)
        assert original.login() == before
        assert original.problems()[0][1] == error.value.remedy
        team.superuser(error.value.remedy.partition(": ")[2])
    assert team.sql(OWNER, has_option) == [(True,)]
    with original.control() as control:
        assert not accounts.delete(control, NAME, original.management)
    assert original.login() == ("", None)


def test_a_limited_account_finds_its_queues_without_a_scheduler(both: list[Installation]) -> None:
    with both[0].control() as control:
        assert "shop.parse.rows" in control.broker.depth(["shop.parse.rows"])
