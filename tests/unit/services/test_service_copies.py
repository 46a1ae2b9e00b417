"""Copies of processors and networks."""

import pytest
from msgspec import structs

from flowctl.errors import Conflict, RecipeError
from flowctl.model.networks.flow import PlugSpec, SocketSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.secret import SecretReference
from flowctl.services import change_log
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.services.editing import copies
from flowctl.services.networks import undo
from flowctl.services.queues import queues
from tests.support.stores import apply, outgoing, processor, shop

KEY = SecretReference(secret="key")


@pytest.fixture
def me(control: Control) -> Control:
    """Fill a network and return a control for a user's command."""
    timed = SocketSpec(name="tick", task="tick", schedule=Schedule(every=60.0))
    sockets = (SocketSpec(name="rows", task="rows"), timed)
    parse = structs.replace(processor("parse"), sockets=sockets, env={"KEY": KEY}, concurrency=3)
    plugs = (
        PlugSpec(source="parse.rows", target="store.save"),
        PlugSpec(source="parse.tick", target="parse.rows"),
        PlugSpec(source="parse.rows", target="parse.tick", name="own", allow_cycle=True),
    )
    apply(control.store, shop(processors=(parse, shop().processors[1]), plugs=plugs))
    queues.ensure(control, ["shop.parse.rows", "shop.own"])
    control.broker.publish([outgoing("a", "shop.parse.rows"), outgoing("b", "shop.own")])
    return control.for_user("cli", "flowctl copy")


def count_waiting(control: Control) -> dict[str, int]:
    return {row.name: row.ready for row in queues.list_queues(control) if row.ready}


def test_a_copied_processor_has_settings_and_inner_plugs(me: Control) -> None:
    made = copies.copy_processor(me, "shop/parse", "parse2")
    flows = me.store.flows
    copy, source = (flows.processor(name, "shop").spec for name in ("parse2", "parse"))
    assert (copy.concurrency, copy.env, copy.sockets) == (3, {"KEY": KEY}, source.sockets)
    ends = {plug.name: (plug.spec.source, plug.spec.target) for plug in flows.plugs("shop")}
    assert ends["parse2.tick-parse2.rows"] == ("parse2.tick", "parse2.rows")
    assert ends["own-parse2"] == ("parse2.rows", "parse2.tick")
    assert len(ends) == 5
    assert made.plugs == {"own": "own-parse2"}
    assert made.schedules == ("parse2.tick",)
    assert made.missing_secrets == ("shop/key",)
    assert count_waiting(me) == {"shop.own": 1, "shop.parse.rows": 1}
    (entry, *_) = change_log.history(me, "shop")
    assert (entry.action, "processor/parse2" in entry.objects) == ("copy", True)
    undo.undo(me)
    assert [item.name for item in flows.processors("shop")] == ["parse", "store"]


def test_a_processor_is_copied_into_another_network(me: Control) -> None:
    apply(me.store, shop(name="other", processors=(), plugs=()))
    secret_values.set_value(me, "other/key", "value")
    made = copies.copy_processor(me, "shop/parse", "other/parse")
    assert (made.network, made.plugs, made.missing_secrets) == ("other", {}, ())
    assert len(me.store.flows.plugs("other")) == 2
    with pytest.raises(Conflict):
        copies.copy_processor(me, "shop/parse", "other/parse")


def test_a_copied_network_equals_the_first(me: Control) -> None:
    made = copies.copy_network(me, "shop", "test")
    spec, copy = (me.store.flows.spec(name) for name in ("shop", "test"))
    assert (copy.processors, copy.plugs) == (spec.processors, spec.plugs)
    assert made.missing_secrets == ("test/key",)
    assert count_waiting(me) == {"shop.own": 1, "shop.parse.rows": 1}
    with pytest.raises(Conflict):
        copies.copy_network(me, "shop", "test")
    undo.undo(me)
    assert [network.name for network in me.store.flows.networks()] == ["shop"]


def test_an_invalid_name_is_refused(me: Control) -> None:
    with pytest.raises(RecipeError):
        copies.copy_processor(me, "shop/parse", "2nd")
    with pytest.raises(RecipeError):
        copies.copy_network(me, "shop", "a.b")
