"""A new network inherits no rights in a deleted one of its name; `undo` returns them."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Refused
from flowctl.model.cluster.access import Right, Role
from flowctl.services.access import tokens
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, recipe_reading, recipes, restoring, undo
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.screen import home, shop


def create(control: Control, name: str = "shop") -> str:
    """Create a network, and return the warnings of its plan."""
    planned = recipes.plan(
        control, recipe_reading.from_values(shop(["parse"]) | {"network": name}, "t")
    )
    recipes.apply(control, planned)
    return " ".join(planned.warnings)


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with home(tmp_path) as made:
        own = made.control.for_user("cli")
        create(own, "mail")
        create(own)
        tokens.add(own, "both", Role.OPERATOR, ["shop", "mail"])
        tokens.add(own, "caller", Role.CALLER, sockets=["shop/parse.do"])
        tokens.add(own, "only", Role.OPERATOR, ["shop"])
        networks.delete(own, "shop")
        yield own


def valid_in(control: Control, network: str) -> list[str]:
    return [
        token.name
        for token in tokens.list_tokens(control)
        if token.may(Right.SEND, network) or f"{network}/parse.do" in token.sockets
    ]


def test_a_new_network_ends_the_rights_and_its_plan_names_them(control: Control) -> None:
    assert "token both, token caller, token only" in create(control)
    assert valid_in(control, "shop") == []
    assert valid_in(control, "mail") == ["both"]


def test_undo_returns_a_network_with_its_rights(control: Control) -> None:
    undo.undo(control)
    assert create(control, "other") == ""
    assert valid_in(control, "shop") == ["both", "caller", "only"]


def test_a_token_follows_only_the_socket_that_was_renamed(control: Control) -> None:
    control.store.tokens.follow_sockets("shop/parse.d", "shop/parse.x")
    assert tokens.list_tokens(control)[1].sockets == ("shop/parse.do",)
    control.store.tokens.follow_sockets("shop/parse.do", "shop/other.go")
    assert tokens.list_tokens(control)[1].sockets == ("shop/other.go",)


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    yield made
    made.close()


@contextmanager
def login(team: Team, name: str, folder: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": team.url(name)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        yield control.for_user("cli")


def test_only_an_administrator_ends_the_rights_of_accounts(team: Team, tmp_path: Path) -> None:
    team.add("former_admin", Role.ADMIN)
    team.add("former_dev", Role.DEVELOPER)
    team.add("former_team", Role.DEVELOPER, networks=("shop",))
    with login(team, "former_team", tmp_path) as control:  # it continues its own network
        assert create(control) == ""
        assert control.limits() == ("shop",)
    with login(team, OWNER, tmp_path) as control:
        tokens.add(control, "web", Role.OPERATOR, ["shop"])
        networks.delete(control, "shop")
    with (
        login(team, "former_dev", tmp_path) as control,
        pytest.raises(Refused, match="former_team"),
    ):
        create(control)
    with login(team, "former_admin", tmp_path) as control:
        assert "account former_team, token web" in create(control)
        assert valid_in(control, "shop") == []
    assert team.sql("former_team", "SELECT name FROM network") == []


def identity(control: Control, name: str = "shop") -> set[str]:
    """Return what the keys and the files of a network depend on."""
    store = control.store
    scope = store.flows.socket("parse.do", name).scope_of_keys
    return {scope, store.renaming.history().network_scope(name), store.flows.network(name).id}


@pytest.mark.slow
def test_only_a_returning_network_has_the_keys_and_files_of_a_deleted_one(
    team: Team, tmp_path: Path
) -> None:
    team.add("returning_dev", Role.DEVELOPER)
    with login(team, "returning_dev", tmp_path) as control:
        create(control, "mail")
        create(control)
        bystander, first = identity(control, "mail"), identity(control)
        networks.delete(control, "shop")
        deletion = control.store.journal.entries()[0]

        create(control)
        second = identity(control)
        assert first.isdisjoint(second)

        networks.delete(control, "shop")
        restoring.restore(control, "shop@1")
        assert identity(control) == second

        networks.delete(control, "shop")
        undo.undo(control, deletion.id)
        assert identity(control) == first

        networks.delete(control, "shop")
        create(control)
        assert identity(control).isdisjoint(first | second)
        assert identity(control, "mail") == bystander
