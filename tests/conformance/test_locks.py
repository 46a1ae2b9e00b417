"""Locks refuse every change by another person, in the transaction that would write it, on both databases."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.errors import Refused
from flowctl.features.monitoring.services import why
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.journal import Author
from flowctl.model.cluster.retention import Age
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.secret import SecretReference
from flowctl.model.states import Desired
from flowctl.services import deletions
from flowctl.services.access import secret_values
from flowctl.services.calls import calls
from flowctl.services.cluster import locks, processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, recipe_reading, recipes, sockets, undo
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

SHOP = stores.shop(
    processors=(*stores.shop().processors, stores.processor("till", "receipt")),
)


class People:
    """Two people at the same cluster, and a daemon."""

    def __init__(self, daemon: Control) -> None:
        self.daemon = daemon
        self.ana, self.ben = (
            replace(daemon, author=Author(who=f"{name}@host", interface="cli"))
            for name in ("ana", "ben")
        )


@pytest.fixture
def people(store: Store, state_url: str, tmp_path: Path) -> Iterator[People]:
    stores.apply(store, SHOP)
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield People(opened)


def state_of(control: Control) -> Any:
    """Everything that a change could write."""
    return control.store.journal.desired_state("shop"), control.store.flows.network("shop").revision


def lock_of(people: People) -> Lock | None:
    return people.daemon.store.flows.topology("shop").network.lock


def with_fields(spec: NetworkSpec, name: str, **fields: Any) -> NetworkSpec:
    return structs.replace(
        spec,
        processors=tuple(
            structs.replace(processor, **fields) if processor.name == name else processor
            for processor in spec.processors
        ),
    )


def apply(control: Control, spec: NetworkSpec) -> None:
    recipe = recipe_reading.Recipe(spec=spec, source="shop.yaml")
    recipes.apply(control, recipes.plan(control, recipe))


def delete(control: Control, kind: str, name: str) -> None:
    for _ in deletions.prepare(control, kind, name).carry_out():
        pass


def send(control: Control, socket: str) -> None:
    calls.send(control, sockets.find(control, socket), [Payload(body=b"1")])


def without_plugs(spec: NetworkSpec) -> NetworkSpec:
    return structs.replace(spec, plugs=())


CHANGES: dict[str, Callable[[Control], object]] = {
    "scale": lambda control: processors.scale(control, "parse", "5"),
    "pause": lambda control: processors.request(control, "parse", Desired.PAUSED),
    "stop": lambda control: processors.request(control, "parse", Desired.STOPPED),
    "restart": lambda control: processors.restart(control, "parse"),
    "apply": lambda control: apply(control, with_fields(SHOP, "parse", timeout=9.0)),
    "connect": lambda control: apply(
        control,
        structs.replace(
            SHOP, plugs=(*SHOP.plugs, PlugSpec(source="till.receipt", target="parse.rows"))
        ),
    ),
    "disconnect": lambda control: apply(control, without_plugs(SHOP)),
    "delete processor": lambda control: delete(control, "processor", "parse"),
    "delete socket": lambda control: delete(control, "socket", "parse.tick"),
    "delete plug": lambda control: delete(control, "plug", "parse.rows-store.save"),
    "delete network": lambda control: networks.delete(control, "shop"),
    "lock": lambda control: locks.lock(control, "processor", "parse"),
    "unlock": lambda control: locks.unlock(control, "processor", "parse"),
}


@pytest.mark.parametrize("kind", ["processor", "network"])
@pytest.mark.slow
def test_only_the_lock_holder_may_change_the_processor(people: People, kind: str) -> None:
    locks.lock(people.ana, kind, "parse" if kind == "processor" else "shop", "month end")
    before, entries = state_of(people.daemon), len(people.daemon.store.journal.entries())
    refused = {
        name: act for name, act in CHANGES.items() if kind == "processor" or name != "unlock"
    }
    for name, act in refused.items():
        with pytest.raises(Refused) as raised:
            act(people.ben)
        assert "is locked by ana@host since " in raised.value.message, name
        assert raised.value.message.endswith(": month end"), name
        assert f"flowctl unlock {kind} shop" in raised.value.remedy, name
    assert state_of(people.daemon) == before
    assert len(people.daemon.store.journal.entries()) == entries
    processors.scale(people.ana, "parse", "3")
    assert processors.find(people.daemon, "parse").spec.concurrency == 3


def test_a_lock_protects_purged_messages_from_gc_but_no_events(people: People) -> None:
    send(people.ana, "parse.rows")
    queues.purge(people.ana, "shop.parse.rows")
    locks.lock(people.ana, "processor", "parse")
    with pytest.raises(Refused, match="is locked by ana@host"):
        retention.collect_now(people.ben, [Age(kind="trash", seconds=0)])
    (events,) = retention.collect_now(people.ben, [Age(kind="events", seconds=0)])
    assert events.count > 0


def test_other_objects_messages_and_daemons_are_not_affected(people: People) -> None:
    locks.lock(people.ana, "processor", "parse")
    processors.scale(people.ben, "till", "2")
    apply(people.ben, with_fields(people.ben.store.flows.spec("shop"), "till", timeout=3.0))
    send(people.ben, "parse.rows")
    assert queues.count_waiting(people.ben, ["shop.parse.rows"]) == {"shop.parse.rows": 1}
    processors.scale(people.daemon, "parse", "4")
    assert processors.find(people.daemon, "parse").spec.concurrency == 4


def test_a_recipe_with_a_locked_change_is_refused_as_a_whole(people: People) -> None:
    locks.lock(people.ana, "processor", "parse", "month end")
    locks.lock(people.ana, "processor", "store")
    before = state_of(people.daemon)
    desired = with_fields(
        with_fields(with_fields(SHOP, "till", timeout=3.0), "parse", concurrency=7),
        "store",
        concurrency=7,
    )
    with pytest.raises(Refused, match=r"processor parse is locked .*processor store is locked"):
        apply(people.ben, desired)
    assert state_of(people.daemon) == before
    apply(people.ana, desired)


def test_a_network_that_cannot_be_deleted_keeps_its_messages(people: People) -> None:
    locks.lock(people.ana, "processor", "till")
    send(people.daemon, "parse.rows")
    with pytest.raises(Refused, match="till is locked"):
        networks.delete(people.ben, "shop", purge=True)
    assert queues.count_waiting(people.daemon, ["shop.parse.rows"]) == {"shop.parse.rows": 1}


def test_locked_queues_are_not_purged(people: People) -> None:
    names = ["shop.parse.rows", "shop.parse.rows-store.save", "shop.till.receipt"]
    people.daemon.broker.declare([QueueSpec(name=name) for name in names])
    send(people.ben, "parse.rows")
    send(people.ben, "till.receipt")
    locks.lock(people.ana, "processor", "parse")
    for for_good in (False, True):
        with pytest.raises(Refused, match="processor parse is locked"):
            queues.purge(people.ben, names[0], for_good=for_good)
    (message,) = queues.peek(people.ben, names[0])
    for for_good in (False, True):
        with pytest.raises(Refused, match="processor parse is locked"):
            queues.remove(people.ben, names[0], [message.id], for_good=for_good)
    with pytest.raises(Refused, match="processor parse is locked"):
        networks.delete(people.ben, "shop", purge=True)
    assert queues.count_waiting(people.ben, names) == {names[0]: 1, names[2]: 1}
    assert queues.purge(people.ben, names[2], for_good=True) == 1
    assert people.daemon.store.journal.entries()[0].result == "1 message deleted permanently"
    assert queues.purge(people.ana, names[0]) == 1


def test_others_cannot_undo_changes_of_a_locked_processor(people: People) -> None:
    processors.scale(people.ben, "parse", "5")
    locks.lock(people.ana, "processor", "parse")
    with pytest.raises(Refused, match="processor parse is locked"):
        undo.undo(people.ben)
    assert processors.find(people.ben, "parse").spec.concurrency == 5
    locks.unlock(people.ana, "processor", "parse")
    undo.undo(people.ben)
    assert processors.find(people.ben, "parse").spec.concurrency == 1


def test_lock_and_unlock_are_in_the_history_and_can_be_undone(people: People) -> None:
    locks.lock(people.ana, "network", "shop", "month end")
    undo.undo(people.ana)
    assert lock_of(people) is None
    undo.redo(people.ana)
    held = lock_of(people)
    assert held is not None
    assert (held.locked_by, held.reason) == ("ana@host", "month end")
    locks.unlock(people.ben, "network", "shop", force=True)
    entry = people.ben.store.journal.entries()[0]
    assert (entry.who, entry.action, entry.objects) == ("ben@host", "unlock", ("network/shop",))
    assert entry.result == f"network shop unlocked, was {held.sentence}"
    undo.undo(people.ben)
    assert lock_of(people) == held


def test_forced_unlock_returns_the_lock_holder(people: People) -> None:
    made = locks.lock(people.ana, "processor", "parse", "month\nend")
    assert made.reason == "month end"
    assert locks.unlock(people.ben, "processor", "parse", force=True) == made
    assert locks.unlock(people.ben, "processor", "parse") is None
    processors.scale(people.ben, "parse", "2")


def test_the_lock_is_deleted_and_restored_with_its_processor(people: People) -> None:
    spec = without_plugs(SHOP)
    apply(people.ana, spec)
    locks.lock(people.ana, "processor", "parse", "month end")
    apply(people.ana, structs.replace(spec, processors=spec.processors[1:]))
    apply(people.ben, spec)
    processors.scale(people.ben, "parse", "2")
    processors.scale(people.ben, "parse", "1")
    delete(people.ben, "processor", "parse")
    number = next(e.id for e in people.ana.store.journal.entries() if e.who == "ana@host")
    undo.undo(people.ana, number)
    with pytest.raises(Refused, match="processor parse is locked by ana@host"):
        processors.scale(people.ben, "parse", "2")


def test_why_explains_the_lock(people: People) -> None:
    locks.lock(people.ana, "network", "shop", "month end")
    _, reasons = why.why(people.ben, "parse")
    assert reasons[-1].text.startswith("network shop is locked by ana@host since ")
    assert reasons[-1].remedy == "flowctl unlock network shop"


def test_administrator_accounts_may_change_locked_processors(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, SHOP)
        for name, role in (("ana", Role.DEVELOPER), ("ben", Role.DEVELOPER), ("eve", Role.ADMIN)):
            team.add(f"lock_{name}", role)

        def run(name: str, act: Callable[[Control], object]) -> None:
            settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(name)})
            settings.paths.make()
            with open_control(settings, name="test") as opened:
                act(replace(opened, author=Author(who=name, interface="cli")))

        run("lock_ana", lambda control: locks.lock(control, "processor", "parse"))
        with pytest.raises(Refused, match="processor parse is locked by lock_ana since"):
            run("lock_ben", lambda control: processors.scale(control, "parse", "2"))
        for force in (False, True):
            with pytest.raises(Refused, match="is locked by lock_ana") as raised:
                run(
                    "lock_ben",
                    lambda control: locks.unlock(control, "processor", "parse", force=force),  # noqa: B023
                )
            assert raised.value.remedy == "ask lock_ana, or an administrator"
        run("lock_eve", lambda control: processors.scale(control, "parse", "3"))
        run("lock_eve", lambda control: locks.unlock(control, "processor", "parse"))
        run("lock_ben", lambda control: processors.scale(control, "parse", "4"))
    finally:
        team.close()


def test_secrets_of_locked_processors_are_not_changed(people: People) -> None:
    secret_values.new_key(people.ana)
    reference = SecretReference(secret="key")
    apply(people.ana, with_fields(SHOP, "parse", env={"KEY": reference}))
    locks.lock(people.ana, "processor", "parse", "month end")
    with pytest.raises(Refused, match="processor parse is locked by ana@host"):
        secret_values.set_value(people.ben, "shop/key", "value")
    assert people.daemon.store.secrets.list_secrets("shop") == []
    secret_values.set_value(people.ana, "shop/key", "value")
    secret_values.set_value(people.ben, "shop/other", "value")


def test_no_secret_is_set_in_a_locked_network(people: People) -> None:
    secret_values.new_key(people.ana)
    locks.lock(people.ana, "network", "shop", "month end")
    with pytest.raises(Refused, match="network shop is locked by ana@host"):
        secret_values.set_value(people.ben, "shop/unused", "value")
    assert people.daemon.store.secrets.list_secrets("shop") == []
