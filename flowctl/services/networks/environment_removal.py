"""Remove an environment: all its copies, with everything that `undo` would need."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import first_of
from flowctl.errors import Conflict, InvalidInput, NotFound, Refused, TimedOut
from flowctl.model.addresses import network_of
from flowctl.model.cluster.access import Right
from flowctl.services.control import Control
lazy from flowctl.base.text import environments
lazy from flowctl.services import change_log
lazy from flowctl.services.access import former_rights
lazy from flowctl.services.networks import networks, unfinished_removals
lazy from flowctl.services.queues import backlog, left_queues, queues

_WORKER_TIMEOUT = 120.0
"""Seconds to wait for the workers of the deleted copies, which finish their running calls."""


def find_copies(control: Control, text: str) -> list[str]:
    """Return the copies in an environment, also deleted ones that have left something.

    Raises:
        InvalidInput: the name is invalid, or that of production.
        NotFound: the environment has none.
        Denied: another environment is selected, or the user may not delete a copy.
    """
    if not (environment := environments.parse(text, "delete environment")):
        raise InvalidInput("production cannot be deleted", remedy="flowctl delete app NAME")
    if control.environment not in ("", environment):
        raise InvalidInput(
            f"environment {control.environment} is selected, not {environment}",
            remedy=f"add --environment {environment}",
        )
    known = {
        name: control.store.environments.of(name) for name in control.store.erasure.known_networks()
    }
    if not (copies := sorted(name for name in known if known[name] == environment)):
        # No similar name is suggested: that of another preview must not be deleted.
        raise NotFound("environment", environment, remedy="flowctl ls apps")
    control.may_write(Right.DEVELOP, *copies)
    return copies


def remove(control: Control, copies: Sequence[str], *, purge: bool) -> Iterator[str]:
    """Remove the copies of `find_copies`, and yield a sentence for each step.

    After an interruption, a second call completes the removal.

    Raises:
        Refused: messages wait and `purge` is not set, or a copy is locked; nothing was changed.
        Conflict: another command brought a copy back meanwhile.
        TimedOut: calls of the copies still run.
    """
    control = unfinished_removals.with_mark(control)
    present = [
        network.name for network in networks.list_networks(control) if network.name in copies
    ]

    # Check all copies first, so that a refusal deletes none.
    for name in present:
        networks.check_deletable(control, name, together=copies)
        if not purge:
            names = queues.of_topology(networks.topology(control, name))
            waiting = backlog.count_left_by_removal(control, names)
            networks.refuse_while_waiting(waiting, name, "add --purge to drop them")

    for name in present:
        networks.delete(control, name, purge=True, together=copies)
        yield f"{name} deleted"

    yield from _await_workers(control, copies)

    for name in copies:
        _refuse_applied(control, copies)
        _delete_queues(control, name)
        control.store.erasure.erase(name)
        control.store.project_files.delete_unused(name)

    _end_rights(control, copies)


def _refuse_applied(control: Control, copies: Sequence[str]) -> None:
    for network in control.store.flows.networks():
        if network.name in copies:
            raise Conflict(
                f"{network.name} came back during the deletion, and was kept",
                remedy="to delete it too, run this command again",
            )


def _delete_queues(control: Control, network: str) -> None:
    """Delete all queues that a deleted network has ever had, and then its trash.

    Some remain after an interruption, or return with a worker that reconnects. RabbitMQ lists no
    queues, and the events were purged, so the names come from the history.
    """
    names = {row.name for row in left_queues.rows(control, network, ())}
    for page in change_log.pages(control, network):
        for change in (change for entry in page for change in entry.differences):
            names.update(left_queues.of_object(network, change.kind, change.name))
    queues.throw_all(control, sorted(names))  # an account deletes messages only in the trash
    trash = (trash.queue for trash in control.store.journal.trash())
    names.update(queue for queue in trash if network_of(queue) == network)
    backlog.delete_queues(control, sorted(names))


def _await_workers(control: Control, copies: Sequence[str]) -> Iterator[str]:
    def running() -> list[str]:
        _refuse_applied(control, copies)
        return list(filter(control.store.erasure.has_workers, copies))

    if not (names := running()):
        return
    yield f"waiting for the workers of {first_of(names)} to end; if interrupted, run this again"
    if all(running() for _ in poll(0.2, timeout=_WORKER_TIMEOUT)):
        raise TimedOut(
            f"calls of {first_of(names)} still run, so their records were kept",
            remedy="run this command again when they have ended",
        )


def _end_rights(control: Control, copies: Sequence[str]) -> None:
    """End the rights of the tokens and accounts that name a copy, if the user may change them."""
    for name in copies:
        with suppress(Refused):
            former_rights.end(control, name)
