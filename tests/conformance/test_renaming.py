"""Renamed processors and networks keep every message, and an undo brings back the old name."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Conflict, Refused
from flowctl.model.addresses import unroutable_queue
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.states import Desired
from flowctl.services import change_log
from flowctl.services.cluster import locks, processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import renamed_queues, renaming, undo
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.stores import apply, outgoing, processor

COUNT = 250


@pytest.fixture
def shop(name: Callable[[str], str]) -> str:
    return f"s{name('x').partition('.')[0]}"


@pytest.fixture
def control(tmp_path: Path, broker_url: str, state_url: str, shop: str) -> Iterator[Control]:
    """Open a network of two processors on each pair of database and broker."""
    home = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": broker_url, "FLOWCTL_STATE": state_url}
    settings = load(home)
    settings.paths.make()
    spec = NetworkSpec(
        name=shop,
        processors=(processor("price", "total", "tax"), processor("till", "sum")),
        plugs=(
            PlugSpec(source="price.total", target="till.sum"),
            PlugSpec(source="till.sum", target="price.tax", name="fee"),
        ),
    )
    with open_control(settings) as opened:
        apply(opened.store, spec)
        yield opened.for_user("cli", "flowctl test")
        for row in queues.rows_of(opened):
            if row.name.startswith(shop):
                opened.broker.delete(row.name, if_empty=False)
        for network in opened.store.flows.networks():
            if network.name.startswith(shop):
                opened.store.flows.delete_network(network.name, purge=True)


def fill(control: Control, *names: str) -> None:
    """Send some messages to each queue."""
    queues.ensure(control, names)
    for queue in names:
        stores.enqueue(control, [outgoing(f"{queue}-{number}", queue) for number in range(COUNT)])


def count_waiting(control: Control, network: str) -> dict[str, int]:
    """Return the messages of each queue of a network, by the rest of its name."""
    rows = [row.name for row in queues.rows_of(control, network)]
    return {
        name.removeprefix(f"{network}."): count
        for name, count in queues.count_waiting(control, rows).items()
    }


@pytest.mark.slow
def test_messages_follow_a_renamed_processor_and_its_plugs(control: Control, shop: str) -> None:
    fill(
        control, f"{shop}.price.total", f"{shop}.price.total.dead", f"{shop}.price.total-till.sum",
        f"{shop}.fee", f"{shop}.till.sum",
    )  # fmt: skip
    before = count_waiting(control, shop)
    assert sum(before.values()) == 5 * COUNT
    assert renaming.rename_processor(control, f"{shop}/price", "cost") == shop
    assert count_waiting(control, shop) == {
        name.replace("price.", "cost."): count for name, count in before.items()
    }
    (first, *_) = control.broker.peek(f"{shop}.cost.total", limit=1)
    assert first.id == f"{shop}.price.total-0"  # in order

    undo.undo(control)
    assert count_waiting(control, shop) == before
    undo.redo(control)
    assert "cost.total" in count_waiting(control, shop)


@pytest.mark.slow
def test_messages_follow_a_renamed_network(control: Control, shop: str) -> None:
    store = f"{shop}new"
    names = [row.name for row in queues.rows_of(control, shop)]
    fill(control, *names)
    before = count_waiting(control, shop)
    renaming.rename_network(control, shop, store)
    assert count_waiting(control, store) == before == dict.fromkeys(before, COUNT)
    assert len(before) == len(names)
    assert not control.broker.depth([f"{shop}.price.total"])[f"{shop}.price.total"].ready
    assert [entry.action for entry in change_log.history(control, store)] == ["rename"]
    undo.undo(control)
    assert count_waiting(control, shop) == before


@pytest.mark.slow
def test_messages_of_removed_plugs_follow_a_renamed_network(control: Control, shop: str) -> None:
    fill(control, unroutable_queue(shop))
    renaming.rename_network(control, shop, f"{shop}new")
    parked = unroutable_queue(f"{shop}new")
    assert parked in [row.name for row in queues.list_queues(control, f"{shop}new")]
    assert queues.count_waiting(control, [parked, unroutable_queue(shop)]) == {parked: COUNT}


@pytest.mark.slow
def test_messages_sent_to_an_old_name_are_moved_later(control: Control, shop: str) -> None:
    fill(control, f"{shop}.price.total")
    renaming.rename_processor(control, f"{shop}/price", "cost")
    renaming.rename_network(control, shop, f"{shop}new")
    late = f"{shop}.price.total"
    control.broker.publish([outgoing("late", late)])
    assert renamed_queues.follow(control) == 1
    assert count_waiting(control, f"{shop}new") == {"cost.total": COUNT + 1}
    present = renamed_queues.present_names(
        control, [late, f"{shop}.price.total-till.sum", "other.a.b"]
    )
    assert present == {
        late: f"{shop}new.cost.total",
        f"{shop}.price.total-till.sum": f"{shop}new.cost.total-till.sum",
    }


def test_requests_and_locks_stay_with_a_renamed_processor(control: Control, shop: str) -> None:
    processors.request(control, f"{shop}/price", Desired.PAUSED)
    before = processors.find(control, f"{shop}/price")
    locks.lock(control, "processor", f"{shop}/price", "month end")
    renaming.rename_processor(control, f"{shop}/price", "cost")
    found = processors.find(control, f"{shop}/cost")
    assert (found.id, found.requested_status) == (before.id, Desired.PAUSED)
    assert [lock.name for lock in control.store.flows.locks(shop)] == ["cost"]
    plugs = {plug.name: plug.spec.target for plug in control.store.flows.plugs(shop)}
    assert plugs == {"cost.total-till.sum": "till.sum", "fee": "cost.tax"}
    with pytest.raises(Conflict):
        renaming.rename_processor(control, f"{shop}/cost", "till")


def test_a_lock_of_another_person_prevents_a_new_name(control: Control, shop: str) -> None:
    locks.lock(control, "processor", f"{shop}/till", "month end")
    other = replace(control, author=Author(who="eve", interface="cli"))
    with pytest.raises(Refused):
        renaming.rename_processor(other, f"{shop}/till", "desk")
    with pytest.raises(Refused):
        renaming.rename_network(other, shop, f"{shop}new")
    renaming.rename_processor(control, f"{shop}/till", "desk")
