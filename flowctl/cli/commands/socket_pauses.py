"""The part of `pause` and `resume` that concerns single sockets."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.session import Session
from flowctl.errors import NotFound
from flowctl.model.networks.flow import Socket
from flowctl.render.basics.table import builtin
from flowctl.services import operations
from flowctl.services.cluster import processors, socket_pauses
from flowctl.services.control import Control
from flowctl.services.networks import networks, sockets
from flowctl.services.object_names import split

_KINDS = ("socket", "sockets", "task", "tasks")


def socket_address(control: Control, verb: str, word: str) -> str:
    """Return the address of the socket that a word names; empty if it may name a processor.

    Raises:
        NotFound: it is the name of a task without its processor, or the name that Celery has for
            one.
    """
    head, slash, rest = word.partition("/")
    # `tasks/price` is a processor of the network `tasks`.
    if (
        slash
        and head in _KINDS
        and head not in [record.name for record in networks.list_networks(control)]
    ):
        return rest
    try:
        (sockets.find if "." in word else processors.find)(control, word)
    except NotFound as error:
        network, name = split(control, word)
        if meant := [
            socket.address
            for socket in sockets.list_sockets(control, network)
            if name in (socket.spec.name, socket.spec.task)
        ]:
            remedy = f"for the task: flowctl {verb} {' '.join(meant)}"
            raise NotFound(error.kind, name, remedy=remedy) from error
    return word if "." in word else ""


def request_socket(session: Session, control: Control, verb: str, address: str) -> Socket:
    """Pause or resume a socket, and print its state."""
    socket: Socket = operations.find(verb, "socket").run(control, address, "")
    document = builtin(sockets.as_shown(control, socket))
    show_done(
        session.flags, "socket", socket.name, socket_pauses.describe(control, socket), document
    )
    return socket


def wait_for_sockets(
    session: Session, control: Control, changed: Sequence[Socket], limit: float
) -> None:
    """Wait until the workers of these sockets have read the change."""
    outcome = socket_pauses.await_workers(
        control,
        changed,
        limit,
        lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
    )
    print_message(session.flags, outcome)
