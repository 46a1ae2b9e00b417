"""The scheduler counts each reported second of CPU time once."""

from flowctl.features.monitoring.jobs.task_usage import CpuCounter, GapFinder
from flowctl.features.monitoring.rules.task_usage import CPU, GAP, PEAK, UNKNOWN, total
from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.features.monitoring.text import top
from flowctl.model.cluster.fleet import CallReport, TaskUsage
from flowctl.model.cluster.reports import Sample
from flowctl.services.control import Control
from tests.support import fleets, stores
from tests.support.stores import NOON


def worker(seconds: float | None, pid: int = 1):
    tasks = None if seconds is None else (TaskUsage(socket="tasks.mail", cpu_seconds=seconds),)
    return fleets.worker("tasks.deploy1", pid=pid, call_report=CallReport(task_usage=tasks))


def test_a_new_leader_a_missing_report_and_a_new_process_count_nothing_twice() -> None:
    counter = CpuCounter()
    reports = [worker(100), worker(103), worker(None), worker(104), worker(200, pid=2)]
    counted = [total(counter.samples(NOON, [report])).cpu_seconds for report in reports]
    assert counted == [0, 3, 0, 1, 200]


def test_an_ended_worker_and_a_new_leader_leave_a_gap_in_their_tasks(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    sockets = control.store.flows.sockets("shop")
    of_store = {socket.queue for socket in sockets if socket.processor == "store"}
    finder = GapFinder()

    def gaps(*pids: int) -> set[str]:
        used = CallReport(ended=1)
        workers = [fleets.worker("store.deploy1", pid=pid, call_report=used) for pid in pids]
        workers.append(fleets.worker("parse.deploy1", pid=9, call_report=CallReport()))
        return {sample.object for sample in finder.samples(NOON, workers, sockets)}

    assert gaps(1) == of_store != set()
    assert gaps(1) == gaps(1, 2) == set()
    assert gaps(1, 3) == gaps() == of_store
    assert gaps() == set()


def test_a_gap_makes_both_figures_estimates_or_unknown() -> None:
    gap, cpu = (Sample(at=NOON, kind="queue", object="q", metric=m, value=1) for m in (GAP, CPU))
    assert total([gap]) == UNKNOWN
    assert total([cpu, gap]) == (1, 0, True, True)


def test_a_task_keeps_its_figures_when_its_app_is_renamed(control: Control) -> None:
    stores.apply(control.store, stores.shop())

    def use(network: str, seconds: float) -> None:
        (socket,) = control.store.flows.sockets(network, "store")
        now = control.clock.now()
        used = Sample(at=now, kind="queue", object=socket.queue, metric=CPU, value=seconds)
        control.store.scheduling.sample([used])

    use("shop", 3)
    control.store.renaming.network("shop", "market", ())
    use("market", 2)

    tasks = TaskMeter().measure(control, "market")
    assert [task.cpu_seconds for task in tasks if task.cpu_seconds] == [5]


def test_top_marks_small_estimates_and_missed_time(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    (socket,) = control.store.flows.sockets("shop", "store")
    now = control.clock.now()
    missed = [
        Sample(at=now, kind="queue", object=socket.queue, metric=m, value=0) for m in (GAP, PEAK)
    ]
    control.store.scheduling.sample(missed)

    tasks = [task for task in TaskMeter().measure(control) if task.name == socket.name]
    (row,) = top.task_loads(tasks, now).rows
    assert {"?", "~<1 MiB"} <= set(row)
