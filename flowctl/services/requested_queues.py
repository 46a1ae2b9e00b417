"""A broker for accounts that may only publish: the leading scheduler does the rest for them.

RabbitMQ does not let most accounts read, move or declare queues (`context_of` in
`access/accounts.py` decides). Such an account writes a request into the database
(`daemon_requests.py`), and the scheduler carries it out. Other services recognize this broker by
`is_requested`.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from flowctl.base.clock import Clock, time_left
from flowctl.broker.base import Broker, QueuePosition, QueueSpec
from flowctl.errors import BrokerUnavailable, NotFound, Refused
from flowctl.model.addresses import QueueName, is_trash, network_of
from flowctl.model.calls.messages import Message
from flowctl.model.cluster.queue_requests import QueueAction, QueueAnswer, QueueRequest, page_after
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.daemon_requests import OpenRequest
from flowctl.state.store import Store

ACCEPTED = 15.0
"""Seconds within which a scheduler must accept a request."""
ANSWERED = 600.0
"""Seconds within which it must answer."""
SILENT = 60.0
"""Seconds without any leading scheduler after which an accepted request has failed."""
PAGE = 500


class RequestedQueues:
    """A broker that requests from the scheduler what this account may not do itself.

    All other operations go directly to the broker.
    """

    is_requested = True

    def __init__(self, broker: Broker, store: Store, clock: Clock) -> None:
        self._broker = broker
        self._store = store
        self._clock = clock

    def __getattr__(self, name: str) -> Any:
        """Return the methods that only publish, or read the length of queues."""
        return getattr(self._broker, name)

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Declare these queues, with the limits that the scheduler knows for them."""
        if names := [spec.name for spec in queues]:
            self._request(QueueAction.DECLARE, *names)

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Let the scheduler declare these queues: this account cannot check their arguments."""
        self.declare(queues)

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete a queue; return False if it is missing or, with `if_empty`, holds messages."""
        if not if_empty:
            return self.delete_all([queue]) > 0
        return self._request(QueueAction.DELETE, queue).count > 0

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues and return how many there were.

        Only those in the trash are deleted with messages. Others that received some meanwhile are
        kept.
        """
        names = list(queues)
        by_action = {
            QueueAction.EMPTY: [name for name in names if is_trash(name)],
            QueueAction.DELETE: [name for name in names if not is_trash(name)],
        }
        return sum(self._request(act, *some).count for act, some in by_action.items() if some)

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, oldest first; fewer than `limit` if they are large."""
        return list(self._request(QueueAction.PEEK, queue, limit=limit, offset=offset).messages)

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages, oldest first."""
        offset = 0
        limit = PAGE
        while page := self.peek(queue, limit=limit, offset=offset):
            yield page
            offset += len(page)
            limit = page_after(page)

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is, if it is in one of these queues or delayed for it."""
        names = list(queues)
        if not names:
            return None
        answer = self._request(QueueAction.LOCATE, *names, ids=(message_id,))
        if not answer.messages:
            return None
        return QueuePosition(queue=answer.queue, message=answer.messages[0], ahead=answer.ahead)

    def purge(self, queue: QueueName) -> int:
        """Remove all ready messages and return their number."""
        return self._request(QueueAction.PURGE, queue).count

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message by id."""
        return self._request(QueueAction.REMOVE, queue, ids=(message_id,)).count > 0

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages (all, the first `limit`, or those named) and return how many."""
        named = None if ids is None else tuple(ids)
        return self._request(QueueAction.MOVE, source, target, ids=named, limit=limit).count

    def _request(
        self,
        act: QueueAction,
        *queues: QueueName,
        ids: tuple[str, ...] | None = None,
        limit: int = 0,
        offset: int = 0,
    ) -> QueueAnswer:
        network = network_of(queues[0])
        body = QueueRequest(
            act=act, network=network, queues=queues, ids=ids, limit=limit, offset=offset
        )
        with OpenRequest(
            self._store, self._clock, RequestKind.QUEUE, body, QueueAnswer, lifetime=ANSWERED
        ) as request:
            answer = self._wait(request)
        if answer.missing:
            raise NotFound("queue", answer.missing, message=answer.error, remedy=answer.remedy)
        if answer.error:
            raise Refused(answer.error, remedy=answer.remedy)
        return answer

    def _wait(self, request: OpenRequest[QueueAnswer]) -> QueueAnswer:
        began = renewed_at = self._clock.monotonic()
        lease = None

        def is_over(answers: list[QueueAnswer]) -> bool:
            nonlocal lease, renewed_at
            now = self._clock.monotonic()
            if answers or not self._store.requests.is_accepted(request.id):
                return bool(answers) or now - began > time_left(ACCEPTED)
            if (present := self._store.scheduling.lease()) != lease:
                lease = present
                renewed_at = now
            if now - renewed_at > SILENT:
                raise BrokerUnavailable(
                    "the scheduler stopped during this request, "
                    "which may have taken effect in part",
                    remedy="start a scheduler, then check the queue and repeat the command",
                )
            return False

        if answers := request.wait(is_over, ANSWERED):
            return answers[0]
        raise BrokerUnavailable(
            "no scheduler answers; only a scheduler can manage queues for this account",
            remedy="start one with this version of flowctl; see flowctl status",
        )
