"""Operations that change objects: to which kinds each applies, and what performs it.

The command line and the cockpit look operations up here. Modules that only some operations need are
imported when these run, so that `flowctl scale` starts quickly.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING, Any, NamedTuple

from flowctl.base.text.formatting import with_article
from flowctl.errors import InvalidInput
from flowctl.model.states import Desired
from flowctl.services.cluster import processors
from flowctl.services.control import Control
lazy from flowctl.services import deletions
lazy from flowctl.services.calls import cancellations
lazy from flowctl.services.cluster import fleet, socket_pauses
lazy from flowctl.services.editing import copies
lazy from flowctl.services.networks import (
    network_requests,
    renaming,
    restoring,
    sockets,
    webhook_addresses,
)
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import plans as repair_plans
lazy from flowctl.services.repairs.retry_plans import RetryLetters

if TYPE_CHECKING:
    from flowctl.model.calls.call_queries import CancelledCall
    from flowctl.model.networks.flow import Socket
    from flowctl.services.editing.copies import Copied
    from flowctl.services.networks.network_requests import Requested
    from flowctl.services.networks.plans import Plan

Run = Callable[[Control, str, str], Any]
"""Changes the object with an address, by an argument that may be empty.

Returns what the service returns.
"""


class Danger(IntEnum):
    """How much is at stake, and so what the cockpit asks for."""

    NONE = 0  # nothing is changed
    MILD = 1  # no confirmation, because the opposite is as easy
    MODERATE = 2  # the user confirms with `y`
    SEVERE = 3  # the user types the name of the object


@dataclass(frozen=True)
class Operation:
    """An operation on objects of some kinds."""

    verbs: tuple[str, ...]
    """Its name, then synonyms."""
    kinds: frozenset[str]
    run: Run
    danger: Danger = Danger.MILD
    command: str = ""
    """The command that performs it, if that is not its name."""
    prompts: bool = False
    """Whether the command asks for confirmation on a terminal."""
    atomic: bool = True
    """Whether it is one transaction: if the database does not respond, nothing was changed."""


def find(verb: str, kind: str) -> Operation:
    """Return the operation of this name for objects of a kind.

    Raises:
        InvalidInput: there is none for this kind.
    """
    named = [operation for operation in OPERATIONS if verb in operation.verbs]
    for operation in named:
        if kind in operation.kinds:
            return operation
    kinds = [kind for operation in named for kind in sorted(operation.kinds)]
    raise InvalidInput(
        f"cannot {verb} {with_article(kind)}", remedy="use one of " + ", ".join(kinds)
    )


def _set_processor_state(desired: Desired) -> Run:
    return lambda control, name, _: processors.request(control, name, desired)


def _set_socket_state(desired: Desired) -> Run:
    def run(control: Control, address: str, _argument: str) -> Socket:
        return socket_pauses.request(control, sockets.find(control, address), desired)

    return run


def _replace_address(control: Control, address: str, _argument: str) -> str:
    """Return the new path of the webhook."""
    return webhook_addresses.replace_address(control, sockets.find(control, address))


def _act_on_network(verb: str) -> Run:
    def run(control: Control, name: str, _argument: str) -> Requested:
        if verb == "restart":
            return network_requests.restart(control, name)
        return network_requests.request(control, name, verb)

    return run


def _rename_processor(control: Control, address: str, name: str) -> str:
    """Return the network of the processor."""
    return renaming.rename_processor(control, address, name)


def _rename_network(control: Control, address: str, name: str) -> str:
    """Return whose rights have ended, and what an administrator has left to do."""
    return renaming.rename_network(control, address, name)


def _copy(kind: str) -> Run:
    def run(control: Control, address: str, name: str) -> Copied:
        copy = copies.copy_network if kind == "network" else copies.copy_processor
        return copy(control, address, name)

    return run


def _set_agent_state(desired: Desired, *, move: bool = False) -> Run:
    return lambda control, name, _: fleet.request_agent(control, name, desired, move=move)


class Moved(NamedTuple):
    """The outcome of a move of messages, or of a retry of dead letters."""

    queue: str
    """The target of the move, or the queue of the dead letters."""
    messages: int
    notes: list[str]
    """What was left out."""


def _purge_queue(control: Control, name: str, _argument: str) -> int:
    """Return the number of messages."""
    return queues.purge(control, queues.find(control, name))


def _retry_dead_letters(control: Control, name: str, _argument: str) -> Moved:
    queue = queues.find(control, name, dead=True)
    return _retry_letters(control, RetryLetters(queue), queue)


def _move_messages(control: Control, name: str, target: str) -> Moved:
    source, goal = queues.find(control, name), queues.find(control, target)
    if RetryLetters.is_move(source, goal):
        return _retry_letters(control, RetryLetters(source, target=goal), goal)
    return Moved(goal, queues.move(control, source, goal, []), [])


def _retry_letters(control: Control, repair: RetryLetters, queue: str) -> Moved:
    planned = repair_plans.plan(control, repair)
    return Moved(queue, repair_plans.carry_out(control, planned).count, planned.notes)


def _cancel_call(control: Control, name: str, _argument: str) -> CancelledCall:
    return cancellations.cancel(control, name)


def _restore_version(control: Control, name: str, _argument: str) -> Plan:
    """Return what was changed."""
    return restoring.restore(control, name)


def _delete(kind: str) -> Run:
    def run(control: Control, name: str, _argument: str) -> None:
        for _ in deletions.prepare(control, kind, name).carry_out():
            pass

    return run


_PROCESSOR, _AGENT, _NETWORK = (frozenset({kind}) for kind in ("processor", "agent", "network"))
_QUEUED = frozenset({"queue", "plug", "socket"})

OPERATIONS = (
    Operation(("scale",), _PROCESSOR, processors.scale),
    Operation(("pause",), _PROCESSOR, _set_processor_state(Desired.PAUSED)),
    Operation(("resume", "start"), _PROCESSOR, _set_processor_state(Desired.RUNNING)),
    Operation(
        ("restart",),
        _PROCESSOR,
        lambda control, name, _: processors.restart(control, name),
        Danger.MODERATE,
    ),
    Operation(("stop",), _PROCESSOR, _set_processor_state(Desired.STOPPED), Danger.MODERATE),
    Operation(("rename",), _PROCESSOR, _rename_processor, Danger.MODERATE, "rename processor"),
    Operation(("copy",), _PROCESSOR, _copy("processor"), command="copy processor"),
    Operation(
        ("pause",), frozenset({"socket"}), _set_socket_state(Desired.PAUSED), command="pause socket"
    ),
    Operation(
        ("resume",),
        frozenset({"socket"}),
        _set_socket_state(Desired.RUNNING),
        command="resume socket",
    ),
    Operation(
        ("readdress",),
        frozenset({"socket"}),
        _replace_address,
        Danger.SEVERE,
        "update socket --new-address",
        prompts=True,
    ),
    Operation(("pause",), _NETWORK, _act_on_network("pause"), command="pause network"),
    Operation(("resume",), _NETWORK, _act_on_network("resume"), command="resume network"),
    Operation(("start",), _NETWORK, _act_on_network("start"), command="start network"),
    Operation(
        ("restart",), _NETWORK, _act_on_network("restart"), Danger.MODERATE, "restart network"
    ),
    Operation(("stop",), _NETWORK, _act_on_network("stop"), Danger.MODERATE, "stop network"),
    Operation(("rename",), _NETWORK, _rename_network, Danger.MODERATE, "rename network"),
    Operation(("copy",), _NETWORK, _copy("network"), Danger.MODERATE, "copy network"),
    Operation(("drain", "pause"), _AGENT, _set_agent_state(Desired.PAUSED), command="agent drain"),
    Operation(
        ("evacuate",),
        _AGENT,
        _set_agent_state(Desired.PAUSED, move=True),
        Danger.MODERATE,
        "agent drain --move",
    ),
    Operation(
        ("resume", "start"), _AGENT, _set_agent_state(Desired.RUNNING), command="agent resume"
    ),
    Operation(("stop",), _AGENT, _set_agent_state(Desired.STOPPED), Danger.SEVERE, "agent stop"),
    Operation(
        ("kill",),
        frozenset({"worker"}),
        lambda control, name, _: fleet.kill_worker(control, name),
        Danger.SEVERE,
        prompts=True,
        atomic=False,
    ),
    Operation(
        ("restore",), frozenset({"version"}), _restore_version, Danger.MODERATE, prompts=True
    ),
    Operation(("cancel",), frozenset({"call"}), _cancel_call, Danger.MODERATE, atomic=False),
    Operation(
        ("purge",),
        _QUEUED,
        _purge_queue,
        Danger.MODERATE,
        "queue purge",
        prompts=True,
        atomic=False,
    ),
    Operation(
        ("requeue",),
        frozenset({"queue", "socket"}),
        _retry_dead_letters,
        Danger.MODERATE,
        "queue retry",
        atomic=False,
    ),
    Operation(("move",), _QUEUED, _move_messages, Danger.MODERATE, "queue move", atomic=False),
    *(
        Operation(
            ("delete",), frozenset({kind}), _delete(kind), danger, f"delete {kind}", prompts=True
        )
        for kind, danger in (
            ("network", Danger.SEVERE),
            ("processor", Danger.SEVERE),
            ("socket", Danger.SEVERE),
            ("plug", Danger.MODERATE),
            ("deployment", Danger.MODERATE),
            ("scheduler", Danger.MODERATE),
        )
    ),
    Operation(
        ("forget", "delete"), _AGENT, _delete("agent"), Danger.SEVERE, "agent rm", prompts=True
    ),
    Operation(
        ("delete",),
        frozenset({"call"}),
        _delete("call"),
        Danger.MODERATE,
        "delete call",
        prompts=True,
    ),
)
