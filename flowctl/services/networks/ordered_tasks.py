"""Refuses to give other queues to tasks that depend on the order of their messages.

Senders learn a new name one after the other, so a call in the new queue can overtake an earlier one
in the old queue. Only the user can stop the senders, and confirms that by forcing the change.
"""

from collections.abc import Iterator, Set

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import SocketName, processor_of, socket_name
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.waits import JoinMode
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import renames
from flowctl.services.control import Control


def risks(changes: Changes, target: NetworkSpec) -> Iterator[tuple[str, str]]:
    """Yield a sentence and a remedy if changes give such a socket or its plug another name."""
    yield from _risks(target, {*changes.names.values()}, {*renames(changes, target).values()})


def check_renaming(control: Control, network: str, processor: str, command: str) -> None:
    """Raise `Refused` if the renaming of a network, or of one processor, concerns such a socket."""
    spec = control.store.flows.spec(network)
    renamed = {processor} if processor else {each.name for each in spec.processors}

    for sentence, remedy in _risks(spec, renamed, set()):
        raise Refused(sentence, remedy=f"{remedy}, and run: {command} --force")


def _risks(
    network: NetworkSpec, processors: Set[str], objects: Set[str]
) -> Iterator[tuple[str, str]]:
    """Yield the risk of new names for some processors, and for single sockets and plugs."""
    # A plug without a name is named after its ends.
    behind_plugs = {
        plug.target
        for plug in network.plugs
        if plug_name(plug) in objects
        or (not plug.name and processor_of(SocketName(plug.source)) in processors)
    }

    names = [
        name
        for processor in network.processors
        for socket in processor.sockets
        if _needs_order(socket)
        if (name := socket_name(processor.name, socket.name)) in objects
        or processor.name in processors
        or (name in behind_plugs and not socket.wait_all)  # its plugs keep their names
    ]
    if names:
        sentence = (
            f"the order of calls matters for {first_of(sorted(names))}, "
            "and a call that is sent during this change could overtake an earlier one"
        )
        yield sentence, "stop the programs and pause the tasks that send these calls"


def _needs_order(spec: SocketSpec) -> bool:
    is_paired_by_order = spec.join.by_arrival or spec.join.mode is JoinMode.LATEST
    return spec.keeps_order or is_paired_by_order
