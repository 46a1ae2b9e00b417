"""Finds the messages that RabbitMQ keeps for a consumer whose node has died.

A quorum queue does not return the deliveries of a cancelled consumer when it loses the node of that
consumer. No client can read such a message, so there are only two signs of one:

- A call has lost its worker, no other worker has leased it, and its message waits nowhere.
- A queue has unacknowledged messages while all its workers have nothing to do. This also shows
  calls without a record, but not whether they have ended.

Both signs also appear for a moment while a message is on its way, so they count only if they last.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping
from math import inf

from msgspec import DecodeError

from flowctl.base.config import passwords
from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import BrokerUnavailable, FlowError
from flowctl.features.alerts.rules.alerts import Subject
from flowctl.features.monitoring.rules.stalls import REPORTING, SHORT_ID, longest_pause
from flowctl.features.monitoring.services.flow_graphs import group_by
from flowctl.features.monitoring.services.servers import THOROUGH
from flowctl.model.addresses import QueueName, network_of, processor_of, whole_queue
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.fleet import Worker
from flowctl.model.states import WorkerStatus
from flowctl.services.control import Control
from flowctl.services.leader.quiet_queues import is_free
from flowctl.services.leader.snapshot import Snapshot
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.planning import findings
lazy from flowctl.services.access import accounts
lazy from flowctl.services.queues import backlog

EVERY = 30.0
"""Seconds between two searches."""
LASTING = 60.0
"""Seconds for which a sign must be unchanged; the management API is several seconds behind."""

Described = dict[Subject, tuple[float | None, str]]
_UNKNOWN = None, ""
"""The reading that neither raises nor clears an alert."""


class StrandedMeter:
    """The signs of stranded messages, while this scheduler leads a cluster with several nodes."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._readings: Described = {}
        self._searched_at = -inf
        self._signs: dict[Hashable, float] = {}
        """The signs of the present search, each with the monotonic time of its first appearance."""
        self._earlier_signs: dict[Hashable, float] = {}

    def read(self, snapshot: Snapshot, *, has_management: bool) -> Described:
        """Return the number and the text for each processor with a sign."""
        moment = self._control.clock.monotonic()
        if moment - self._searched_at < scaled(EVERY):
            return self._readings

        # After an outage of the database, workers have had no time for their leases and reports.
        self._earlier_signs = self._signs if moment - self._searched_at < 2 * EVERY else {}
        self._signs = {}
        self._searched_at = moment
        if snapshot.blocked:
            return self._readings

        try:
            readings = dict(self._calls(snapshot))
        except BrokerUnavailable:  # other alerts must still be evaluated
            return self._readings

        # The alert about its calls has the same remedy, and is certain.
        named = {subject[1:3] for subject, (count, _) in readings.items() if count}
        of_messages = self._messages(snapshot) if has_management else ()
        readings |= {subject: value for subject, value in of_messages if subject[1:3] not in named}
        self._readings = readings
        return readings

    def _has_lasted(self, sign: Hashable, further_seconds: float = 0.0) -> bool:
        """Note a sign, and return whether all searches have found it for long enough."""
        since = self._signs[sign] = self._earlier_signs.get(sign, self._searched_at)
        return self._searched_at - since >= scaled(LASTING) + further_seconds

    def _calls(self, snapshot: Snapshot) -> Iterator[tuple[Subject, tuple[float | None, str]]]:
        """Yield the readings of the processors with calls that have lost their worker."""
        traffic = self._control.store.traffic
        interrupted = traffic.owners.interrupted()
        calls = traffic.calls.find(sorted(interrupted)) if interrupted else []

        # A worker that is only cut off from the database may still hold its deliveries.
        silent = {agent.name for agent in snapshot.fleet.agents if findings.silent_agent(agent)}
        by_processor = group_by(calls, lambda call: (call.network, processor_of(call.socket)))
        for (network, processor), own in by_processor.items():
            judged = [call for call in own if call.agent not in silent]
            ids = [
                call.id[:SHORT_ID]
                for call in self._without_message(snapshot, judged)
                if self._has_lasted((call.id, call.started_at))
            ]
            text = findings.stranded_calls(network, processor, ids)
            subject = "processor", network, processor, "stranded_calls"
            yield subject, (len(ids), text) if ids else _UNKNOWN

    def _without_message(self, snapshot: Snapshot, calls: list[Call]) -> Iterator[Call]:
        """Yield the calls whose message is certain to wait in no queue of their task."""
        for task, own in group_by(calls, lambda call: (call.network, call.socket)).items():
            targets = snapshot.model.targets.items()
            queues = [queue for queue, socket in targets if (network_of(queue), socket) == task]
            depths = backlog.depths(self._control, queues).values()
            # A search of ready messages would keep them from the workers.
            if not depths or any(depth.ready for depth in depths):
                continue

            has_stored = any(depth.total for depth in depths)
            for call in own:
                if not (has_stored and backlog.locate(self._control, call.id, queues)):
                    yield call

    def _messages(self, snapshot: Snapshot) -> Iterator[tuple[Subject, tuple[float | None, str]]]:
        """Yield the readings of the processors whose queues have unacknowledged messages."""
        by_processor: dict[tuple[str, str] | None, Counter[QueueName]] = defaultdict(Counter)
        for name, count in self._unacknowledged().items():
            queue = whole_queue(QueueName(name))
            by_processor[snapshot.model.consumers.get(queue)][queue] += count

        reporting = {agent.name for agent in snapshot.fleet.agents if agent.status in REPORTING}
        workers = group_by(
            snapshot.fleet.workers, lambda worker: (worker.network, worker.processor)
        )
        for processor in snapshot.fleet.processors:
            key = processor.network, processor.name
            if not (counts := by_processor.get(key)):
                continue

            own = workers.get(key, ())
            is_resting = all(worker.agent in reporting and _is_resting(worker) for worker in own)
            sign = frozenset(counts.items()), frozenset(map(_progress, own))
            # A worker without a running call also holds messages for a rate or a batch.
            is_stranded = is_resting and self._has_lasted(sign, longest_pause(processor))
            reading = counts.total(), findings.stranded_messages(counts)
            yield ("processor", *key, "stranded_messages"), reading if is_stranded else _UNKNOWN

    def _unacknowledged(self) -> Mapping[str, int]:
        settings = self._control.settings
        url = passwords.renew_url(settings.paths.passwords, settings.broker)
        try:
            return RabbitAccounts(url, accounts.configured_management(), THOROUGH).unacknowledged()
        except FlowError, DecodeError:
            return {}


def _is_resting(worker: Worker) -> bool:
    """Return whether a worker has no reason to keep a message."""
    is_paused = worker.status is WorkerStatus.PAUSED and not (worker.busy or worker.reason)
    return is_paused or is_free(worker)


def _progress(worker: Worker) -> Hashable:
    """Return a value that changes whenever a worker has ended a call."""
    return worker.name, worker.pid, worker.call_report and worker.call_report.ended
