"""What a user must see between an operation and its undo, which hides it from the laws at rest.

Each law surrounds the operation, and raises `AssertionError`.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from flowctl.model.addresses import is_dead
from flowctl.model.calls.messages import Message
from flowctl.model.calls.runs import NEXT_STEP, RunStatus
from flowctl.model.calls.tags import Match
from flowctl.model.networks.flow import Track
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.records import tags
from flowctl.services.runs import found_runs
from flowctl.services.waits.waits import DECIDED

_OTHER_REASONS = (NEXT_STEP, DECIDED)
"""Those of a composition that waits for a removed step, and of a decided approval."""


def _waiting_messages(control: Control) -> list[Message]:
    names = queues.count_waiting(control, queues.model_queue_names(control))
    live = (name for name in names if not is_dead(name))
    return [message for name in live for message in queues.all_messages(control, name)]


@contextmanager
def emptying(control: Control, queue: str) -> Iterator[None]:
    """A purge takes all messages, also delayed and held ones."""
    before = {message.id for message in queues.all_messages(control, queue)}
    yield
    left = before & {message.id for message in queues.all_messages(control, queue)}
    assert not left, f"the purge of {queue} has left {len(left)} of {len(before)} messages"


@contextmanager
def keeping_tags_and_keys(control: Control) -> Iterator[None]:
    """Retention keeps the tags of a run with a waiting message, and the input of its key."""
    messages = _waiting_messages(control)
    keys = {f"key-{message.id}" for message in messages}
    kept_keys = keys & _entries(control)
    kept_tags = {own.run_id: tags.of_run(control, own.run_id) for own in messages}
    yield
    assert kept_keys <= _entries(control), "gc has deleted the input of a waiting key"
    if all(processor.spec.track is Track.ALL for processor in control.store.flows.processors()):
        found = {run: tags.of_run(control, run) for run in kept_tags}
        assert found == kept_tags, "gc has deleted the tags of an open run"


def _entries(control: Control) -> set[str]:
    return {row["id"] for row in control.store.dump()["task_entry"]}


@contextmanager
def naming_removed_sockets(control: Control) -> Iterator[None]:
    """`find` reports a call as queued for a removed socket if and only if that socket is gone."""
    runs = {message.run_id for message in _waiting_messages(control) if message.parent}
    yield
    present = {(socket.network, socket.name) for socket in control.store.flows.sockets()}
    for run in sorted(runs):
        for place in found_runs.describe(control, Match(run, "", "", control.clock.now())).places:
            if place.status is RunStatus.QUEUED and not place.detail.startswith(_OTHER_REASONS):
                is_removed = (place.network, place.socket) not in present
                assert place.detail.endswith("was removed") == is_removed, f"find reports {place}"
