"""What the shell around the machine does by itself."""

from math import inf
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

from agentd.daemon import Daemon
from agentd.lookout import Lookout
from agentd.machine.inputs import AssignmentsRead, Built, DatabaseUnavailable, Exited, Key, Started
from agentd.machine.machine import Machine
from agentd.supervisor.event_sources import Builders, ProcessEnded, QueueItem
from flowctl.base.clock import SystemClock
from tests.support.agent_transcript import FIRST, SITE, make_assignment


def test_every_new_assignment_listing_notifies_workers() -> None:
    did: list[str] = []
    worker_processes: Any = SimpleNamespace(
        announce=lambda _read: did.append("ring"), show_watching=dict, read_reports=dict, renew_heartbeat=lambda: True,
        keep_spare=lambda _python: None,
    )  # fmt: skip
    machine: Any = SimpleNamespace(
        handle=lambda event, _now: did.append(type(event).__name__) or (),
        is_changing=False, beat_due=inf, ending=False, deployments={}, sentence="", worker_statuses=list, database_error="", has_assignments=True, failing=0, restarts=0,
    )  # fmt: skip
    state_sync: Any = SimpleNamespace(is_alive=lambda: True, lookout=Lookout(SystemClock()))
    inbox: SimpleQueue[QueueItem] = SimpleQueue()
    nobody: Any = None
    daemon = Daemon(
        machine,
        worker_processes,
        state_sync=state_sync,
        builders=Builders(nobody, inbox),
        watcher=nobody,
        inbox=inbox,
        clock=SystemClock(),
    )
    daemon._run_once()
    inbox.put(DatabaseUnavailable("the database is away"))
    inbox.put(AssignmentsRead(()))
    daemon._run_once()
    daemon._run_once()
    assert did == ["Tick", "DatabaseUnavailable", "AssignmentsRead", "ring"]


def test_worker_that_exits_before_being_watched_counts_as_started() -> None:
    key, inbox = Key("shop", "parse.deploy1"), SimpleQueue[QueueItem]()
    worker_processes: Any = SimpleNamespace(
        announce=print, show_watching=dict, read_reports=dict, renew_heartbeat=lambda: True,
        prepare_starts=lambda: True, start=lambda build: Started(build.key, 7), pidfd=lambda _key: 7,
        reap=lambda ended: Exited(ended, 1, "no memory"), keep_spare=lambda _python: None,
    )  # fmt: skip
    watcher: Any = SimpleNamespace(watch=lambda _pidfd, ended: inbox.put(ProcessEnded(ended)))
    others: Any = SimpleNamespace(
        is_alive=lambda: True,
        send=lambda _letter: None,
        build=lambda _command: None,
        lookout=Lookout(SystemClock()),
    )
    machine = Machine("h1", jitter=lambda: 1.0)
    builders = Builders(lambda _: SITE, SimpleQueue())
    daemon = Daemon(
        machine, worker_processes, state_sync=others, builders=builders, watcher=watcher, inbox=inbox,
        clock=SystemClock(),
    )  # fmt: skip
    inbox.put(AssignmentsRead((make_assignment(),)))
    inbox.put(Built(key, FIRST, SITE))
    daemon._run_once()
    while not inbox.empty():
        daemon._run_once()
    assert machine.deployments[key].worker is None
    assert machine.deployments[key].note == "worker exited with code 1\nno memory"


def test_workers_learn_of_neglected_timers_also_right_after_a_heartbeat() -> None:
    did: list[object] = []
    worker_processes: Any = SimpleNamespace(
        show_watching=lambda is_watching: did.append(is_watching), read_reports=dict,
        notify_workers=lambda: did.append("ring"), renew_heartbeat=lambda: True,
        keep_spare=lambda _python: None,
    )  # fmt: skip
    lookout = SimpleNamespace(is_calm=True, is_alarmed=False)
    others: Any = SimpleNamespace(is_alive=lambda: True, send=lambda _letter: None, lookout=lookout)
    daemon = Daemon(
        Machine("h1", jitter=lambda: 1.0), worker_processes, state_sync=others, watcher=others,
        inbox=SimpleQueue(),
        builders=Builders(lambda _: SITE, SimpleQueue()), clock=SystemClock(),
    )  # fmt: skip
    daemon._tick()

    lookout.is_calm, lookout.is_alarmed = False, True
    daemon._tick()
    assert did == [True, False, "ring"]
