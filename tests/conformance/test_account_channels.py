"""Only accounts for all networks see the channels for alerts, and only administrators change them."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Denied
from flowctl.features.alerts.services import stored_channels
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.journal import Author
from flowctl.services.access import secret_values
from flowctl.services.control import Control, open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

RECIPIENT = "layoffs@example.org"
TABLES = ("alert_channel", "alert", "event", "journal")


@contextmanager
def logged_in(team: Team, name: str, home: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(home)})
    with open_control(replace(settings, state=team.url(name)), name="test") as control:
        yield replace(control, author=Author(who=name, interface="cli"))


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer, home: Path) -> Iterator[Team]:
    """A cluster with a failing channel of the network `hr`."""
    with closing(Team(shared_postgres)) as made:
        made.add("shop_admin", Role.ADMIN, networks=("shop",))
        made.add("all_dev", Role.DEVELOPER)
        made.add("all_admin", Role.ADMIN)
        with logged_in(made, "all_admin", home) as control:
            secret_values.new_key(control)
            url = f"smtp://127.0.0.1?to={RECIPIENT}#network=hr"
            stored_channels.set_channel(control, "mail", url)
        made.owner.alerts.change([failing_channel()], [])
        yield made


def failing_channel() -> Alert:
    return Alert(
        rule="adaptor-failing", kind="adaptor", network="", object="mail", at=stores.NOON,
        severity="warning", value=31, sentence=f"the server refuses {RECIPIENT}",
    )  # fmt: skip


@pytest.mark.parametrize("table", TABLES)
def test_no_table_shows_the_recipient_to_a_limited_account(team: Team, table: str) -> None:
    query = f"SELECT t::text FROM {table} AS t"
    assert RECIPIENT in str(team.sql("all_dev", query))
    assert RECIPIENT not in str(team.sql("shop_admin", query))


def test_a_limited_account_is_refused_the_list(team: Team, home: Path) -> None:
    with logged_in(team, "shop_admin", home) as control, pytest.raises(Denied, match="limited"):
        stored_channels.list_channels(control)
    with logged_in(team, "all_dev", home) as control:
        assert [channel.name for channel in stored_channels.list_channels(control)] == ["mail"]


@pytest.mark.parametrize("name", ["all_dev", "shop_admin"])
def test_others_cannot_change_a_channel_by_sql(team: Team, name: str) -> None:
    statements = ["UPDATE alert_channel SET encrypted = 'x'", "DELETE FROM alert_channel"]
    assert list(team.refusals(name, statements)) == statements


def test_an_administrator_gives_channels_the_new_key(team: Team, home: Path) -> None:
    (before,) = team.sql(OWNER, "SELECT key_id FROM alert_channel")
    with logged_in(team, "all_admin", home) as control:
        secret_values.new_key(control)
    with logged_in(team, "all_dev", home) as control, pytest.raises(Denied, match="a channel"):
        secret_values.reencrypt(control)
    with logged_in(team, "all_admin", home) as control:
        newest, _ = secret_values.reencrypt(control)
    assert team.sql(OWNER, "SELECT key_id FROM alert_channel") == [(newest,)] != [before]
