"""Records the tags of sent messages, and finds the runs that match a `Selector`.

Tags are either given with a send, or taken from the input by the paths in the socket's `tags`. A
selector such as `order=4711` matches tags; `4711` alone also matches an idempotency key.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta

from msgspec import structs

from flowctl.base.clock import within
from flowctl.errors import BrokerDenied, Denied, FlowError, PublishFailed, Unavailable
from flowctl.model.addresses import network_of, split_queue
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tags import (
    MOST_SHOWN,
    Match,
    Selector,
    Tag,
    TagRow,
    given_rows,
    input_rows,
    paths_checksum,
    split_term,
)
from flowctl.model.cluster.access import Role
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.references import ids_in
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services.queues import backlog

ALL = 1 << 40
"""A limit that all runs are within."""
_PORTION = 500
"""Runs that a cancellation or deletion reads together."""
_WRITE_TIMEOUT = 1.0
"""Seconds for which a sender waits for a database that is unavailable."""


@contextmanager
def recording(
    control: Control,
    socket: Socket,
    made: Sequence[Message],
    delay: float,
    has_reply: Callable[[], object] | None,
) -> Iterator[Sequence[Message]]:
    """Record the tags of messages, so that their runs are found while they wait.

    Yields the messages to send.

    A single message keeps its tags for its worker, so that its sender need not wait for the disk a
    second time. Several messages keep them only if the database is unavailable.
    """
    at = control.clock.now() + timedelta(seconds=delay)
    tags = control.store.tags

    if len(made) == 1:
        yield made
        if not (has_reply and has_reply()):
            with suppress(FlowError), within(_WRITE_TIMEOUT):
                tags.add_ahead(_rows(socket, made, _with_inputs(control, socket, made)), at)
        return

    with suppress(FlowError), within(_WRITE_TIMEOUT):
        with_inputs = _with_inputs(control, socket, made)
        add = tags.add if made[0].keyed or str(made[0].run_id) != made[0].id else tags.add_new
        add(_rows(socket, made, with_inputs), at)
        # `tagged` lets the worker skip the tags of an input; with 0 it records them itself.
        checksum = paths_checksum(socket.spec.tags)
        complete = {m.id for m in made if m.id in with_inputs and not ids_in(m.body)}
        made = [structs.replace(m, tags=(), tagged=checksum * (m.id in complete)) for m in made]

    try:
        yield made
    except (PublishFailed, BrokerDenied) as error:  # after other errors, they may have arrived
        accepted = set(error.accepted if isinstance(error, PublishFailed) else ())
        begun = {message.run_id for message in made if message.id in accepted}
        with suppress(FlowError):
            tags.withdraw(sorted({message.run_id for message in made} - begun), at)
        raise


def _with_inputs(control: Control, socket: Socket, messages: Sequence[Message]) -> set[str]:
    """Return the messages whose sender records the tags of their inputs.

    A worker does it for the others.
    """
    account = control.store.accounts.cached
    is_limited = account and (account.hides_payloads or account.role is Role.CALLER)
    if is_limited or not socket.spec.tags:
        return set()
    # A repeated key may have another input, which does not run.
    keyed = [message.run_id for message in messages if message.keyed]
    known = control.store.tags.known_runs(keyed) if keyed else ()
    return {message.id for message in messages if message.run_id not in known}


def _rows(socket: Socket, messages: Sequence[Message], with_inputs: set[str]) -> list[TagRow]:
    socket_key = socket.network, socket.name
    rows = [row for message in messages if message.tags for row in given_rows(message, *socket_key)]
    arguments = socket.task.arguments if socket.task else ()
    inputs = [(message, message) for message in messages if message.id in with_inputs]
    return rows + input_rows(socket, inputs, arguments)


def of_run(control: Control, run_id: str) -> list[Tag]:
    """Return the tags of a run that the user may see."""
    with suppress(Denied):  # an account that may only call
        return control.store.tags.of_run(run_id, MOST_SHOWN)
    return []


def of_runs(control: Control, run_ids: Collection[str]) -> dict[str, list[Tag]]:
    """Return the same for each of these runs that has tags."""
    with suppress(Denied):
        return control.store.tags.of_runs(run_ids, MOST_SHOWN)
    return {}


def runs(control: Control, selector: Selector, limit: int = 1000) -> list[RunId]:
    """Return the newest runs that match a selector, also those without a recorded call."""
    return [match.run_id for match in matches(control, selector, limit)]


def matches(
    control: Control, selector: Selector, limit: int, *, in_queues: bool = True
) -> list[Match]:
    """Return the newest matches of a selector in the selected network, or in all.

    If the database has none for a single value, `in_queues` searches them for a message with that
    key.
    """
    if not selector:
        return []
    network = scope(control)
    matched = control.store.tags.matches(selector, network, limit)
    if matched or not in_queues:
        return matched
    return queued_matches(control, selector, network, limit)


def all_matches(control: Control, selector: Selector) -> list[Match]:
    """Return all matches of a selector that the database knows, newest first."""
    return matches(control, selector, ALL, in_queues=False)


def portions[T](runs: Sequence[T]) -> Iterator[Sequence[T]]:
    """Divide any number of runs into parts for one query each."""
    return (runs[start : start + _PORTION] for start in range(0, len(runs), _PORTION))


def queued_matches(control: Control, selector: Selector, network: str, limit: int) -> list[Match]:
    """Return the queued messages whose key is the only value of a selector."""
    if len(selector) > 1 or split_term(selector[0])[0]:
        return []
    matched: list[Match] = []
    with suppress(Denied, Unavailable):
        matched = list(_queued_keys(control, selector[0], network))
    # A worker may have taken the message meanwhile.
    return matched[:limit] or control.store.tags.matches(selector, network, limit)


def _queued_keys(control: Control, key: str, network: str) -> Iterator[Match]:
    control.may_read_messages(*([network] if network else control.limits()))
    calls = [
        call
        for call in control.store.tags.keyed_calls(key)
        if call.queue and network in ("", network_of(call.queue))
    ]
    depths = backlog.due_depths(control, {call.queue for call in calls})
    for call_id, queue in calls:
        is_filled = queue in depths and depths[queue].total
        if is_filled and (position := backlog.locate(control, call_id, [queue])):
            home, socket = split_queue(queue)
            sent_at = position.message.sent_at or control.clock.now()
            yield Match(position.message.run_id, home, socket, sent_at, key)
