"""The retries for `plans.py`: of selected failures, and of the dead letters of a queue.

`retry_checks.py` decides which calls can be retried, and `retrying.py` sends them.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from flowctl.errors import Refused
from flowctl.model.addresses import NO_QUEUE, QueueName, is_dead, network_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.repeats import Repeat
from flowctl.model.cluster.access import Right
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, Repaired, RepairPlan
from flowctl.services.repairs.selections import Selection
lazy from flowctl.services import change_log
lazy from flowctl.services.queues import dead_letters, queues
lazy from flowctl.services.repairs import (
    earlier_replays,
    failed_calls,
    handled_failures,
    remedies,
    retry_checks,
    retrying,
    selections,
)


@dataclass(frozen=True)
class Retry:
    """Runs failed calls again within their runs, with `edited` as their input or their own."""

    selection: Selection
    edited: Payload | None = None

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Refuse named calls that cannot be retried, and skip such calls among others."""
        failed = selections.read(control, self.selection, planned)
        is_edited = self.edited is not None
        if selections.is_named(self.selection):
            _plan_named(control, planned, failed, is_edited=is_edited)
        else:
            planned.calls, planned.skipped = retry_checks.split(
                control, failed, needs_input=not is_edited
            )
            _refuse_if_all_skipped(control, planned, failed)
        planned.warnings.append(handled_failures.retry_warning(control, planned.calls))

    def apply(self, control: Control, planned: RepairPlan, progress: Progress) -> Repaired:
        """Send the calls."""
        is_confirmed = bool(planned.unless_confirmed)
        return _outcome(
            retrying.retry(
                control, planned.calls, self.edited, is_confirmed=is_confirmed, progress=progress
            )
        )


@dataclass(frozen=True)
class RetryLetters:
    """Retries the dead letters of a queue: those whose IDs begin so, the first `limit`, or all."""

    queue: QueueName
    ids: Sequence[str] = ()
    limit: int = 0
    target: QueueName = NO_QUEUE
    """The queue that receives them, instead of those that they came from."""

    @staticmethod
    def is_move(source: QueueName, target: QueueName) -> bool:
        """Return whether a move between these queues is such a retry."""
        return is_dead(source) and not is_dead(target)

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Skip the letters that a retry by a filter would; `limit` counts only the others."""
        if self.target:
            queues.require_consumer(control, self.target)
        else:
            dead_letters.refuse_removed(control, self.queue)

        named = queues.full_ids(control, self.queue, self.ids)
        ids = named or control.store.traffic.parked.ids(self.queue)
        size = self.limit or len(ids)
        while True:
            failed = failed_calls.of_letters(control, self.queue, ids[:size])
            chosen, planned.skipped = retry_checks.split(
                control, failed, keeps_replayed=bool(named), needs_socket=not self.target
            )
            if size >= len(ids) or len(chosen) >= self.limit:
                break
            size *= 2

        planned.calls = chosen[: self.limit or None]
        _refuse_if_all_skipped(control, planned, failed)
        _require_confirmation(control, planned)
        planned.warnings.append(handled_failures.retry_warning(control, planned.calls))

    def apply(self, control: Control, planned: RepairPlan, progress: Progress) -> Repaired:
        """Send the letters."""
        changed = [queue for queue in (self.queue, self.target) if queue]
        control.may_write(Right.OPERATE if self.target else Right.SEND, *map(network_of, changed))
        change_log.check_locks(control, [f"queue/{queue}" for queue in changed])

        repeats = retrying.retry(
            control,
            planned.calls,
            is_confirmed=bool(planned.unless_confirmed),
            move=retrying.LetterMove(self.queue, self.target),
            progress=progress,
        )
        return _outcome(repeats)


def _plan_named(
    control: Control, planned: RepairPlan, failed: Sequence[Call], *, is_edited: bool
) -> None:
    retry_checks.refuse_named(control, failed, is_edited=is_edited)
    planned.calls = retry_checks.required(control, failed, needs_input=not is_edited)
    _require_confirmation(control, planned)


def _require_confirmation(control: Control, planned: RepairPlan) -> None:
    """Let work that a replay has done run again only if the user confirms that."""
    try:
        retry_checks.refuse_replayed(earlier_replays.of_calls(control, planned.calls))
    except Refused as refusal:
        planned.unless_confirmed.append(refusal)


def _refuse_if_all_skipped(control: Control, planned: RepairPlan, failed: Sequence[Call]) -> None:
    if failed and not planned.calls:
        raise remedies.nothing_retried(control, failed, planned.notes)


def _outcome(repeats: Sequence[Repeat]) -> Repaired:
    return Repaired(len(repeats), repeats, Counter(repeat.queue for repeat in repeats))
