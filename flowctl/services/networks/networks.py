"""Find, read and delete networks."""

from collections.abc import Sequence

from flowctl.base.text.formatting import plural
from flowctl.errors import BrokerUnavailable, NotFound, Refused
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Network, Topology
from flowctl.planning.rollout_reports import BY_HAND
from flowctl.recipe.changes.diff import diff, differences
from flowctl.services.control import Control
from flowctl.services.object_names import missing_network
lazy from flowctl.services import change_log
lazy from flowctl.services.networks import renamed_queues, rollout_ends
lazy from flowctl.services.queues import backlog, left_queues, queues, stored_calls


def list_networks(control: Control) -> list[Network]:
    """Return all networks."""
    return list(control.store.flows.networks())


def find(control: Control, name: str) -> Network:
    """Return a network.

    Raises:
        NotFound: there is none of this name.
    """
    try:
        return control.store.flows.network(name)
    except NotFound as error:
        raise missing_network(control, name, error.near) from None


def topology(control: Control, name: str) -> Topology:
    """Return a network with everything in it.

    Raises:
        NotFound: there is none of this name.
    """
    try:
        return control.store.flows.topology(name)
    except NotFound as error:
        raise missing_network(control, name, error.near) from None


def hosts(control: Control, name: str) -> dict[str, list[tuple[str, str]]]:
    """Return the nodes and workers that serve each processor of a network."""
    nodes = {agent.name: agent.node for agent in control.store.fleet.agents()}
    by_processor: dict[str, list[tuple[str, str]]] = {}
    for worker in control.store.fleet.workers(network=name):
        pair = (nodes.get(worker.agent, worker.agent), worker.name)
        by_processor.setdefault(worker.processor, []).append(pair)
    return by_processor


def delete(
    control: Control,
    name: str,
    *,
    purge: bool = False,
    force: bool = False,
    together: Sequence[str] = (),
) -> dict[str, int]:
    """Delete a network with everything in it, and return the number of deleted rows by table.

    `purge` also deletes its calls, events and queues, and moves waiting messages to the trash,
    whose calls stay on record as cancelled; `force` leaves the messages in their queues.
    It may be needed by the networks in `together`, which the caller deletes too.

    Raises:
        Refused: messages wait in its queues, and neither option is given.
    """
    control.may_write(Right.DEVELOP, name)
    names = queues.of_topology(topology(control, name))
    if purge:
        check_deletable(control, name, together)
        orphans = [row.name for row in left_queues.rows(control, name, names)]
        names += queues.count_waiting(control, orphans)
        names += renamed_queues.former_queues(control, name, names)
        # First, because this can be undone: if the command is interrupted here, the network still
        # exists.
        queues.throw_all(control, names)
    elif not force:
        refuse_while_waiting(
            backlog.count_left_by_removal(control, names),
            name,
            "add --purge to drop them, or --force to leave them in their queues",
        )

    def act() -> dict[str, int]:
        # So that an undo brings back the stable version.
        for rollout in control.store.rollouts.active(name):
            rollout_ends.withdraw(control, rollout, f"{BY_HAND}{control.who}: deleted")
        for leftovers in control.store.rollouts.leftovers(name):
            control.store.rollouts.remove_leftovers(leftovers.rollout)

        return change_log.record_network_change(
            control,
            name,
            "delete",
            f"flowctl delete network {name}" + (" --purge" if purge else ""),
            lambda: control.store.flows.delete_network(name, purge=purge, together=together),
            changes=diff(control.store.flows.spec(name), None),
        )

    gone = control.store.journal.run_locked(act)
    if purge:
        gone = gone | {"queue": queues.delete_all(control, names)}
    else:
        left_queues.record(control, _nonempty_queues(control, names))
    return gone


def check_deletable(control: Control, name: str, together: Sequence[str] = ()) -> None:
    """Refuse a network that is locked or needed by another, before its queues are purged."""
    if control.author is not None:
        changed = differences(diff(control.store.flows.spec(name), None))
        entry = change_log.entry_of(control, "delete", "", name, changed)
        control.store.journal.check_locks(entry)
    control.store.flows.refuse_needed(name, together)


def _nonempty_queues(control: Control, names: Sequence[QueueName]) -> Sequence[QueueName]:
    """Return the queues that contain messages or will get some.

    If the broker is unavailable, all of them are returned.
    """
    busy = stored_calls.busy_queues(control, names)
    try:
        return sorted(busy.union(queues.count_waiting(control, names)))
    except BrokerUnavailable:
        return names


def waiting_text(count: int) -> str:
    """Return the beginning of a sentence about waiting messages.

    >>> waiting_text(1), waiting_text(1200)
    ('1 message waits', '1,200 messages wait')
    """
    return f"{plural(count, 'message')} {'waits' if count == 1 else 'wait'}"


def refuse_while_waiting(waiting: dict[QueueName, int], name: str, remedy: str) -> None:
    """Raise `Refused` with a remedy if messages wait in queues of the network `name`."""
    if waiting:
        total = sum(waiting.values())
        first = next(iter(waiting))
        raise Refused(
            f"{waiting_text(total)} in {plural(len(waiting), 'queue')} of {name}, such as {first}",
            remedy=remedy,
        )
