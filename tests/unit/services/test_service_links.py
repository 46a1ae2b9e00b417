"""Plugs between networks: who may add them, and what private runs do without them."""

from pathlib import Path

import pytest
from msgspec import structs

from flowctl.cli import app as shell
from flowctl.errors import Denied, NotFound, Refused
from flowctl.features.monitoring.services import queue_rates
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Role, Token
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, SocketSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.services import change_log
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.editing import copies
from flowctl.services.local import run_recipe
from flowctl.services.networks import plugs, recipe_reading, recipes, renaming, sockets, undo
from flowctl.services.queues import queues
from tests.support.stores import NOON, apply, processor, shop

TO = PlugSpec(source="parse.rows", target="billing/price.total")
BACK = PlugSpec(source="billing/price.total", target="store.save")


@pytest.fixture
def control(control: Control) -> Control:
    """Add both networks, without plugs between them."""
    apply(control.store, NetworkSpec(name="billing", processors=(processor("price", "total"),)))
    apply(control.store, shop(plugs=()))
    return control


def link(control: Control, plug: PlugSpec) -> None:
    spec = control.store.flows.spec("shop")
    desired = structs.replace(spec, plugs=(*spec.plugs, plug))
    recipes.apply(control, recipes.plan(control, recipe_reading.Recipe(spec=desired, source="")))


def limited_control(control: Control, role: Role, *networks: str) -> Control:
    token = Token(
        name="ana", role=role, networks=networks, created_by="bo", created_at=NOON, expires_at=None
    )
    return control.limit_to(token)


@pytest.mark.parametrize("plug", [TO, BACK])
def test_a_plug_needs_rights_in_both_networks(control: Control, plug: PlugSpec) -> None:
    with pytest.raises((Denied, NotFound)):
        link(limited_control(control, Role.DEVELOPER, "shop"), plug)
    assert not control.store.flows.plugs()
    link(limited_control(control, Role.DEVELOPER, "shop", "billing"), plug)
    assert len(control.store.flows.plugs("shop")) == 1


def test_undo_needs_rights_in_both_networks(control: Control) -> None:
    acting = control.for_user("cli", "flowctl apply")
    link(acting, BACK)
    without = recipe_reading.Recipe(spec=shop(plugs=()), source="")
    recipes.apply(acting, recipes.plan(acting, without))
    removal, _ = change_log.history(acting)
    with pytest.raises(Denied, match="in network billing"):
        undo.undo(limited_control(acting, Role.DEVELOPER, "shop"), removal.id)
    assert not control.store.flows.plugs()
    undo.undo(limited_control(acting, Role.DEVELOPER, "shop", "billing"), removal.id)
    assert len(control.store.flows.plugs("shop")) == 1


def test_user_of_one_network_cannot_remove_objects_linked_to_others(
    control: Control,
) -> None:
    link(control, TO)
    user = limited_control(control, Role.DEVELOPER, "billing")
    assert not user.store.flows.plugs()
    for act in (
        lambda: user.store.flows.delete_network("billing"),
        lambda: renaming.rename_processor(user, "billing/price", "cost"),
    ):
        with pytest.raises(Refused, match=r"connects billing/price\.total") as caught:
            act()
        assert "shop" not in f"{caught.value.message} {caught.value.remedy}"


def test_the_queue_of_a_target_keeps_its_limit(control: Control) -> None:
    total = SocketSpec(name="total", task="total", queue=QueueLimits(max_length=50))
    price = processor("price", sockets=(total,))
    apply(control.store, NetworkSpec(name="billing", processors=(price,)))
    link(control, TO)
    target = sockets.find(control, "billing/price.total")
    calls.send(control, target, [Payload(body=b"1")] * 3)
    (row,) = [row for row in queue_rates.list_rates(control) if row.name == target.queue]
    assert (row.ready, row.limit) == (3, 50)


def test_a_folder_is_applied_in_the_order_that_plugs_need(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    folder = tmp_path / "recipes"
    folder.mkdir()

    def apply_folder(*, sockets: str, plug: str) -> None:
        code = "source: {code: 'def f(x): return x'}"
        for name, names, link in (("a", "x: f", plug), ("b", sockets, "")):
            text = f"version: 1\nnetwork: {name}\nprocessors: {{p: {{{code}, sockets: {{{names}}}}}}}\n"
            (folder / f"{name}.yaml").write_text(f"{text}plugs: [{link}]\n")
        with pytest.raises(SystemExit) as ended:
            shell.run(["apply", str(folder), "-y"])
        assert ended.value.code in (None, 0)

    apply_folder(sockets="y: f, z: f", plug="p.x -> b/p.y")
    assert [plug.queue for plug in control.store.flows.plugs()] == ["b.p.y"]
    apply_folder(sockets="z: f", plug="")
    assert not control.store.flows.plugs()


def test_queues_and_ends_of_both_directions(control: Control) -> None:
    link(control, TO)
    link(control, BACK)
    back, to = control.store.flows.plugs("shop")
    assert [row.name for row in queues.rows_of(control) if row.role == "plug"] == [back.queue]
    assert [socket.queue for socket in plugs.ends(control, to)] == [
        "shop.parse.rows", "billing.price.total",
    ]  # fmt: skip
    assert [socket.network for socket in plugs.ends(control, back)] == ["billing", "shop"]
    made = copies.copy_network(control, "shop", "test")
    assert (made.links, control.store.flows.plugs("test")) == ((back.name, to.name), [])


def test_private_run_omits_links() -> None:
    spec = shop(plugs=(TO, BACK))
    assert run_recipe.sources(spec) == ["parse.rows", "parse.tick", "store.save"]
    assert run_recipe.sinks(spec) == ["parse.rows", "parse.tick", "store.save"]
