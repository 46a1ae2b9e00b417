"""Sending to a queue that another process is just creating, as right after `flowctl apply`."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from flowctl.base.config.settings import load
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.calls import calls
from flowctl.services.control import open_control
from flowctl.services.queues import queues
from tests.support.stores import apply, migrate, processor

SOCKETS = [f"s{number}" for number in range(20)]


def test_queue_being_created_is_not_mistaken_for_a_full_one(
    rabbit_url: str, tmp_path: Path
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_url})
    settings.paths.make()
    with (
        open_control(settings) as sender,
        open_control(settings) as scheduler,
        ThreadPoolExecutor(1) as pool,
    ):
        migrate(sender.store)
        apply(sender.store, NetworkSpec(name="created", processors=(processor("p", *SOCKETS),)))
        for socket in sender.store.flows.sockets():
            specs = queues.socket_specs(socket)
            declared = pool.submit(queues.declare, scheduler, specs)
            while not (declared.done() or sender.broker.depth([socket.queue])):
                pass
            assert len(calls.send(sender, socket, [calls.json_payload("1")])) == 1
            declared.result()
            sender.broker.clear([spec.name for spec in specs])
