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
    """Yield the warnings for events whose type changes."""
    for socket, before, after in _changed_events(changes):
        if before.schemas != after.schemas:
            with suppress(StateDenied):
                yield from _of_new_type(control, socket, after)


def unmatched(control: Control, changes: Changes) -> Iterator[tuple[str, str]]:
    """Yield a sentence and a remedy for each event whose waits would miss their events."""
    for socket, before, after in _changed_events(changes):
        if before.named_by == after.named_by:
            continue

        kept = waits = 0
        with suppress(StateDenied):
            kept, waits = (_count_held(control, side) for side in socket_pair(socket))
        if kept or waits:
            sentence = (
                f"new events of {socket_of(socket)} are named by {after.named_by}, but "
                f"{plural(waits, 'open wait')} and {plural(kept, 'kept event')} keep their names "
                f"by {before.named_by}"
            )
            yield sentence, "declare a second event, and remove this one when no wait is left"


def _changed_events(changes: Changes) -> Iterator[tuple[QueueName, SocketSpec, SocketSpec]]:
    for change in changes.of("socket", "update"):
        before, after = (
            spec if isinstance(spec, SocketSpec) and spec.named_by else None
            for spec in (change.before, change.after)
        )
        if before and after:
            yield named_queue(changes.network, change.name), before, after


def _of_new_type(control: Control, socket: QueueName, after: SocketSpec) -> Iterator[str]:
    kept, waits = (_count_held(control, side) for side in socket_pair(socket))
    if waits:
        yield (
            f"the type of the event {socket_of(socket)} changes with {plural(waits, 'open wait')};"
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
