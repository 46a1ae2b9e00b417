"""The scheduler counts each reported second of CPU time once."""

from __future__ import annotations

from flowctl.features.monitoring.jobs.task_usage import CpuCounter
from flowctl.features.monitoring.rules.task_usage import total
from flowctl.model.cluster.fleet import CallReport, TaskUsage
from tests.support import fleets
from tests.support.stores import NOON


def worker(seconds: float | None, pid: int = 1):
    tasks = None if seconds is None else (TaskUsage(socket="tasks.mail", cpu_seconds=seconds),)
    return fleets.worker("tasks.deploy1", pid=pid, call_report=CallReport(task_usage=tasks))


def test_a_new_leader_a_missing_report_and_a_new_process_count_nothing_twice() -> None:
    counter = CpuCounter()
    reports = [worker(100), worker(103), worker(None), worker(104), worker(200, pid=2)]
    counted = [total(counter.samples(NOON, [report])).cpu_seconds for report in reports]
    assert counted == [0, 3, 0, 1, 200]


def test_the_time_is_an_estimate_beside_a_worker_of_an_older_release() -> None:
    counter = CpuCounter()
    counter.samples(NOON, [])
    assert not total(counter.samples(NOON, [worker(1)])).is_cpu_estimated
    assert total(counter.samples(NOON, [worker(2), worker(None, pid=2)])).is_cpu_estimated
