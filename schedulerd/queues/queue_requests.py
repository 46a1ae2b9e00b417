"""Manages queues and their messages for accounts that may not do it at the broker.

It reads, moves and removes messages for them.

The database accepts a request only if the account has the right to it. It is carried out by a
separate thread, because a long queue takes minutes. If the leader dies meanwhile, the next one
carries the request out again if that is harmless. For other requests it answers that they may have
taken effect in part.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait

from flowctl.base import decoding
from flowctl.base.failpoints import reach
from flowctl.errors import BrokerUnavailable, Denied, FlowError, NotFound, StateUnavailable
from flowctl.model.addresses import is_trash
from flowctl.model.calls.messages import Message
from flowctl.model.cluster.queue_requests import (
    MOST_BYTES,
    QueueAction,
    QueueAnswer,
    QueueRequest,
    size_of,
)
from flowctl.model.cluster.requests import Request
from flowctl.services.control import Control
from flowctl.services.daemon_requests import respond
from flowctl.services.queues import backlog, parking, queues

log = logging.getLogger(__name__)

THREADS = 4
_ONCE = frozenset({QueueAction.PURGE, QueueAction.REMOVE, QueueAction.MOVE})
"""The actions that affect other messages if they are repeated.

Repeated deletions of queues only count those that were left.
"""


class QueueRequests:
    """The requests of one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._pool = ThreadPoolExecutor(THREADS, "queue-request")
        self._running: set[Future[None]] = set()
        self._late: deque[tuple[str, QueueAnswer]] = deque()
        """Answers that the database did not accept yet, by the ID of their request."""
        self._is_new = True

    def run(self, term: int | None = None) -> int:
        """Carry out new requests, and those of earlier leaders; return the number of new ones.

        Raises:
            Conflict: another leader follows that of `term`.
        """
        requests = self._control.store.requests
        now = self._control.clock.now()
        if self._is_new:
            for request in requests.list_unanswered(now):
                self._submit(self._resume, request)
            self._is_new = False
        while self._late:
            respond(self._control.store, *self._late[0])
            self._late.popleft()
        accepted = requests.accept(now, term)
        for request in accepted:
            self._submit(self._carry_out, request)
        return len(accepted)

    @property
    def is_late(self) -> bool:
        """Whether an answer waits for the database."""
        return bool(self._late)

    def finish(self, timeout: float) -> None:
        """Wait until all accepted requests are answered.

        The next leader would treat unanswered ones as interrupted.
        """
        wait(tuple(self._running), timeout)

    def _submit(self, act: Callable[[QueueRequest], QueueAnswer], request: Request) -> None:
        running = self._pool.submit(self._answer, act, request)
        self._running.add(running)
        running.add_done_callback(self._running.discard)

    def _answer(self, act: Callable[[QueueRequest], QueueAnswer], request: Request) -> None:
        try:
            answer = act(decoding.decode(request.body, QueueRequest))
        except NotFound as error:
            answer = QueueAnswer(error=error.message, remedy=error.remedy, missing=error.name)
        except FlowError as error:
            answer = QueueAnswer(error=error.message, remedy=error.remedy)
        except Exception as error:  # the account would wait for the answer
            log.exception("request %s of %s failed", request.id, request.requester)
            answer = QueueAnswer(error=f"the scheduler failed: {error}", remedy="see its log")

        try:
            respond(self._control.store, request.id, answer)
        except StateUnavailable as error:
            log.warning(
                "cannot answer request %s of %s yet: %s", request.id, request.requester, error
            )
            self._late.append((request.id, answer))
        except FlowError as error:
            log.warning("cannot answer request %s of %s: %s", request.id, request.requester, error)

    def _resume(self, request: QueueRequest) -> QueueAnswer:
        """Carry out a request that an earlier leader has accepted and not answered."""
        if request.act in _ONCE:
            return _partial_answer(request, "the scheduler stopped during this request")
        return self._carry_out(request)

    def _carry_out(self, request: QueueRequest) -> QueueAnswer:
        try:
            answer = self._act(request)
        except BrokerUnavailable as error:
            if request.act not in _ONCE or isinstance(error, Denied):
                raise
            answer = _partial_answer(request, error.message)
        reach("scheduler.answering")
        return answer

    def _act(self, request: QueueRequest) -> QueueAnswer:
        match request.act:
            case QueueAction.PEEK:
                queue = request.queues[0]
                limit = request.limit
                offset = request.offset
                messages = backlog.peek(self._control, queue, limit=limit, offset=offset)
                return QueueAnswer(messages=tuple(_fitting_messages(messages)))
            case QueueAction.LOCATE:
                return self._locate(request)
            case _:
                return QueueAnswer(count=self._change(request))

    def _locate(self, request: QueueRequest) -> QueueAnswer:
        position = backlog.locate(self._control, (request.ids or ("",))[0], request.queues)
        # A delayed message may be for a queue that the account does not see.
        if position is None or position.queue not in request.queues:
            return QueueAnswer()
        return QueueAnswer(messages=(position.message,), queue=position.queue, ahead=position.ahead)

    def _change(self, request: QueueRequest) -> int:
        """Change queues, and return the number of messages or queues that were moved or removed."""
        control = self._control
        (queue, *others) = request.queues

        match request.act:
            case QueueAction.PURGE:
                return backlog.delete(control, queue)
            case QueueAction.REMOVE:
                return backlog.delete(control, queue, request.ids or ())
            case QueueAction.MOVE:
                if is_trash(queue):
                    parking.park_from_broker(control, [queue])
                return backlog.move(control, queue, others[0], ids=request.ids, limit=request.limit)
            case QueueAction.DELETE:
                return sum(control.broker.delete(name) for name in request.queues)
            case QueueAction.EMPTY:
                return backlog.delete_queues(control, request.queues)
            case _:
                queues.ensure(control, request.queues)
                return 0


def _partial_answer(request: QueueRequest, why: str) -> QueueAnswer:
    """Return the answer to a request of which an unknown part has taken effect."""
    source, *others = request.queues
    remedy = f"see what is left, then repeat the command: flowctl queue peek {source}"
    warning = f"messages of {source} may have been deleted"
    if request.act is QueueAction.MOVE:
        warning = f"messages of {source} may have been moved to {others[0]}"
        if is_trash(others[0]):
            remedy = "repeat the command, or restore the messages: flowctl undo"
    return QueueAnswer(error=f"{why}: {warning}", remedy=remedy)


def _fitting_messages(messages: Iterable[Message]) -> Iterator[Message]:
    """Yield the first messages, as many as fit into an answer."""
    size = 0
    for message in messages:
        size += size_of(message)
        if size > MOST_BYTES and size > size_of(message):
            return
        yield message
