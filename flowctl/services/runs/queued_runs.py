"""Finds the runs of which only the broker has the first message, and counts the others.

The embedded broker names the newest messages of a queue. RabbitMQ would have to deliver them, so
there a run is known only by the tags that its sender has recorded.

The remaining runs are only counted: they are the ready messages that belong to no named or recorded
run. This count is not exact while workers receive messages.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import suppress

from flowctl.base.clock import within
from flowctl.base.text.formatting import plural
from flowctl.broker.base import Envelope
from flowctl.errors import Denied, NotFound, Unavailable
from flowctl.model.addresses import QueueName
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.run_queries import RunFilter
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.calls.wait_reasons import WaitKind
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.runs.unstarted_runs import UnstartedRun
lazy from flowctl.services.calls import calls
lazy from flowctl.services.queues import backlog
lazy from flowctl.services.runs import found_runs

_BROKER_TIMEOUT = 2.0
_BATCH = 2_000
"""Messages whose cancellations are read at once; more would cost memory and garbage collection."""
_TAGS_PER_MESSAGE = 20
"""Tags of all tasks that are searched for each message that may be read."""


class QueuedRuns:
    """The runs of a filter that wait in the queues of tasks, at one moment."""

    def __init__(self, control: Control, which: RunFilter) -> None:
        """`which` has the full name of its task."""
        self._control = control
        self._which = which
        self.named: dict[RunId, UnstartedRun] = {}
        self._unnamed = Counter[QueueName]()

    def read(self, limit: int) -> None:
        """Find the runs among the newest `limit` messages of each queue, and count the others."""
        if self._may_match():
            with suppress(Denied, NotFound, Unavailable):  # the recorded runs are listed even so
                self._read(limit)

    def describe(self, listed: Collection[str]) -> str:
        """Return a note about the queued runs beyond those `listed`; empty if there are none."""
        counts = self._unnamed + Counter(
            run.queue
            for run_id, run in self.named.items()
            if run_id not in listed and run.state and run.state.open
        )
        if not counts or self._which.calls.tags:  # the tags of unnamed runs are unknown
            return ""
        ((longest, _),) = counts.most_common(1)
        runs = plural(counts.total(), "queued run")
        if self._unnamed:
            has_period = self._which.calls.since or self._which.calls.until
            runs = f"{'up to' if has_period else 'about'} {runs}"
        return f"{runs} not listed: flowctl queue peek {longest}"

    def _may_match(self) -> bool:
        which = self._which
        has_status = self._selects(RunStatus.QUEUED) or self._selects(RunStatus.CANCELLED)
        has_wait = not which.waits or bool({WaitKind.WORKER, WaitKind.QUEUE} & set(which.waits))
        return has_status and has_wait and not which.calls.version  # a worker gives the version

    def _selects(self, status: RunStatus) -> bool:
        return not self._which.statuses or status in self._which.statuses

    def _read(self, limit: int) -> None:
        control = self._control
        selected = self._which.calls
        sockets = control.store.flows.sockets(selected.network)
        by_queue = {
            socket.queue: socket for socket in sockets if selected.socket in ("", socket.name)
        }
        with within(_BROKER_TIMEOUT):
            depths = backlog.due_depths(control, by_queue)
        left = Counter[QueueName]()
        for queue, depth in sorted(depths.items()):
            if (depth.ready or depth.unacked) and self._has_selected_wait(by_queue[queue]):
                left[queue] = self._read_queue(by_queue[queue], depth.ready, limit)
        if +left and self._selects(RunStatus.QUEUED):
            self._unnamed = left - control.store.traffic.run_search.count_queued(list(+left))

    def _has_selected_wait(self, socket: Socket) -> bool:
        if not self._which.waits:
            return True
        obstacle = found_runs.obstacle_of(self._control, socket.network, socket.name)
        return (WaitKind.WORKER if obstacle else WaitKind.QUEUE) in self._which.waits

    def _read_queue(self, socket: Socket, ready: int, limit: int) -> int:
        """Name the runs in a queue, and return how many of its messages may be of further runs."""
        has_selector = bool(self._which.calls.tags)
        messages = None if has_selector else backlog.newest(self._control, socket.queue, limit)
        if messages is None:
            # Workers take the oldest first, so further tags are of messages that have left.
            first = self._of_unknown_runs(self._tagged(socket, limit))[:ready]
        else:
            first = self._of_unknown_runs(messages)
        for start in range(0, len(first), _BATCH):
            self._name(socket, first[start : start + _BATCH])
        if messages is not None and ready <= limit:
            return 0
        return ready - sum(not message.delivered for message in first)

    def _tagged(self, socket: Socket, limit: int) -> list[Envelope]:
        if not calls.is_recorded(self._control, socket):  # a call without a record may have run
            return []
        search = self._control.store.traffic.run_search
        selector = self._which.calls.tags
        matches = search.tagged_sends(socket.queue, selector, limit, limit * _TAGS_PER_MESSAGE)
        return [Envelope(match.run_id, "", match.at) for match in matches]

    def _of_unknown_runs(self, messages: Sequence[Envelope]) -> list[Envelope]:
        first = [message for message in messages if not message.parent]
        known = self._control.store.traffic.run_search.known({sent.run_id for sent in first})
        return [message for message in first if message.run_id not in known]

    def _name(self, socket: Socket, messages: Sequence[Envelope]) -> None:
        sent = [message for message in messages if self._which.includes_start(message.sent_at)]
        call_ids = [CallId(message.run_id) for message in sent]
        cancelled = _find_cancelled(self._control, socket, call_ids)
        for call_id, message in zip(call_ids, sent, strict=True):
            first = OpenCalls(status=RunStatus.QUEUED, queue=socket.queue, count=1, call=call_id)
            state = RunState(id=message.run_id, waits=(first,))
            if call_id in cancelled:
                state = RunState(id=message.run_id, cancelled=1)
            if self._selects(state.status):
                self.named[state.id] = UnstartedRun(socket.queue, message.sent_at, state)


def _find_cancelled(control: Control, socket: Socket, call_ids: Sequence[CallId]) -> set[str]:
    """Return the first calls that were cancelled, and that no worker will start."""
    recipient = Recipient(socket.network, socket.name)
    first = [Cancellable(id_, recipient, run_id=id_) for id_ in call_ids]
    return set(control.store.traffic.cancels.find_cancelled(first, confirmed=True))
