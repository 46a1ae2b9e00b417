"""What a plan reports about the events of an app, their open waits, and the kept events."""

from collections.abc import Iterator
from contextlib import suppress

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, named_queue, socket_of
from flowctl.model.calls.awaited_events import socket_pair
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.networks.flow import SocketSpec
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.load import event_checks
from flowctl.services.control import Control
lazy from flowctl.services.queues import stored_calls

_MOST_CHECKED = 5_000
"""Kept events of a socket."""


def warnings(control: Control, changes: Changes) -> Iterator[str]:
    """Yield the warnings for events that change or are removed."""
    for change in changes.of("socket"):
        before, after = (
            spec if isinstance(spec, SocketSpec) and spec.named_by else None
            for spec in (change.before, change.after)
        )
        socket = named_queue(changes.network, change.name)
        if before:
            with suppress(StateDenied):
                yield from _of_event(control, socket, before, after)


def _of_event(
    control: Control, socket: QueueName, before: SocketSpec, after: SocketSpec | None
) -> Iterator[str]:
    name = socket_of(socket)
    kept, waits = (_count_held(control, side) for side in socket_pair(socket))

    if after is None:
        if kept or waits:
            yield (
                f"removing the event {name} ends {plural(waits, 'open wait')} without a result,"
                f" and drops {plural(kept, 'kept event')}; see them with `flowctl ls waits`"
            )
        return

    if before.named_by != after.named_by and (kept or waits):
        yield (
            f"new events of {name} are named by {after.named_by}, but {plural(waits, 'open wait')}"
            f" and {plural(kept, 'kept event')} keep their names by {before.named_by}"
        )

    if before.schemas == after.schemas:
        return

    if waits:
        yield (
            f"the type of the event {name} changes with {plural(waits, 'open wait')};"
            " the steps after them must accept the new type"
        )
    if kept:
        yield from _of_kept(control, socket, after, kept)


def _count_held(control: Control, socket: QueueName) -> int:
    return sum(row.count for row in stored_calls.count_held(control, HeldQuery(socket=socket)))


def _of_kept(control: Control, socket: QueueName, after: SocketSpec, count: int) -> Iterator[str]:
    held = stored_calls.held_calls(control, HeldQuery(socket=socket), limit=_MOST_CHECKED)
    readable = [call.message for call in held if call.message.content_type]

    misfits = [
        message.id[:12] for message in readable if event_checks.type_problem(after, message.body)
    ]
    if misfits:
        yield (
            f"the new type of {socket_of(socket)} does not fit"
            f" {plural(len(misfits), 'kept event')}: {first_of(misfits)};"
            " a step that receives one fails as `schema`"
        )

    if unchecked := max(0, count - len(readable)):
        yield (
            f"the type of {socket_of(socket)} changes, and {plural(unchecked, 'kept event')}"
            " could not be checked"
        )
