"""Completes a backup with the messages that workers had received while RabbitMQ's queues were read.

A message that a reading missed was held by a worker. When the workers are asked afterwards, it is
in one of these states:

- acknowledged: its call is in the database;
- still held: the worker stores a copy;
- returned to its queue: the worker reports its ID, and the queue is read again;
- unknown, because the worker has ended: its queues are read again.

A worker answers the present request before it receives its first message, so none ends unnoticed.
"""

from collections.abc import Callable, Collection

from flowctl.base.text.formatting import plural
from flowctl.errors import TimedOut
from flowctl.model.addresses import QueueName
from flowctl.model.calls.received_messages import ReceivedReport
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest
from flowctl.services.waiting import ConditionState, until
from flowctl.state.requests.sent_messages import LEASE

ANSWER = 120.0
"""Seconds to wait for workers; longer than a worker that died with its agent counts as running."""
REQUEST_LIFETIME = 900.0
"""Seconds after which queues are not read again."""
RETURNED_WITHIN = 1.0
"""Seconds after which a message that a worker has returned is ready in its queue."""


class WorkerSurvey:
    """Asks all workers for their messages, as often as needed."""

    def __init__(self, control: Control, report: Callable[[str], object]) -> None:
        self._control = control
        self._report = report
        self._queues: dict[str, tuple[QueueName, ...]] = {}
        """The queues of each process that answered the last request."""
        self._request = self._new_request()

    def request_reports(self) -> tuple[dict[str, QueueName], set[QueueName]]:
        """Have all workers store their messages, and return what happened since the last request.

        That is the queue by ID of returned messages, and the queues to which unknown ones may have
        returned.

        Raises:
            TimedOut: a worker does not answer.
        """
        self._report("asking workers for their messages")
        self._request = self._new_request()
        # Answers to the previous request that came after it was read, as those of new workers do.
        late = self._request.replace_others()
        answers = self._answers()
        known = self._queues | {answer.process: answer.queues for answer in late}
        self._queues = {answer.process: answer.queues for answer in answers}
        unknown = {queue for ended in known.keys() - self._queues.keys() for queue in known[ended]}
        returned: dict[str, QueueName] = {}
        for answer in (*late, *answers):
            returned |= answer.returned
            if not answer.is_complete:
                unknown.update(answer.queues)
        return returned, unknown

    def end(self) -> None:
        """End the last request."""
        self._request.end()

    def complete(
        self,
        queues: Collection[QueueName],
        read: Callable[[Collection[QueueName]], None],
        is_copied: Callable[[str], bool],
    ) -> None:
        """Read queues again until no message can be missing.

        They were read once since the last `request_reports`.

        Raises:
            TimedOut: a worker does not answer, or workers keep ending or returning the same
                messages.
        """
        # The queues whose last reading may have missed any message.
        unsure = set(queues)
        # By ID, the queue of each returned message of which the backup has no copy yet.
        missing: dict[str, QueueName] = {}

        def look() -> ConditionState:
            nonlocal unsure, missing
            returned, unknown = self.request_reports()

            # Other messages arrived after the backup began, or are in it.
            suspect = {
                name for name, queue in returned.items() if queue in unsure or name in missing
            }
            unsure = unknown & {*unsure, *missing.values()}
            missing = {name: returned[name] for name in suspect if not is_copied(name)}

            if again := sorted({*unsure, *missing.values()}):
                self._pause()
                read(again)

            return ConditionState(
                not again,
                "the backup is incomplete: workers keep ending or returning messages of "
                f"{', '.join(again)}",
                "see `flowctl status`; stop their processors, and repeat the backup",
            )

        until(look, self._control.clock, timeout=REQUEST_LIFETIME)

    def _pause(self) -> None:
        clock = self._control.clock
        end = clock.monotonic() + RETURNED_WITHIN
        until(lambda: ConditionState(clock.monotonic() >= end, ""), clock)

    def _new_request(self) -> OpenRequest[ReceivedReport]:
        """Return a request that is renewed with the lease of the backup."""
        store = self._control.store
        clock = self._control.clock
        return OpenRequest(
            store, clock, RequestKind.RECEIVED_MESSAGES, {}, ReceivedReport, lifetime=LEASE
        )

    def _answers(self) -> list[ReceivedReport]:
        silent: list[str] = []

        def is_complete(answers: list[ReceivedReport]) -> bool:
            left = self._control.store.worker_reports.processes() - {
                answer.process for answer in answers
            }
            silent[:] = sorted(process.rpartition(":")[0] for process in left)
            if silent:
                self._report(f"waiting for {plural(len(silent), 'worker')}")
            return not silent

        answers = self._request.wait(is_complete, ANSWER)
        if silent:
            raise TimedOut(
                f"the backup is incomplete: no answer within {ANSWER:g} s from {', '.join(silent)}",
                remedy="see `flowctl status`; restart or stop the processor, and repeat the backup",
            )
        return answers
