"""The table of operations: each changes its object, and most can be undone."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import InvalidInput
from flowctl.model.networks.flow import DeploymentSpec, NetworkSpec, SocketSpec
from flowctl.model.networks.webhooks import Webhook
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.output.render.basics.table import builtin
from flowctl.services import change_log, operations
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import network_edits, undo
from flowctl.services.operations import OPERATIONS, Operation
from flowctl.services.queues import queues
from tests.support import sample_cluster, screen, stores

RUNNING, ENDED = "a" * 32, "b" * 32
CASES = {
    "scale": ("shop/store", "+1", "undo"),
    "pause": ("shop/store", "", "resume"),
    "resume": ("shop/store", "", "pause"),
    "restart": ("shop/store", "", ""),
    "stop": ("shop/store", "", "resume"),
    "rename processor": ("shop/store", "storage", "undo"),
    "copy processor": ("shop/store", "store2", "undo"),
    "pause socket": ("shop/parse.rows", "", "resume"),
    "resume socket": ("shop/parse.rows", "", "pause"),
    "update socket --new-address": ("hooks/inbox.take", "", ""),
    "pause network": ("shop", "", "resume"),
    "resume network": ("shop", "", "pause"),
    "start network": ("shop", "", "stop"),
    "restart network": ("shop", "", ""),
    "stop network": ("shop", "", "start"),
    "rename network": ("shop", "store", "undo"),
    "copy network": ("shop", "shop2", "undo"),
    "agent drain": ("h1", "", "resume"),
    "agent drain --move": ("h1", "", "resume"),
    "agent resume": ("h1", "", "drain"),
    "agent stop": ("h1", "", "resume"),
    "kill": ("h1.orders.parse.worker.1", "", ""),
    "restore": ("shop@1", "", "undo"),
    "cancel": (RUNNING, "", ""),
    "queue purge": ("orders.store.save", "", "undo"),
    "queue retry": ("orders/mail.send", "", ""),
    "queue move": ("orders/store.save", "orders.enrich.one", "undo"),
    "delete plug": ("shop/parse.rows-store.save", "", "undo"),
    "delete socket": ("shop/parse.tick", "", "undo"),
    "delete deployment": ("shop/pinned", "", "undo"),
    "delete processor": ("shop/store", "", "undo"),
    "delete network": ("shop", "", "undo"),
    "agent rm": ("h4", "", ""),
    "delete scheduler": ("s2", "", ""),
    "delete call": (ENDED, "", ""),
}
"""The address and argument to try each command with, and the opposite operation or `undo`; empty if
it cannot be undone."""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Control]:
    """Open a home with networks, agents, messages and calls."""
    folder: Path = tmp_path_factory.mktemp("operations")
    with screen.home(folder) as home:
        control = home.control
        sample_cluster.fill(control)
        hook = SocketSpec(name="take", task="take", webhook=Webhook())
        inbox = structs.replace(stores.processor("inbox"), sockets=(hook,))
        stores.apply(control.store, NetworkSpec(name="hooks", processors=(inbox,)))
        stores.beat(control.store, "h4", status=AgentStatus.LOST)
        control.store.schedulers.stop("s2")
        running = stores.call(RUNNING, network="shop", status=CallStatus.RUNNING, finished_at=None)
        control.store.traffic.recorder.begin([running])
        control.store.traffic.recorder.commit(
            [stores.finished_commit(ENDED, network="shop", run_id=ENDED)]
        )
        pinned = DeploymentSpec(name="pinned", processor="store", agent="h1", concurrency=1)
        edit = network_edits.with_deployment(pinned)
        network_edits.carry_out(control, network_edits.edit(control, "shop", edit))
        for amount in ("+1", "-1"):
            processors.scale(control.for_user("cli", "flowctl scale"), "shop/store", amount)
        yield control


def desired_state(control: Control) -> dict[str, Any]:
    """Return what operations that can be undone may change."""
    store = control.store
    return {
        "networks": {
            network.name: builtin(store.journal.desired_state(network.name))
            for network in store.flows.networks()
        },
        "paused": [socket.queue for socket in store.flows.sockets() if socket.paused],
        "agents": {agent.name: agent.requested_status for agent in store.fleet.agents()},
        "queues": {queue.name: queue.ready for queue in queues.list_queues(control) if queue.ready},
    }


def command_of(operation: Operation) -> str:
    return operation.command or operation.verbs[0]


def run(control: Control, operation: Operation) -> None:
    command = command_of(operation)
    address, argument, _ = CASES[command]
    operation.run(control.for_user("cli", f"flowctl {command}"), address, argument)


@pytest.mark.slow
@pytest.mark.parametrize(
    "operation",
    sorted(OPERATIONS, key=lambda operation: not CASES[command_of(operation)][2]),
    ids=command_of,
)
def test_an_operation_changes_its_object_and_is_undone(operation: Operation, shop: Control) -> None:
    (kind, *_), undone_by = operation.kinds, CASES[command_of(operation)][2]
    opposite = None
    if undone_by not in ("", "undo"):
        opposite = operations.find(undone_by, kind)
    if opposite:
        run(shop, opposite)
    before, newest = desired_state(shop), change_log.history(shop, limit=1)[0].id
    run(shop, operation)
    entries = [entry for entry in change_log.history(shop) if entry.id > newest]
    if undone_by:
        assert entries
        assert desired_state(shop) != before
        assert all(entry.can_be_undone for entry in entries)
        if opposite:
            run(shop, opposite)
        else:
            undo.undo(shop.for_user("cli", "flowctl undo"))
        assert desired_state(shop) == before
    else:
        assert not any(entry.can_be_undone for entry in entries)


def test_an_operation_is_refused_for_other_kinds() -> None:
    with pytest.raises(InvalidInput) as raised:
        operations.find("delete", "event")
    assert raised.value.message == "cannot delete an event"
    assert raised.value.remedy == (
        "use one of network, processor, socket, plug, deployment, scheduler, agent, call"
    )
