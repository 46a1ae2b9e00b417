"""Lets a network begin without the messages that a deleted one has left under its name.

Queues are named after their network, so the messages move to the trash, from which `undo` returns
them. `state/networks/deleted_networks.py` separates the keys, the files and the records.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from msgspec import structs

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import BrokerUnavailable, Refused, TimedOut
from flowctl.model.addresses import QueueName, socket_name
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.services.control import Control
lazy from flowctl.services.queues import left_queues, queues

_WORKER_TIMEOUT = 30.0
"""Seconds to wait for the workers of the deleted network, which finish their running calls."""
_ROUNDS = 2
"""The purge of a step can send the handler of its composition."""


def warnings(control: Control, spec: NetworkSpec) -> list[str]:
    """Return what `clear` will move to the trash."""
    if not control.store.flows.is_name_of_deleted(spec.name):
        return []

    with suppress(BrokerUnavailable):  # `clear` then fails
        if waiting := queues.count_waiting(control, _queues(control, spec)):
            outcome = "they go to the trash, from which `flowctl undo` returns them"
            return [f"{_describe(spec.name, waiting)}; {outcome}"]
    return []


def clear(control: Control, spec: NetworkSpec) -> None:
    """Move the messages of a deleted network to the trash, before a new one gets its name.

    Raises:
        Refused: older daemons run, which would give the new network the files of the deleted one.
        TimedOut: calls of the deleted network still run, and may send further messages.
        BrokerUnavailable: the broker does not answer.
    """
    flows = control.store.flows
    if not flows.is_name_of_deleted(spec.name):
        return

    control.store.fleet.refuse_older_daemons(f"reusing the name of the deleted {spec.name}")
    _await_workers(control, spec.name)

    for _ in range(_ROUNDS):
        if flows.is_name_of_deleted(spec.name):  # another user may have been faster
            queues.throw_all(control, _queues(control, spec))


def check_renaming(control: Control, old: str, new: str) -> None:
    """Refuse a new name under which a deleted network has left messages.

    They do not move to the trash: an undo of the renaming would take them along to the old name.
    """
    flows = control.store.flows
    if not flows.is_name_of_deleted(new):
        return

    _await_workers(control, new)
    renamed = structs.replace(flows.spec(old), name=new)
    if waiting := queues.count_waiting(control, _queues(control, renamed)):
        raise Refused(
            _describe(new, waiting),
            remedy=f"choose another name, or purge them: flowctl queue purge {min(waiting)}",
        )


def _describe(network: str, waiting: Mapping[QueueName, int]) -> str:
    messages = plural(sum(waiting.values()), "message")
    return f"a deleted {network} has left {messages} in {first_of(list(waiting))}"


def _await_workers(control: Control, network: str) -> None:
    def has_former_workers() -> bool:
        store = control.store
        return store.erasure.has_workers(network) and store.flows.is_name_of_deleted(network)

    if has_former_workers() and all(
        has_former_workers() for _ in poll(0.1, timeout=_WORKER_TIMEOUT)
    ):
        raise TimedOut(
            f"calls of the deleted {network} still run, and their messages would reach the new one",
            remedy="run this command again when they have ended, or choose another name",
        )


def _queues(control: Control, spec: NetworkSpec) -> list[QueueName]:
    """Return the queues under a name; RabbitMQ lists none, so those of `spec` are added."""
    names = {row.name for row in left_queues.rows(control, spec.name, ())}
    for kind, name in _objects(spec):
        names.update(left_queues.of_object(spec.name, kind, name))
    return sorted(names)


def _objects(spec: NetworkSpec) -> Iterable[tuple[str, str]]:
    for processor in spec.processors:
        for socket in processor.sockets:
            yield "socket", socket_name(processor.name, socket.name)
    for plug in spec.plugs:
        yield "plug", plug_name(plug)
