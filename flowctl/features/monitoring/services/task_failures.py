"""Reads what fails at each task; `model/calls/failing_tasks.py` has the definition.

Calls and runs are counted from their records. A record has only the last attempt of its call, so
attempts are counted from the samples of the scheduler, which are a few seconds old. So are calls,
if too many have failed to read their records.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import datetime
from math import inf

from msgspec.structs import replace

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.failing_tasks import NO_FAILURES, PERIOD, TaskFailures
from flowctl.model.cluster.charts import Traffic
from flowctl.model.networks.flow import Track
from flowctl.model.networks.naming import with_queue
from flowctl.model.networks.nodes import SOURCELESS
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.state.calls import recent_failures

Task = tuple[str, SocketName]
"""A network and one of its sockets."""
Failures = Mapping[Task, TaskFailures]
_REST_FACTOR = 20


class FailureMeter:
    """Reads repeatedly; after a slow reading, it repeats the result for a multiple of that time."""

    def __init__(self) -> None:
        self._due = -inf
        self._network = ""
        self._failures: Failures = {}

    def read(self, control: Control, network: str = "") -> Failures:
        """Return what `read` does."""
        began = control.clock.monotonic()
        if began >= self._due or network != self._network:
            self._failures = read(control, network)
            self._network = network
            seconds = control.clock.monotonic() - began
            self._due = began + _REST_FACTOR * seconds if seconds > 0.1 else -inf
        return self._failures


def read(control: Control, network: str = "") -> Failures:
    """Return the tasks of a network, or of all, at which something has failed or is retried."""
    since = control.clock.now() - PERIOD
    records = control.store.traffic.recent_failures
    failed = {(row.network, row.socket): row for row in records.failed(network, since)}
    retrying = {(row.network, row.socket): row for row in records.retrying(network)}

    newest = {task: row.last for task, row in (retrying | failed).items()}
    calls = {call.id: call for call in control.store.traffic.calls.find([*newest.values()])}
    failures = {task: TaskFailures(last=calls.get(id_)) for task, id_ in newest.items()}
    for task, row in failed.items():
        failures[task] = replace(failures[task], calls=row.calls, runs=row.runs)

    is_cut = sum(row.calls for row in failed.values()) >= recent_failures.MOST_READ
    for name in {name for name, _ in retrying} | _with_failed_attempts(control, network, since):
        for task, traffic, track in _attempts(control, name, since):
            known = failures.get(task, NO_FAILURES)
            if waiting := retrying.get(task):
                known = replace(known, retrying=waiting.calls, retried=waiting.attempts)
            if is_cut and traffic.failed > known.calls:
                known = _with_sampled_calls(control, task, known, traffic.failed)
            if traffic.failed_attempts or waiting:
                failures[task] = _with_attempts(control, task, known, traffic, track)

    return dict(sorted(failures.items()))


def _with_sampled_calls(
    control: Control, task: Task, known: TaskFailures, calls: int
) -> TaskFailures:
    """Return the failures of a task whose records were not all read; its runs are estimated."""
    latest = CallFilter(network=task[0], socket=task[1], status=(CallStatus.FAILED,), limit=1)
    if not (newest := control.store.traffic.calls.page_after(latest)[0]):
        return known
    runs = calls * known.runs // known.calls if known.calls else calls
    return replace(known, calls=calls, runs=runs, last=newest[0])


def _with_failed_attempts(control: Control, network: str, since: datetime) -> set[str]:
    """Return the networks in which attempts have failed since a time."""
    names = [network] if network else [record.name for record in control.store.flows.networks()]
    samples = control.store.scheduling.samples_of("network", names, ["traffic"], since)
    return {
        sample.object for sample in samples if sample.traffic and sample.traffic.failed_attempts
    }


def _attempts(
    control: Control, network: str, since: datetime
) -> Iterator[tuple[Task, Traffic, Track]]:
    """Yield the traffic of each task; not of gates and approvals, whose rejections are intended."""
    flows = control.store.flows
    tracks = {
        processor.name: processor.spec.track
        for processor in flows.processors(network)
        if processor.spec.type not in SOURCELESS
    }

    sockets = flows.sockets(network)
    readers: dict[str, str] = {socket.queue: socket.name for socket in sockets}
    readers |= {plug.queue: plug.spec.target for plug in with_queue(flows.plugs(network))}

    traffic: dict[str, Traffic] = defaultdict(Traffic)
    for sample in control.store.scheduling.samples_of("queue", [*readers], ["traffic"], since):
        traffic[readers[sample.object]].add(sample.traffic or Traffic())

    for name in (socket.name for socket in sockets):
        if processor_of(name) in tracks:
            yield (network, name), traffic[name], tracks[processor_of(name)]


def _with_attempts(
    control: Control, task: Task, known: TaskFailures, traffic: Traffic, track: Track
) -> TaskFailures:
    successes = traffic.attempts - traffic.failed_attempts
    if known.retrying and not successes:  # the samples may be late, or missing
        successes = _count_finished(control, task, control.clock.now() - PERIOD, most=1)
        if not successes and known.last and (failed_at := known.last.finished_at):
            later = _count_finished(control, task, failed_at, most=known.retrying)
            known = replace(known, later_successes=later)
    return replace(
        known,
        attempts=traffic.failed_attempts,
        retried_or_caught=max(0, traffic.failed_attempts - traffic.failed),
        successes=successes if track is Track.ALL else None,
    )


def _count_finished(control: Control, task: Task, since: datetime, *, most: int) -> int:
    network, socket = task
    status = (CallStatus.FINISHED,)
    finished = CallFilter(network=network, socket=socket, status=status, since=since, most=most)
    return control.store.traffic.calls.count(finished)
