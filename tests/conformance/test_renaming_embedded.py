"""Networks that are used as processors are renamed while messages wait in their copies, on both databases."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Refused
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import named_target
from flowctl.model.states import CallStatus
from flowctl.recipe.load.nodes import no_source
from flowctl.services import change_log
from flowctl.services.cluster import locks
from flowctl.services.control import Control, open_control
from flowctl.services.networks import renaming, undo
from flowctl.services.queues import queues
from flowctl.state.store import Store
from tests.support.stores import apply, call, enqueue, message, outgoing, processor

TAX = NetworkSpec(
    name="tax",
    processors=(processor("rate", "find"), processor("sum", "add")),
    plugs=(PlugSpec(source="rate.find", target="sum.add"),),
)
VAT = ProcessorSpec(name="vat", source=no_source("vat"), network="tax", concurrency=0)
USERS = ("kiosk", "stall")
COPIES = (
    "vat-rate.find", "vat-rate.find.dead", "vat-rate.find-sum.add", "vat-sum.add",
    "order.take-vat.find", "vat.find-receipt.line",
)  # fmt: skip
"""Queues of each user, which have messages."""


def user(name: str) -> NetworkSpec:
    plugs = (
        PlugSpec(source="order.take", target="vat.find"),
        PlugSpec(source="vat.find", target="receipt.line"),
    )
    processors = (processor("order", "take"), processor("receipt", "line"), VAT)
    return NetworkSpec(name=name, processors=processors, plugs=plugs)


@pytest.fixture
def control(tmp_path: Path, state_url: str, store: Store) -> Iterator[Control]:
    """Two networks use a third one; messages wait in all their queues."""
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings) as opened:
        for spec in (TAX, *map(user, USERS)):
            apply(store, spec)
        for name in (f"{network}.{queue}" for network in USERS for queue in COPIES):
            queues.ensure(opened, [name])
            enqueue(opened, [outgoing(f"{name}-{number}", name) for number in range(3)])
        yield opened.for_user("cli", "flowctl test")


def networks(control: Control) -> list[NetworkSpec]:
    flows = control.store.flows
    return [flows.spec(network.name) for network in flows.networks()]


def check_messages(
    control: Control, old: str = "", new: str = "", networks: Sequence[str] = USERS
) -> None:
    """Check that all messages wait in queues with a consumer; in these networks `old` is replaced in the names."""
    for network in USERS:
        rows = [row.name for row in queues.rows_of(control, network)]
        names = [name.replace(old, new) if network in networks else name for name in COPIES]
        assert queues.count_waiting(control, rows) == {f"{network}.{name}": 3 for name in names}


def is_current(control: Control) -> bool:
    """Return whether the scheduler has nothing to change in the copies."""
    revision = control.store.revision()
    for network in USERS:
        control.store.flows.renew_copies(network)
    return control.store.revision() == revision


def test_the_users_of_a_renamed_network_follow(control: Control) -> None:
    before = networks(control)
    ids = {item.name: item.id for item in control.store.flows.processors("kiosk")}
    renaming.rename_network(control, "tax", "duty")
    check_messages(control)
    assert {item.name: item.id for item in control.store.flows.processors("kiosk")} == ids
    assert is_current(control)
    for name in USERS:
        spec = control.store.flows.spec(name)
        assert [item.network for item in spec.processors] == ["", "", "duty"]
        (entry,) = change_log.history(control, name)
        assert (entry.action, entry.objects) == ("follow", ("processor/vat",))
        assert entry.result == "tax renamed to duty"
    undo.undo(control)
    assert networks(control) == before
    assert is_current(control)
    check_messages(control)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("address", "new", "old_start", "new_start", "users"),
    [
        ("tax/rate", "find", "vat-rate.", "vat-find.", USERS),
        ("tax/sum", "total", "vat-sum.", "vat-total.", USERS),
        ("kiosk/vat", "duty", "vat-", "duty-", USERS[:1]),
    ],
    ids=["source", "target", "user"],
)
def test_copies_are_renamed_with_their_messages(
    control: Control, address: str, new: str, old_start: str, new_start: str, users: Sequence[str]
) -> None:
    before = networks(control)
    ids = {item.id for item in control.store.flows.processors("kiosk")}
    value = message("value", plug="order.take-vat.find")
    for name in ("rate.find", "sum.add"):
        socket = f"kiosk.vat-{name}"
        slot = Slot(socket=socket, key="", argument="left", message=value)
        waits = call(name, network="kiosk", socket=f"vat-{name}", status=CallStatus.WAITING)
        arrival = Arrival(slot=slot, call=waits, mode="zip", needs=("left", "right"))
        control.store.traffic.joins.arrive([arrival])
    renaming.rename_processor(control, address, new)
    check_messages(control, old_start, new_start, users)
    assert is_current(control)
    assert {item.id for item in control.store.flows.processors("kiosk")} == ids
    assert {pile.socket for pile in control.store.traffic.joins.piles("kiosk")} == {
        f"kiosk.vat-{name}".replace(old_start, new_start) for name in ("rate.find", "sum.add")
    }
    (entry,) = change_log.history(control, "stall") or [None]
    assert (entry.action if entry else "") == ("follow" if "stall" in users else "")
    undo.undo(control)
    assert networks(control) == before
    assert is_current(control)
    check_messages(control)


def test_copies_of_copies_and_names_of_open_sockets_follow(control: Control) -> None:
    inner = structs.replace(VAT, open_sockets={"ask": "rate.find"})
    plug = PlugSpec(source="order.take", target="vat.ask")
    order = processor("order", "take")
    apply(control.store, NetworkSpec(name="kiosk", processors=(order, inner), plugs=(plug,)))
    whole = ProcessorSpec(name="all", source=no_source("all"), network="kiosk", concurrency=0)
    apply(control.store, NetworkSpec(name="mall", processors=(whole,)))
    name = "mall.all-vat-rate.find"
    queues.ensure(control, [name])
    control.broker.publish([outgoing("inner", name)])
    renaming.rename_processor(control, "tax/rate", "find")
    assert control.store.flows.processor("vat", "kiosk").spec.open_sockets == {"ask": "find.find"}
    assert queues.count_waiting(control, ["mall.all-vat-find.find", name]) == {
        "mall.all-vat-find.find": 1
    }
    revision = control.store.revision()
    control.store.flows.renew_copies("mall")
    assert control.store.revision() == revision


JOINED = structs.replace(
    TAX,
    processors=(
        TAX.processors[0],
        processor("sum", sockets=(SocketSpec(name="add", task="add", wait_all=True),)),
    ),
)
"""A network with a join of all plugs, whose values are matched by the names of these plugs."""


@pytest.mark.slow
def test_values_waiting_for_all_plugs_follow_a_renamed_source(control: Control) -> None:
    apply(control.store, JOINED)
    before, name = networks(control), "vat-rate.find-sum.add"
    value = message("value", plug=name)
    slot = Slot(socket="kiosk.vat-sum.add", key="", argument=name, message=value)
    waits = call("add", network="kiosk", socket="vat-sum.add", status=CallStatus.WAITING)
    arrival = Arrival(slot=slot, call=waits, mode="zip", needs=(name, "other"))
    control.store.traffic.joins.arrive([arrival])
    renaming.rename_processor(control, "tax/rate", "other")
    (carrier,) = (plug for plug in control.store.flows.plugs("kiosk") if "sum" in plug.name)
    assert (carrier.name, carrier.spec.source) == (name, "vat-other.find")
    assert named_target(carrier.spec) == "sum.add"  # so that functions can still send to it
    assert queues.count_waiting(control, [carrier.queue]) == {f"kiosk.{name}": 3}
    assert [pile.argument for pile in control.store.traffic.joins.piles("kiosk")] == [name]
    assert is_current(control)
    undo.undo(control)
    assert networks(control) == before
    assert is_current(control)


@pytest.mark.parametrize("name", ["", "vat-rate"])
@pytest.mark.slow
def test_a_lock_on_a_user_prevents_the_new_name(control: Control, name: str) -> None:
    eve = replace(control, author=Author(who="eve", interface="cli"))
    kind, address = ("processor", f"stall/{name}") if name else ("network", "stall")
    locks.lock(eve, kind, address, "month end")
    before = networks(control)
    with pytest.raises(Refused, match="is locked"):
        renaming.rename_processor(control, "tax/rate", "find")
    if not name:
        with pytest.raises(Refused, match="is locked"):
            renaming.rename_network(control, "tax", "duty")
    assert networks(control) == before
