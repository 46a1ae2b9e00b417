"""Gives a backup the messages that this worker holds: RabbitMQ shows them to nobody else.

Such messages are delivered but not acknowledged. A backup stores a request in the database; each
worker then copies them into the database, and responds with a `ReceivedReport`. The embedded broker
needs none of this.
"""

import logging
import os

from agentd.execution.identity import Identity
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName
from flowctl.model.calls.received_messages import ReceivedReport
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import process_name
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control
lazy from flowctl.services.daemon_requests import respond

log = logging.getLogger(__name__)

_TOGETHER = 20
"""Messages that are stored in one transaction; each may have megabytes."""


class BackupReporter:
    """Answers each request of a backup once; used in the committer's thread."""

    def __init__(self, control: Control, identity: Identity) -> None:
        self._control = control
        self._identity = identity
        self._answered = ""
        self._is_complete = True
        """False while what the broker reported as returned has not reached the backup."""
        self.is_pending = False
        """Whether `answer` must be called again, even if nothing changes."""

    def answer(self, assignment: Assignment | None) -> None:
        """Answer a new request; call it before receiving any message, and after each change."""
        if self._control.settings.broker.startswith("embedded:"):
            return
        store = self._control.store
        now = self._control.clock.now()
        requests = store.requests.open([RequestKind.RECEIVED_MESSAGES], now)
        request = requests[0].id if requests else ""
        self.is_pending = request not in ("", self._answered)
        if not self.is_pending:
            return

        try:
            received = self._control.broker.take_received()
        except BrokerUnavailable as error:
            log.debug("cannot answer the backup yet: %s", error)
            return
        report = ReceivedReport(
            agent=self._identity.agent,
            process=process_name(self._identity.worker, os.getpid()),
            queues=_consumed_queues(assignment),
            returned=received.returned,
            is_complete=received.is_complete and self._is_complete,
        )
        self._is_complete = False
        for start in range(0, len(received.messages), _TOGETHER):
            store.sent_messages.keep_received(received.messages[start : start + _TOGETHER])
        if respond(store, request, report):
            self._answered = request
            self._is_complete = True
            self.is_pending = False


def _consumed_queues(assignment: Assignment | None) -> tuple[QueueName, ...]:
    if assignment is None:
        return ()
    sockets = assignment.sockets
    plugs = assignment.inbound
    return (*(socket.queue for socket in sockets), *(plug.queue for plug in plugs))
