"""Turns the reports of workers into samples of each task, which outlast the workers."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from flowctl.features.monitoring.rules.stalls import REPORTING
from flowctl.features.monitoring.rules.task_usage import (
    CPU,
    ESTIMATED_CPU,
    ESTIMATED_PEAK,
    GAP,
    PEAK,
)
from flowctl.model.addresses import queue_of
from flowctl.model.cluster.fleet import TaskUsage, Worker
from flowctl.model.cluster.placement import Fleet
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Socket


class CpuCounter:
    """The CPU time that workers have last reported, while this scheduler leads."""

    def __init__(self) -> None:
        self._last: dict[tuple[str, int], dict[str, TaskUsage]] | None = None
        """By agent and process, and then by socket."""

    def samples(self, now: datetime, workers: Sequence[Worker]) -> list[Sample]:
        """Return the CPU time of each task since the last call."""
        before = self._last
        self._last = {
            _process(worker): _by_socket(worker, (before or {}).get(_process(worker), {}))
            for worker in workers
        }
        if before is None:  # an earlier leader may have counted it
            return []

        seconds = defaultdict[tuple[str, str], float](float)
        for worker, task in _reported(workers):
            last = before.get(_process(worker), {}).get(task.socket)
            if last is None or last.cpu_seconds > task.cpu_seconds:
                last = TaskUsage(socket=task.socket)

            used = task.cpu_seconds - last.cpu_seconds
            estimated = task.estimated_cpu_seconds - last.estimated_cpu_seconds
            queue = queue_of(worker.network, task.socket)
            seconds[queue, CPU] += used
            seconds[queue, ESTIMATED_CPU] += estimated

        return [
            Sample(at=now, kind="queue", object=queue, metric=metric, value=round(value, 3))
            for (queue, metric), value in seconds.items()
            if value > 0
        ]


class GapFinder:
    """Finds the tasks of which the samples may lack a part.

    The last report of a worker ends with its process. A new leader does not know how much of the
    first reports was counted before.
    """

    def __init__(self) -> None:
        self._last: Sequence[Worker] | None = None

    def samples(
        self, now: datetime, workers: Sequence[Worker], sockets: Iterable[Socket]
    ) -> list[Sample]:
        """Return a mark for each task of the workers whose reports were missed."""
        if self._last is None:
            missed = [worker for worker in workers if _has_run_calls(worker)]
        else:
            running = set(map(_process, workers))
            missed = [old for old in self._last if old.pid and _process(old) not in running]
        self._last = workers

        processors = {(worker.network, worker.processor) for worker in missed}
        return [
            Sample(at=now, kind="queue", object=socket.queue, metric=GAP, value=1)
            for socket in sockets
            if (socket.network, socket.processor) in processors
        ]


def _has_run_calls(worker: Worker) -> bool:
    report = worker.call_report
    return bool(worker.restarts or (report and (report.ended or report.task_usage)))


def _process(worker: Worker) -> tuple[str, int]:
    return worker.agent, worker.pid


def _by_socket(worker: Worker, before: dict[str, TaskUsage]) -> dict[str, TaskUsage]:
    """Return the tasks of a worker; after a restart of its agent, its report is briefly missing."""
    tasks = worker.call_report.task_usage if worker.call_report else None
    return before if tasks is None else {task.socket: task for task in tasks}


def memory_peaks(fleet: Fleet) -> dict[tuple[str, str, str], float]:
    """Return the recent peak of each task, by kind, object and metric."""
    agents = {agent.name for agent in fleet.agents if agent.status in REPORTING}
    workers = [worker for worker in fleet.workers if worker.agent in agents]

    peaks: dict[tuple[str, str, str], float] = {}
    for worker, task in _reported(workers):
        metric = ESTIMATED_PEAK if task.is_memory_estimated else PEAK
        series = "queue", queue_of(worker.network, task.socket), metric
        peaks[series] = max(peaks.get(series, 0), task.peak_memory)
    return peaks


def _reported(workers: Sequence[Worker]) -> Iterator[tuple[Worker, TaskUsage]]:
    """Yield each task of each worker."""
    for worker in workers:
        for task in (worker.call_report and worker.call_report.task_usage) or ():
            yield worker, task
