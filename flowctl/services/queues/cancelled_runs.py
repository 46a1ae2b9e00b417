"""Dead letters that are not sent again.

Workers would drop those of cancelled calls and runs. A replay has done the work of others.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain

from flowctl.base.text.formatting import plural
from flowctl.errors import Refused
from flowctl.model.addresses import NO_QUEUE, QueueName, is_dead, network_of
from flowctl.model.calls.messages import Message
from flowctl.model.calls.runs import replayed_text
from flowctl.services.control import Control
from flowctl.services.queues.unrun_calls import cancelled_ids


def letters_to_send(
    control: Control,
    network: str,
    read: Callable[[int], Sequence[Message]],
    ids: Collection[str],
    limit: int,
    *,
    repeats_replays: bool = False,
) -> list[Message]:
    """Return the dead letters with these IDs, the first `limit`, or all, without cancelled ones.

    `read` returns the first messages of the queue, or all for 0. `network` is that of the target
    queue. Without `repeats_replays`, those of replayed work are left out as well.

    Raises:
        Refused: there are such dead letters, but all are left out; or a named one was replayed.
    """
    size = 0 if ids else limit
    while True:
        letters = read(size)
        chosen = [letter for letter in letters if not ids or letter.id in ids]
        cancelled = cancelled_ids(control, network, chosen)
        sendable = [letter for letter in chosen if letter.id not in cancelled]
        replayed = {} if repeats_replays else _replays(control, sendable)
        sendable = [letter for letter in sendable if letter.id not in replayed]
        if not size or len(sendable) >= limit or len(letters) < size:
            break
        size *= 2

    if ids or not sendable:
        refuse_replayed(replayed)
    if chosen and not sendable:
        call_id = chosen[0].id
        raise Refused(
            describe_cause(call_id, is_step=bool(chosen[0].canvas)),
            remedy=f"{_remedy(chosen[0])}, and `flowctl errors rm {call_id}` deletes it",
        )

    return sendable[: limit or None]


def _replays(control: Control, letters: Sequence[Message]) -> dict[str, list[str]]:
    runs: dict[str, str] = {letter.id: letter.run_id for letter in letters}
    return control.store.traffic.settlements.repeating_runs(runs) if runs else {}


def refuse_replayed(replays: Mapping[str, Sequence[str]]) -> None:
    """Raise `Refused` for the first of these calls, given with their replays, if there is one."""
    for call_id, run_ids in replays.items():
        raise Refused(
            f"nothing was retried: call {call_id[:12]} was already {replayed_text(run_ids)}",
            remedy=f"to do its work a second time: flowctl errors retry {call_id[:12]} -y",
        )


def describe_cause(call_id: str, *, is_step: bool) -> str:
    """Return why a call cannot be retried; a final failure cancels steps as a user does."""
    other_cause = ", or a deadline or another step has ended its composition" if is_step else ""
    return f"{call_id} or its run was cancelled{other_cause}"


def describe_left_out(
    control: Control, queue: QueueName, target: QueueName = NO_QUEUE, ids: Sequence[str] = ()
) -> str:
    """Return a sentence about the dead letters that were left out as cancelled or replayed.

    It is empty if there are none. With `ids`, only messages whose IDs begin with one of them count.
    """
    if not is_dead(queue):
        return ""

    letters = chain.from_iterable(control.store.traffic.parked.pages(queue))
    chosen = [letter for letter in letters if not ids or letter.id.startswith(tuple(ids))]
    cancelled = cancelled_ids(control, network_of(target or queue), chosen)

    sentences = []
    if replayed := _replays(control, [letter for letter in chosen if letter.id not in cancelled]):
        run_ids = sorted({run_id for runs in replayed.values() for run_id in runs})
        count = plural(len(replayed), "dead letter")
        sentences.append(f"{count} left out, already {replayed_text(run_ids)}")

    if not cancelled:
        return "".join(sentences)
    left_out = [letter for letter in chosen if letter.id in cancelled]
    has_steps = any(letter.canvas for letter in left_out)
    owner = "a composition or run that cannot continue" if has_steps else "a cancelled run"
    what = f"{plural(len(cancelled), 'dead letter')} left out: cancelled, or of {owner}"
    return "; ".join([*sentences, what, _remedy(left_out[0])])


def _remedy(letter: Message) -> str:
    if letter.canvas:  # the replay of a step lacks the later steps
        return f"`flowctl errors retry {letter.id}` names a remedy for such a step"
    return f"`flowctl replay {letter.id}` runs such a call again"
