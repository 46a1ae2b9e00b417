"""The account of the HTTP API acts for the users of tokens."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from msgspec import json

from flowctl.base.config.settings import load
from flowctl.errors import Denied, Refused
from flowctl.model.cluster.access import Role, Token
from flowctl.model.cluster.queue_requests import QueueAction, QueueRequest
from flowctl.model.cluster.requests import RequestKind
from flowctl.services import change_log
from flowctl.services.access import accounts, tokens
from flowctl.services.cluster import locks, processors
from flowctl.services.control import Control, open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

QUEUE = "shop.store.save"


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("webapi", Role.API)
    made.add("webperson", Role.OPERATOR)
    yield made
    made.close()


@contextmanager
def open_as_server(team: Team, folder: Path, account: str = "webapi") -> Iterator[Control]:
    """Open a control as `flowctl serve` does."""
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": team.url(account)})
    settings.paths.make()
    with open_control(settings) as control:
        yield control


def user(control: Control, name: str, role: Role) -> Control:
    """Return the control for the user of a token."""
    token = Token(
        name=name, role=role, networks=(), created_by="", created_at=stores.NOON, expires_at=None
    )
    return control.limit_to(token).for_user("api", "test")


def test_api_account_verifies_other_logins(team: Team, tmp_path: Path) -> None:
    with open_as_server(team, tmp_path / "owner", OWNER) as control:
        made, secret = tokens.add(control, "shop", Role.VIEWER)
    with open_as_server(team, tmp_path / "api") as control:
        accounts.check_logins_possible(control)
        assert tokens.check(control, secret) == made
        assert accounts.find(control, "webperson").role is Role.OPERATOR
        with pytest.raises(Denied):
            tokens.delete(control, "shop")
    with (
        open_as_server(team, tmp_path / "person", "webperson") as control,
        pytest.raises(Denied) as error,
    ):
        accounts.check_logins_possible(control)
    assert "role api" in error.value.remedy


def test_locks_and_the_history_name_the_tokens(team: Team, tmp_path: Path) -> None:
    with open_as_server(team, tmp_path) as control:
        ana, bo = (user(control, name, Role.OPERATOR) for name in ("ana", "bo"))
        assert locks.lock(ana, "processor", "shop/parse").locked_by == "ana (token)"
        processors.scale(ana, "shop/parse", "2")
        with pytest.raises(Refused, match="locked by ana"):
            processors.scale(bo, "shop/parse", "3")
        with pytest.raises(Denied):
            locks.unlock(bo, "processor", "shop/parse", force=True)
        locks.unlock(user(control, "chief", Role.ADMIN), "processor", "shop/parse", force=True)
        processors.scale(bo, "shop/parse", "3")
        found = [(entry.who, entry.action) for entry in change_log.history(control)]
    assert sorted(found[:4]) == [
        ("ana (token)", "lock"), ("ana (token)", "scale"), ("bo (token)", "scale"),
        ("chief (token)", "unlock"),
    ]  # fmt: skip


def test_a_purge_is_in_the_history_once(team: Team, tmp_path: Path) -> None:
    team.sql(OWNER, "DELETE FROM journal")
    request = QueueRequest(act=QueueAction.PURGE, network="shop", queues=(QUEUE,))
    with open_as_server(team, tmp_path) as control:
        ana = user(control, "ana", Role.OPERATOR)
        number = change_log.note(ana, "purge", "", (f"queue/{QUEUE}",), "", network="shop")
        stores.add_request(ana.store, RequestKind.QUEUE, json.encode(request).decode())
        ana.store.journal.record_result(number, "1 message deleted")
    assert [entry.who for entry in team.owner.journal.entries()] == ["ana (token)"]


def test_grants_of_an_earlier_version_exclude_the_api_role(team: Team) -> None:
    """Its account would have no right at all."""
    team.sql(OWNER, "ALTER FUNCTION flowctl_rights_of(account) RENAME TO newer")
    team.sql(
        OWNER,
        "CREATE FUNCTION flowctl_rights_of(account) RETURNS text[] LANGUAGE sql"
        " AS $$ SELECT CASE $1.role WHEN 'api' THEN NULL ELSE newer($1) END $$",
    )
    try:
        with pytest.raises(Refused, match="does not know the role api") as error:
            team.add("weblate", Role.API)
        assert "flowctl db migrate" in error.value.remedy
        assert team.owner.accounts.find("weblate") is None
        team.add("weblate", Role.VIEWER)
    finally:
        team.sql(OWNER, "DROP FUNCTION flowctl_rights_of(account)")
        team.sql(OWNER, "ALTER FUNCTION newer(account) RENAME TO flowctl_rights_of")
