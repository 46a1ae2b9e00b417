"""What an account that is limited to a network can do where it is connected with others."""

import json
from collections.abc import Iterator
from pathlib import Path

import psycopg2
import pytest

from flowctl.base.config.settings import load
from flowctl.errors import FlowError, StateDenied
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.services.calls import calls
from flowctl.services.control import open_control
from flowctl.services.repairs import retry_checks
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.stores import apply, call, processor, shop


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    made.add("shop_ana", Role.DEVELOPER, networks=("shop",))
    apply(made.owner, NetworkSpec(name="billing", processors=(processor("price", "total"),)))
    apply(made.owner, shop())
    yield made
    made.close()


@pytest.mark.parametrize(
    "ends", [("parse.rows", "billing/price.total"), ("billing/price.total", "store.save")]
)
def test_limited_account_cannot_link_networks_by_recipe_or_sql(
    team: Team, ends: tuple[str, str]
) -> None:
    source, target = ends
    with team.store("shop_ana") as store, pytest.raises(FlowError):
        apply(store, shop(plugs=(PlugSpec(source=source, target=target),)))
    spec = json.dumps({"source": source, "target": target})
    with pytest.raises(psycopg2.Error, match="row-level security"):
        team.sql("shop_ana", "UPDATE plug SET spec = %s WHERE network = 'shop'", spec)


def test_limited_account_cannot_remove_objects_linked_to_other_networks(team: Team) -> None:
    plug = PlugSpec(source="shop/parse.rows", target="receipt.line")
    desk = NetworkSpec(name="desk", processors=(processor("receipt", "line"),), plugs=(plug,))
    apply(team.owner, desk)
    other = shop(processors=(processor("parse", "tick"), processor("store", "save")), plugs=())
    with team.store("shop_ana") as store:
        for act in (
            lambda: store.flows.delete_network("shop"),
            lambda: store.renaming.processor("shop", "parse", "read"),
            lambda: apply(store, other),
        ):
            with pytest.raises(StateDenied, match=r"shop/parse\.rows .* plug of another network"):
                act()
        apply(store, shop(processors=(processor("parse", "rows"), processor("store", "save"))))
    assert [socket.name for socket in team.owner.flows.sockets("shop")] == [
        "parse.rows", "store.save",
    ]  # fmt: skip


def test_every_account_sees_the_runs_it_cancelled(team: Team, tmp_path: Path) -> None:
    """Workers drop their messages, so a retry would lose the dead letters."""
    run = RunId("cancelled")
    with team.store("shop_ana") as store:
        store.traffic.cancels.cancel_run(run)
        store.traffic.cancels.cancel(CallId("queued"))
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(OWNER)})
    settings.paths.make()
    failed = [call("a", run_id=run), call("b", run_id=run, network="billing"), call("c")]
    with open_control(settings, name="test") as control:
        left, ended = retry_checks.by_cancelled_run(control, failed)
        assert ([found.id for found in left], [found.id for found in ended]) == (["b", "c"], ["a"])
        assert calls.is_dropped(control, [CallId("queued")])
        assert not calls.is_dropped(control, [CallId("other")])
