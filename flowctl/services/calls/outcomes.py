"""Reads the outcomes of calls from their records, or finds out that a call will never get one.

A queued call has no record, and neither has one that was lost or never sent. `MissingCall`
distinguishes them by searching the queues. A message that is on its way can escape one search, so a
wait ends only after two in a row have missed it.
"""

from collections.abc import Sequence
from contextlib import suppress
from math import inf

from msgspec.structs import replace

from flowctl.base.system.backoff import Backoff
from flowctl.errors import NotFound, Unavailable
from flowctl.model.addresses import NO_QUEUE, QueueName, SocketName, split_queue
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.cancellation_keys import ANYWHERE, Recipient
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import CallId, is_id
from flowctl.model.states import AgentStatus, CallStatus, WorkerStatus
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls, queued
lazy from flowctl.services.queues import queues

CANCELLED_WITHIN = 5.0
"""Seconds after which all started calls of a cancelled run are recorded."""
SEARCH_INTERVAL = 10.0
"""Seconds before the first search for a call's message, and between searches until it is found."""
_SHORT_QUEUE = 1000
_CANCELLED = Failure(type="cancelled", message="a user cancelled it while it was queued")


def on_record(control: Control, ended: Call) -> Answer:
    """Return the outcome from the record of a call.

    Raises:
        NotFound: it has no result, because it has not ended or results are not recorded.
    """
    ended = calls.successor_of(control, ended)
    failure = _failure_of(control, ended)
    answer = Answer(id=ended.id, socket=ended.socket, status=ended.status, failure=failure)
    if ended.status in (CallStatus.FAILED, CallStatus.CANCELLED):
        return answer
    try:
        result = control.store.traffic.calls.result(ended.id)
    except NotFound as error:
        raise _explain_missing(control, ended, error) from error
    return replace(answer, result=result)


def _failure_of(control: Control, call: Call) -> Failure | None:
    """Return the failure of a call.

    If it was cancelled before it ran and its key was sent again, the message names the new call: a
    task that sends the key again knows only the ID of the cancelled one.
    """
    if call.status is not CallStatus.CANCELLED or call.failure is None or call.duration:
        return call.failure
    latest = control.store.traffic.keys.present(call.network, [call.id])[call.id]
    if latest == call.id:
        return call.failure
    return replace(
        call.failure, message=f"{call.failure.message}; its key was sent again as call {latest}"
    )


def _explain_missing(control: Control, call: Call, missing: NotFound) -> NotFound:
    """Explain a missing result."""
    if call.status is CallStatus.FINISHED:
        return NotFound(
            "result",
            call.id,
            remedy=missing.remedy or "only processors with `track: all` store results",
        )
    if call.status is CallStatus.JOINED:
        joined = f"its value was used by another call: flowctl trace {call.id}"
        return NotFound("result", call.id, remedy=joined)

    why = calls.progress(control, [call.id])[1]
    return NotFound(
        "result",
        call.id,
        message=f"call {call.id} is {call.status} and has no result yet: {why}",
        remedy=f"flowctl result {call.id} --wait",
    )


def outcomes(control: Control, ids: Sequence[CallId]) -> dict[CallId, Answer]:
    """Return the outcomes of the calls that ended, except joined ones.

    A superseded call has the outcome of the later call, and a round of a loop that of the loop.
    """
    rows = control.store.traffic.calls.outcomes(ids)
    answers = {
        call.id: Answer(
            id=call.id,
            socket=call.socket,
            status=call.status,
            failure=_failure_of(control, call),
            result=result,
        )
        for call, result in rows
        if calls.is_outcome(call) and (result or call.status is not CallStatus.FINISHED)
    }

    successors = {
        call.id: CallId(call.failure.call_id)
        for call, _ in rows
        if call.status is CallStatus.SUPERSEDED and call.failure
    }
    if rounds := [call for call, result in rows if not result and call.may_be_replaced_round]:
        successors |= control.store.traffic.calls.first_rounds(rounds)

    later = outcomes(control, sorted(set(successors.values()))) if successors else {}
    return answers | {id_: later[other] for id_, other in successors.items() if other in later}


class MissingCall:
    """Follows calls with one outcome while none of them has a record."""

    def __init__(
        self, ids: Sequence[CallId], socket: str = "", queue: QueueName = NO_QUEUE
    ) -> None:
        self._ids = ids
        self._socket = socket or "the call"
        self._queue = queue
        self.recipient = Recipient(*split_queue(queue)) if queue else ANYWHERE
        self._search_at: float | None = None
        self._was_missing = False
        self._times_found = 0
        self._is_unknown: bool | None = None
        """The last result of `is_unknown` in `refuse_unknown`; None before the first search."""

    def cancelled_outcome(self, control: Control, *, at_once: bool = False) -> Answer | None:
        """Return the outcome if the calls were cancelled.

        Unless `at_once` is set, that must be so long ago that they would be recorded if they had
        run. An account that may only call cannot read whether the workers have confirmed it.
        """
        grace = 0.0 if at_once else CANCELLED_WITHIN
        if not calls.is_dropped(control, self._ids, self.recipient, grace=grace):
            return None
        return Answer(
            id=self._ids[-1],
            socket=SocketName(self._socket),
            status=CallStatus.CANCELLED,
            failure=_CANCELLED,
        )

    def outcome(self, control: Control) -> Answer | None:
        """Return the outcome if the calls were cancelled in their queue, or are in the trash.

        Raises:
            NotFound: two searches in a row found neither a record nor a message.
        """
        if answer := self.cancelled_outcome(control):
            return answer

        now = control.clock.monotonic()
        if self._search_at is None:
            self._search_at = now + SEARCH_INTERVAL
        if now < self._search_at or not is_id(self._ids[-1]):
            return None

        was_missing = self._was_missing
        self._was_missing = False
        answer = None
        with suppress(Unavailable):
            answer = self._search(control, was_missing=was_missing)

        # Not after the error, so that asking again raises it again.
        pause = Backoff(SEARCH_INTERVAL, inf).delay(
            1 if self._was_missing else self._times_found + 1
        )
        self._search_at = control.clock.monotonic() + pause
        return answer

    def refuse_unknown(self, control: Control) -> None:
        """Raise `NotFound` at once if the call is in no queue.

        This searches only until it has found a message.
        """
        if self._is_unknown is not False:
            self._is_unknown = self.is_unknown(control)
        if self._is_unknown:
            raise self._not_found()

    def _not_found(self) -> NotFound:
        return NotFound(
            "call",
            self._ids[-1],
            message=f"call {self._ids[-1]} is neither queued nor on record, so no result will come",
            remedy=(
                "its record was deleted or never kept (`track`), or the broker dropped it: "
                "flowctl doctor"
            ),
        )

    def is_unknown(self, control: Control) -> bool:
        """Return whether the call is certainly in no queue.

        Returns False if a search would disturb consumers, or could miss the message.
        """
        try:
            if queued.is_at_embedded_broker(control, self._ids[-1]):
                return False
            if not is_id(self._ids[-1]) or self._is_searchable(control):
                queued.find(control, self._ids[-1])
        except NotFound as error:
            return error.remedy != queued.UNSEARCHED
        except Unavailable:
            pass
        return False

    def _search(self, control: Control, *, was_missing: bool) -> Answer | None:
        """Search the queues once; return the outcome if the call was ended without running."""
        if not self._is_searchable(control):
            return None

        try:
            call = queued.find(control, self._ids[-1]).call
        except NotFound as error:
            self._was_missing = error.remedy != queued.UNSEARCHED
            if not (was_missing and self._was_missing):
                return None
            raise self._not_found() from error

        if not call.is_unrun:
            self._times_found += 1
            return None

        is_cancelled = call.status is CallStatus.CANCELLED
        if is_cancelled and calls.is_dropped(control, self._ids, self.recipient):
            return None  # it may have run; `cancelled_outcome` allows time for its record
        return Answer(id=call.id, socket=call.socket, status=call.status, failure=call.failure)

    def _is_searchable(self, control: Control) -> bool:
        """Return whether a search is cheap, and would not miss a message that a worker holds."""
        if self._queue and queues.count_waiting(control, [self._queue]):
            return False

        if not self._queue and not control.settings.broker.startswith("embedded:"):
            # RabbitMQ is searched by reading its queues, which disturbs their consumers.
            rows = [
                row for row in queues.list_with_orphans(control) if row.ready and row.role != "dead"
            ]
            if any(row.consumers or row.total > _SHORT_QUEUE for row in rows):
                return False

        fleet = control.store.fleet
        silent = {agent.name for agent in fleet.agents() if agent.status is AgentStatus.SUSPECT}
        return not any(
            worker.agent in silent
            or worker.status in (WorkerStatus.STARTING, WorkerStatus.UNREACHABLE)
            for worker in fleet.workers()
        )
