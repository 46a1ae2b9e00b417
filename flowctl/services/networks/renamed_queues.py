"""Move messages from the queues of renamed networks, processors and plugs to the new ones.

A renaming is recorded before or with the change of the name. If this process is killed in between, the leading
scheduler moves the messages, and also those that are sent to the old queues afterwards.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from flowctl.broker.base import Depth, QueueSpec
from flowctl.errors import Unavailable
from flowctl.failpoints import reach
from flowctl.model.calls.calls import Call, Event
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.naming import parked_queue
from flowctl.services.control import Control
from flowctl.services.queues import queue_contents, queues

ACTION = "renaming"
GRACE_PERIOD = timedelta(minutes=10)
"""After this time nothing in an old queue is unacknowledged: workers hold longer calls by a claim."""
_FOLLOWED = timedelta(days=1)
"""Time for which old queues are searched for messages."""
_RECENT = 200


def announce(control: Control, network: str, names: Mapping[str, str]) -> None:
    """Record the new names of plugs, by old name, before the plugs are renamed."""
    if not names:
        return
    now = control.clock.now()
    control.store.events.add(
        [
            Event(id=0, at=now, kind="plug", object=old, action=ACTION, note=new, network=network)
            for old, new in names.items()
        ]
    )


def follow(control: Control) -> int:
    """Move the messages in the queues of former names, and return how many were moved."""
    now = control.clock.now()
    renamings = [event for event in _renamings(control) if now - event.at < _FOLLOWED]
    if not renamings:
        return 0
    flows = control.store.flows
    sockets = flows.sockets()
    present = {spec.name: spec for spec in queues.specs_of(sockets, flows.plugs())}
    for name in [parked_queue(network.name) for network in flows.networks()]:
        present[name] = QueueSpec(name=name)
    former = _former(renamings, present)
    depths = queue_contents.depths(control, former)
    moved = 0
    for old, depth in depths.items():
        name, at = former[old]
        moved += _move(control, old, present[name], depth, is_grace_over=now - at > GRACE_PERIOD)
    for event in renamings:
        # Queues of plugs may begin with the former name.
        is_used = any(socket.queue.startswith(event.object) for socket in sockets)
        if event.kind == "queue" and not is_used:
            moved += control.store.renaming.return_values(event.object)
    return moved


def are_recent(control: Control) -> bool:
    """Return whether something was renamed so recently that its former queues may still get messages."""
    now = control.clock.now()
    return any(now - event.at < GRACE_PERIOD for event in _renamings(control))


def follow_soon(control: Control) -> int:
    """Move the messages now; if the broker is unavailable, the scheduler does it later."""
    try:
        return follow(control)
    except Unavailable:
        return 0


def present_names(control: Control, names: Sequence[str]) -> dict[str, str]:
    """Return the present name of each of these queues that belongs to a renamed object."""
    renamings, found = _renamings(control), {}
    for name in names:
        present = name
        for event in renamings:
            old, new = _change(event)
            if present.startswith(old) if old.endswith(".") else present == old:
                present = new + present[len(old) :]
        if present != name:
            found[name] = present
    return found


def with_present(control: Control, network: str, sockets: Sequence[str]) -> tuple[str, ...]:
    """Return sockets of a network, and also their present names if they were renamed."""
    names = [f"{network}.{socket}" for socket in sockets]
    present = present_names(control, names).values()
    return tuple(dict.fromkeys((*sockets, *(name.partition(".")[2] for name in present))))


def with_former(control: Control, network: str, sockets: Sequence[str]) -> tuple[str, ...]:
    """Return sockets of a network, and those of their former names that no other socket has now."""
    renamings = [event for event in _renamings(control) if event.kind == "queue"]
    if not renamings:
        return tuple(sockets)
    names = {socket.queue: socket.name for socket in control.store.flows.sockets(network)}
    former = [
        old.partition(".")[2]
        for old, (present, _) in _former(renamings, names).items()
        if names[present] in sockets
    ]
    return (*sockets, *sorted({*former} - {*names.values()}))


def former_processors(
    control: Control, names: Container[tuple[str, str]], every: Sequence[Processor]
) -> set[tuple[str, str]]:
    """Return the former networks and names of some of all processors, unless another has them now."""
    renamings = [event for event in _renamings(control) if event.kind == "queue"]
    present = {f"{item.network}.{item.name}.": (item.network, item.name) for item in every}
    former = (old for old, (new, _) in _former(renamings, present).items() if present[new] in names)
    return {(network, name) for network, name, _ in (old.split(".") for old in former)}


def present_sockets(control: Control, calls: Sequence[Call]) -> dict[CallId, tuple[str, str]]:
    """Return the present network and socket of each call, whose record keeps the names of its time.

    If another processor has taken a former name, calls that ended before the renaming do not belong to it.
    """
    renamings = [event for event in _renamings(control) if event.kind == "queue"]
    used = {socket.queue for socket in control.store.flows.sockets()} if renamings else set()
    found = {}
    for call in calls:
        name = f"{call.network}.{call.socket}"
        ended = call.finished_at or control.clock.now()
        for event in renamings:
            if name.startswith(event.object) and (ended <= event.at or name not in used):
                name = event.note + name[len(event.object) :]
        network, _, socket = name.partition(".")
        found[call.id] = network, socket
    return found


def times(control: Control) -> list[datetime]:
    """Return when networks or processors were renamed; between these, a name in records has one meaning."""
    return [event.at for event in _renamings(control) if event.kind == "queue"]


def _renamings(control: Control) -> list[Event]:
    """Return the latest renamings of plugs, and of all queues of an object, in order."""
    found = [
        event
        for kind in ("plug", "queue")
        for event in control.store.events.list(kind=kind, action=ACTION, newest=True, limit=_RECENT)
    ]
    return sorted(found, key=lambda event: event.id)


def _change(event: Event) -> tuple[str, str]:
    """Return the old and the new name of a queue, or the beginnings of several, which end with a dot."""
    if event.kind == "queue":
        return event.object, event.note
    return f"{event.network}.{event.object}", f"{event.network}.{event.note}"


def _former(renamings: Sequence[Event], present: Iterable[str]) -> dict[str, tuple[str, datetime]]:
    """Return the former names of queues, each with the present name and the time of its change.

    A former name that is in use again is omitted.
    """
    names = dict.fromkeys(present, "")
    found: dict[str, tuple[str, datetime]] = {}
    for event in reversed(renamings):
        old, new = _change(event)
        for name in [*names]:
            if name.startswith(new) if new.endswith(".") else name == new:
                former = old + name[len(new) :]
                if former not in names:
                    names[former] = names[name] or name
                    found[former] = names[former], event.at
    return found


def _move(control: Control, old: str, new: QueueSpec, depth: Depth, *, is_grace_over: bool) -> int:
    reach("plug.renamed")
    if depth.ready or depth.delayed:
        queues.declare(control, [new])
        return queue_contents.move(control, old, new.name)
    if not depth.unacked and is_grace_over:
        control.broker.delete(old)
    return 0
