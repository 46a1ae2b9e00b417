"""RabbitMQ lets people only publish: the scheduler declares and deletes queues for them."""

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.broker.rabbit.management.permissions import permissions_of
from flowctl.errors import BrokerDenied, StateDenied
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Role
from flowctl.model.ids import new_id
from flowctl.model.states import TERMINAL
from flowctl.services import deletions
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.networks import sockets, undo
from flowctl.services.queues import queues, trash
from schedulerd.queues.queue_requests import QueueRequests
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

NETWORK = f"n{new_id()[-8:]}"
SAVE = f"{NETWORK}.store.save"


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop(name=NETWORK))
    yield made
    made.close()


@contextmanager
def login(folder: Path, state: str, broker: str) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": state, "FLOWCTL_BROKER": broker})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        yield control.for_user("cli", "flowctl test")


@pytest.fixture
def scheduler(team: Team, shared_rabbit: RabbitServer, tmp_path: Path) -> Iterator[Control]:
    """A login of the owner, for whom a scheduler answers requests."""
    with login(tmp_path / "scheduler", team.url(OWNER), shared_rabbit.url) as control:
        requests, over = QueueRequests(control), threading.Event()

        def answer() -> None:
            while not over.wait(0.05):
                requests.run()

        thread = threading.Thread(target=answer)
        thread.start()
        yield control
        over.set()
        thread.join()
        control.broker.delete_all([SAVE, f"{SAVE}.dead"])


@pytest.fixture
def developer(
    team: Team, scheduler: Control, shared_rabbit: RabbitServer, tmp_path: Path
) -> Iterator[Control]:
    account = team.add("deletions_dev", Role.DEVELOPER, networks=(NETWORK,))
    granted = permissions_of(account)
    patterns = {name: getattr(granted, name) for name in ("configure", "write", "read")}
    escaped = {name: pattern.replace("\\", "\\\\") for name, pattern in patterns.items()}
    url = f"{shared_rabbit.permit(account.name, **escaped)}?exchange=network"
    with login(tmp_path / "developer", team.url(account.name), url) as control:
        yield control


def test_a_developer_deletes_a_processor_with_its_queue(
    developer: Control, scheduler: Control
) -> None:
    socket = sockets.find(developer, f"{NETWORK}/store.save")
    calls.send(developer, socket, [Payload(body=b"1")])  # nobody has used the queue yet
    assert queues.count_waiting(developer, [SAVE]) == {SAVE: 1}
    with pytest.raises(StateDenied, match=f"a socket or plug uses queue {SAVE}"):
        developer.broker.delete(SAVE)
    for _ in deletions.prepare(developer, "processor", f"{NETWORK}/store", purge=True).carry_out():
        pass
    assert not scheduler.broker.depth([SAVE])
    (kept,) = trash.list_trash(developer)
    assert (kept.owner, kept.ready) == (SAVE, 1)
    assert trash.empty(developer) == 1
    assert not scheduler.broker.depth([kept.name])
    actions = [entry.action for entry in scheduler.store.journal.entries()]
    assert actions == ["empty", "purge", "delete"]


def test_another_client_cannot_delete_a_queue(developer: Control, scheduler: Control) -> None:
    queues.ensure(scheduler, [SAVE])
    with closing(RabbitBroker(developer.settings.broker)) as direct:
        assert direct.depth([SAVE])
        with pytest.raises(BrokerDenied, match="refused for user"):
            direct.delete(SAVE, if_empty=False)
    assert scheduler.broker.depth([SAVE])


@pytest.mark.parametrize("kind", ["processor", "network"])
@pytest.mark.parametrize("option", ["force", "purge"])
def test_a_developer_gets_held_calls_and_values_back_with_undo(team, developer, kind, option):
    value = stores.message("value", argument="a")
    record = stores.call(
        "value", network=NETWORK, socket="store.save", started_at=None, finished_at=None
    )
    slot = Slot(socket=SAVE, key="", argument="a", message=value)
    team.owner.traffic.joins.arrive([Arrival(slot=slot, call=record, mode="zip", needs=("a", "b"))])
    held = HeldCall(
        message=stores.message("held"), socket=SAVE, queue=SAVE, reason=HoldReason.LIMIT,
        since=developer.clock.now(),
    )  # fmt: skip
    stores.hold(team.owner, [held])
    queues.ensure(developer, [SAVE])
    name = NETWORK if kind == "network" else f"{NETWORK}/store"
    list(deletions.prepare(developer, kind, name, **{option: True}).carry_out())
    undo.undo(developer)
    in_joins = {slot.message.id for slot in team.owner.traffic.joins.waiting_values(SAVE, "")}
    in_queue = {message.id for message in queues.all_messages(developer, SAVE)}
    assert in_joins | in_queue == {"value", "held"}
    assert calls.find(developer, "value").status not in TERMINAL
