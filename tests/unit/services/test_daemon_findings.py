"""What `status`, `doctor` and the listings show about standbys, hosts and releases."""

import pytest

import flowctl
from flowctl.errors import Refused
from flowctl.features.monitoring.services import checks, doctor
from flowctl.model.cluster.hosts import SCHEDULER, Host
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import Confirmation, SchedulerBeat, WorkerBeat
from flowctl.model.states import WorkerStatus
from flowctl.output.presenters.hosts import PAGES
from flowctl.output.presenters.selection import Selection
from flowctl.services import operations
from flowctl.services.control import Control
from tests.support import stores

WORKER = "h1.shop.parse.worker.1"


def start_scheduler(control: Control, name: str, release: str = flowctl.__version__) -> None:
    beat = SchedulerBeat(holder=f"{name}#1", name=name, hostname=name, pid=7, release=release)
    control.store.schedulers.beat(beat, 60)
    control.store.scheduling.acquire(beat.holder, 60)


def sentences(control: Control, check: str) -> list[str]:
    found = checks.run(checks.observe(control, with_broker=False))
    return [finding.sentence for finding in found if finding.check == check]


def column(control: Control, kind: str, key: str) -> list[object]:
    return [item[key] for item in PAGES[kind].table(control, Selection()).items]


def test_a_standby_is_listed_and_missed_until_it_is_deleted(control: Control) -> None:
    start_scheduler(control, "h1")
    start_scheduler(control, "h2")
    assert column(control, "scheduler", "role") == ["leader", "standby"]
    assert "h1#1 is the leader, term 1; standby: h2#1" in [f.text for f in doctor.examine(control)]
    assert sentences(control, "standby") == []
    delete = operations.find("delete", "scheduler").run
    with pytest.raises(Refused, match="scheduler h2 runs"):
        delete(control, "h2", "")
    control.store.schedulers.stop("h2#1")
    (missing,) = sentences(control, "standby")
    assert missing.startswith("scheduler h2 is stopped: no standby can take over")
    delete(control, "h2", "")
    assert sentences(control, "standby") == []


def test_the_scheduler_of_an_installed_host_is_missed(control: Control) -> None:
    start_scheduler(control, "h1")
    start_scheduler(control, "h2")
    stores.beat(control.store, "h3")
    control.store.hosts.put([Host(address=name, roles=(SCHEDULER,)) for name in ("h1", "h3")])
    expected = "the scheduler of host h3 does not run; flowctl host install h3 starts it"
    assert sentences(control, "standby") == [expected]


def test_an_incomplete_installation_is_a_finding(control: Control) -> None:
    control.store.hosts.put([Host(address="root@h1", failure="pip failed")])
    (found,) = sentences(control, "hosts")
    assert found.startswith("the installation of host h1 is incomplete: pip failed")


def test_doctor_names_schedulers_of_other_releases(control: Control) -> None:
    start_scheduler(control, "h1")
    start_scheduler(control, "h2", "99.0.0")
    texts = [finding.text for finding in doctor.examine(control) if finding.check == "versions"]
    assert texts == [f"schedulers run 99.0.0, this is {flowctl.__version__}: h2"]


def test_a_worker_that_is_older_than_its_agent_is_named(control: Control) -> None:
    store = control.store
    stores.apply(store, stores.shop())
    stores.beat(store, "h1", version="99.0.0")
    step = Create(network="shop", processor="parse", agent="h1", deployment="d", concurrency=1)
    store.fleet.place([step], term=None)
    beat = WorkerBeat(
        name=WORKER, deployment="d", agent="h1", network="shop", processor="parse", pid=9,
        executors=1, busy=0, restarts=0, cpu_percent=0, memory=0, commit="", reason="",
        status=WorkerStatus.RUNNING,
    )  # fmt: skip
    store.fleet.beat_worker(beat)
    assert sentences(control, "versions") == [], "it has not reported yet"
    process = Confirmation(
        worker=WORKER,
        pid=9,
        network="shop",
        deployment="d",
        position=0,
        release=flowctl.__version__,
    )
    store.worker_reports.confirm(process, 60)
    assert column(control, "worker", "release") == [flowctl.__version__]
    text = f"1 worker with an older release ({flowctl.__version__}) than the agent: {WORKER}"
    assert sentences(control, "versions") == [f"{text}; flowctl restart app shop"]
    store.hosts.put([Host(address="h1")])
    assert sentences(control, "versions") == [f"{text}; flowctl host upgrade @all"]
    stores.beat(store, "h1", version=flowctl.__version__)
    assert sentences(control, "versions") == []
