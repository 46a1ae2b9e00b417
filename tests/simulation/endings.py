"""The other ways in which a user continues or ends failed work. Each method yields the laws that the commands break.

All ways to retry must have the result of `flowctl errors retry --all`.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.repairs import (
    failed_calls,
    handled_failures,
    removed_failures,
    repeating,
    retry_checks,
    retrying,
    unhandled_failures,
)
from flowctl.services.repairs.plans import plan
from flowctl.services.repairs.retry_plans import RetryLetters
from tests.simulation.laws import Violation
from tests.simulation.records import dead_letters
from tests.simulation.trial import Trial
from tests.support.repairs import retry_letters

_ANY = CallFilter(limit=1_000_000)


class Endings:
    def __init__(self, control: Control, trial: Trial) -> None:
        self._control = control.for_user("cli", "flowctl")
        self._trial = trial

    def carry_out(self) -> Iterator[Violation]:
        self._trial.repair()
        yield from getattr(self, self._trial.flow.ending.replace(" ", "_"))()

    def retry_by_name(self) -> Iterator[Violation]:
        """A failure that leads to no retriable call is refused."""
        control = self._control
        failed = CallFilter(status=(CallStatus.FAILED,), all_records=True, limit=_ANY.limit)
        named = []
        for call in calls.page(control, failed)[0]:
            if retry_checks.retriable(control, [call])[0]:
                named.append(call.id)
                continue
            with suppress(Refused):
                if retrying.retry(control, [call], named=True):
                    yield Violation("a final failure is retried", call.socket)
        required = {call.id for call in self._trial.retriable() if self._is_recorded(call)}
        chosen = (
            failed_calls.failures(control, failed_calls.Choice(names=tuple(named))) if named else []
        )
        retried = {repeat.old.id for repeat in retrying.retry(control, chosen, named=True)}
        if retried != required:
            yield Violation("other calls are retried by name", f"{len(retried)} of {len(required)}")
        retrying.retry(control, failed_calls.unrecorded(control, failed_calls.Choice(filter=_ANY)))

    def _is_recorded(self, call: Call) -> bool:
        return bool(self._control.store.traffic.calls.find([call.id]))

    def retry_with_input(self) -> Iterator[Violation]:
        """Give each call whose function has failed its former input again."""
        control = self._control
        retriable = self._trial.retriable()
        edited = [call for call in retriable if self._has_plain_input(call)]
        retrying.retry(control, [call for call in retriable if call not in edited])
        for call in edited:
            given = repeating.read_input(control, call)
            kind = JSON if given.content_type == ARGUMENTS else given.content_type
            (repeat,) = retrying.retry(control, [call], Payload(given.body, kind), named=True)
            if repeat.run_id != call.run_id:
                yield Violation("a retry leaves its run", call.socket)

    def _has_plain_input(self, call: Call) -> bool:
        has_run = call.failure is not None and call.failure.type == "DrawnError"
        lacks_input = self._control.store.traffic.calls.without_input([call.id])  # `track: none`
        return has_run and not (call.canvas or lacks_input) and self._is_recorded(call)

    def retry_letters(self) -> Iterator[Violation]:
        """Send the dead letters back by `flowctl queue retry`, one of them first; then retry the others."""
        control = self._control
        retriable = self._trial.retriable()
        ids = {call.id for call in retriable if not call.canvas}
        sent = set()
        for queue, letters in dead_letters(control).items():
            if not ids.issuperset(letter.id for letter in letters):
                continue
            own = [call for call in retriable if call.id in {letter.id for letter in letters}]
            is_handled = bool(handled_failures.retry_warning(control, own))
            if bool(plan(control, RetryLetters(queue)).warning) != is_handled:
                yield Violation("wrong warning for dead letters", queue)
            counts = [sum(retry_letters(control, queue, [], limit=n).values()) for n in (1, 0)]
            # A crash may have left two letters of one call, which may leave together.
            copies = Counter(letter.id for letter in letters)
            is_first_call = 1 <= counts[0] <= copies[letters[0].id]
            is_complete = is_first_call and len(copies) <= sum(counts) <= len(letters)
            if not is_complete or plan(control, RetryLetters(queue)).skipped:
                yield Violation("dead letters are not sent", f"{counts} of {len(letters)}")
            sent |= {letter.id for letter in letters}
        retrying.retry(control, [call for call in retriable if call.id not in sent])

    def retry_records(self) -> Iterator[Violation]:
        """Delete the dead letters first, unless only these have the places in gathers and joins."""
        control = self._control
        before = {call.id for call in self._trial.retriable()}
        if self._trial.flow.loses_dead_letters:
            for queue in dead_letters(control):
                queues.purge(control, queue, for_good=True)
        retriable = self._trial.retriable()
        if before != {call.id for call in retriable}:
            yield Violation("a recorded failure needs its dead letter", str(len(before)))
        retrying.retry(control, retriable)

    def give_up(self) -> Iterator[Violation]:
        """After `flowctl errors rm --all`, nothing is left of these failures."""
        control = self._control
        which = failed_calls.Choice(filter=_ANY, repeated=True)
        chosen = failed_calls.failures(control, which) + failed_calls.unrecorded(control, which)
        if chosen:
            removed_failures.remove(control, chosen)
        left = {call.id for call in failed_calls.failures(control, which)}
        left |= {call.id for call in unhandled_failures.find(control).rows}
        left |= {letter.id for letters in dead_letters(control).values() for letter in letters}
        if sockets := sorted(call.socket for call in chosen if call.id in left):
            yield Violation("a failure stays after `errors rm`", ", ".join(sockets))


def refused_letters(control: Control) -> Iterator[Violation]:
    """The dead letters of cancelled runs are not sent again."""
    for queue, letters in dead_letters(control).items():
        with suppress(Refused):
            retry_letters(control.for_user("cli", "flowctl"), queue, [])
            yield Violation("dead letter of a cancelled run is sent", queue)
        skipped = plan(control, RetryLetters(queue)).skipped
        if {call.id for group in skipped for call in group.calls} != {one.id for one in letters}:
            yield Violation("dead letter of a cancelled run is not reported", queue)
