"""Retries failed calls within their runs.

One transaction takes the dead letters of some hundred calls, reopens their records and stores their
messages in the outbox. So an interrupted retry leaves each call either failed or on its way.
`retry_messages.py` builds the messages, and `retry_checks.py` has the refusals.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from msgspec import structs

from flowctl.base.text.formatting import plural
from flowctl.model.addresses import NO_QUEUE, QueueName, queue_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.repeats import Repeat
from flowctl.model.cluster.access import Right
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, ignore_progress
from flowctl.state.calls.retried_calls import Resend
lazy from flowctl.services.networks import newest_code, renamed_queues
lazy from flowctl.services.queues import storages
lazy from flowctl.services.records import call_changes, call_pages
lazy from flowctl.services.repairs import (
    earlier_replays,
    replaced_inputs,
    retry_checks,
    retry_messages,
)

_BATCH = 500
"""Calls in one transaction; fewer if their inputs are large."""


class LetterMove(NamedTuple):
    """The queues that a user has named for a retry."""

    dead: QueueName = NO_QUEUE
    target: QueueName = NO_QUEUE
    """Empty if each dead letter returns to the queue that it came from."""


_NO_MOVE = LetterMove()


def retry(
    control: Control,
    calls: Sequence[Call],
    edited: Payload | None = None,
    *,
    once: bool = False,
    named: bool = False,
    is_confirmed: bool = False,
    move: LetterMove = _NO_MOVE,
    progress: Progress = ignore_progress,
) -> list[Repeat]:
    """Retry failed calls with `edited` as their input, or each with its own.

    With `once`, a call without a dead letter gets the ID that a replay by a filter gives it.
    For a canvas, its failed steps are retried. A report without such a step is skipped, unless the
    user has `named` the calls. Work that was replayed runs again only if that `is_confirmed`.
    A call that another command has repaired meanwhile is omitted.

    Raises:
        NotFound: the socket of a call was removed.
        Refused: see `retry_checks.required` and `refuse_named`, and `newest_code.require`.
    """
    if named:
        retry_checks.refuse_named(control, calls, is_edited=edited is not None)

    present = renamed_queues.present_sockets(control, calls)
    control.may_write(Right.SEND, *{network for network, _ in present.values()})

    calls = retry_checks.required(
        control, calls, needs_input=edited is None, needs_socket=not move.target
    )
    if not is_confirmed:
        retry_checks.refuse_replayed(earlier_replays.of_calls(control, calls))
    call_changes.check_locks(control, calls)
    queues = {queue_of(*present[call.id]) for call in calls if call.id in present}
    newest_code.require(control, {move.target} if move.target else queues)

    if edited and calls:
        edited = replaced_inputs.prepare(control, calls, edited)
    messages = retry_messages.RetryMessages(control, edited, once=once, target=move.target)

    repeats: list[Repeat] = []
    try:
        for sent in _send(control, calls, messages):
            repeats += sent
            progress(len(repeats), len(calls))
    finally:
        if repeats:
            _record_retries(control, repeats, move, is_edited=bool(edited))
    return repeats


def _send(
    control: Control, calls: Sequence[Call], messages: retry_messages.RetryMessages
) -> Iterator[list[Repeat]]:
    """Yield the retries of each transaction."""
    delay = 0.0
    for batch in _batches(control, calls):
        resends = messages.of_calls(batch, delay)
        stored, outgoing = control.store.traffic.retries.store(resends)
        if not storages.publish_stored(control, outgoing):
            delay = storages.FULL_PAUSE  # so that later messages do not overtake those that wait
        yield list({resend.call.id: _repeat_of(resend) for resend in stored}.values())


def _batches(control: Control, calls: Sequence[Call]) -> Iterator[list[Call]]:
    """Yield the calls of each transaction, those with the oldest dead letters first.

    The steps of a run stay together. Otherwise its canvas could fail again with some of them.
    """
    by_id: dict[str, Call] = {call.id: call for call in reversed(calls)}
    with_letter = control.store.traffic.parked.letter_queues(by_id)
    ordered = [by_id.pop(id_) for id_ in with_letter] + list(by_id.values())

    steps = defaultdict[str, list[Call]](list)
    for call in ordered:
        if call.canvas:
            steps[call.run_id].append(call)

    for part in call_pages.by_input_size(control, ordered, _BATCH):
        groups = (steps.pop(call.run_id, ()) if call.canvas else [call] for call in part)
        if batch := [call for group in groups for call in group]:
            yield batch


def _repeat_of(resend: Resend) -> Repeat:
    outgoing = resend.outgoing
    run_id = resend.call.run_id
    return Repeat(old=resend.call, id=outgoing.message.id, run_id=run_id, queue=outgoing.queue)


def _record_retries(
    control: Control, repeats: Sequence[Repeat], move: LetterMove, *, is_edited: bool
) -> None:
    """Add the entry for retried calls to the history."""
    if is_edited:
        # The command line may contain the new input, which not every reader of the history may see.
        author = control.author and structs.replace(control.author, command="")
        control = replace(control, author=author)

    action, command = "retry", "flowctl errors retry"
    result = f"{plural(len(repeats), 'call')} sent again"
    if move.target:
        action, command = "move", f"flowctl queue move {move.dead} {move.target}"
        result = f"{plural(len(repeats), 'message')} moved"
    elif move.dead:
        command = f"flowctl queue retry {move.dead}"
        homes = ", ".join(dict.fromkeys(repeat.queue for repeat in repeats))
        result = f"{plural(len(repeats), 'message')} back to {homes}"

    retried = [repeat.old for repeat in repeats]
    named = [queue for queue in move if queue]
    call_changes.record(control, action, command, retried, "", result, queues=named)
