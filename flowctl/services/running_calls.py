"""The running calls that an operation waits for, and how it cuts them short."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from flowctl.formatting import first_of, plural
from flowctl.model.call_queries import CallFilter
from flowctl.model.fleet import Worker
from flowctl.model.flow import Processor
from flowctl.model.states import ALIVE, CallStatus, WorkerStatus
from flowctl.services import fleet, processors
from flowctl.services.control import Control

T = TypeVar("T")
ENDING = frozenset({"stop", "restart"})
"""The operations that end workers."""
_MOST_READ = 1000
_SHORT_ID = 12


def workers_of(control: Control, kind: str, name: str) -> list[Worker]:
    """Return the workers with a process of a processor, network or agent, on agents that are alive."""
    store = control.store.fleet
    if kind == "processor":
        members = processors.with_copies(control, processors.find(control, name))
        found = [worker for item in members for worker in store.workers(item.network, item.name)]
    else:
        found = store.workers(network=name) if kind == "network" else store.workers(agent=name)
    alive = {agent.name for agent in store.agents() if agent.status in ALIVE} if found else ()
    return [worker for worker in found if worker.pid and worker.agent in alive]


def describe(control: Control, workers: Sequence[Worker]) -> str:
    """Return which calls these workers run, or an empty text. Calls are recorded after a second."""
    names = {worker.name for worker in workers}
    calls = [
        f"{call.id[:_SHORT_ID]} of {call.socket}"
        for network in sorted({worker.network for worker in workers})
        for call in control.store.traffic.calls(_running_in(network))[0]
        if call.worker in names
    ]
    count = max(len(calls), sum(worker.busy for worker in workers))
    if not count:
        return ""
    return plural(count, "running call") + (f" ({first_of(calls)})" if calls else "")


def _running_in(network: str) -> CallFilter:
    running = (CallStatus.RUNNING,)
    return CallFilter(network=network, status=running, ascending=True, limit=_MOST_READ, most=1)


def awaited(control: Control, verb: str, kind: str, name: str) -> str:
    """Return a sentence about the calls that an operation waits for; empty if there are none."""
    calls = describe(control, workers_of(control, kind, name)) if verb in ENDING else ""
    return calls and f"{kind} {name} first finishes {calls}; to interrupt, repeat with --force"


def of_ending_workers(control: Control, found: Sequence[Processor]) -> str:
    """Return a sentence about the calls that delay the end of workers of these processors, if any."""
    names = {(processor.network, processor.name) for processor in found}
    workers = [
        worker
        for network in sorted({network for network, _ in names})
        for worker in control.store.fleet.workers(network)
        if worker.status is WorkerStatus.DRAINING
        and worker.busy
        and (network, worker.processor) in names
    ]
    if not workers:
        return ""
    remedy = f"flowctl kill {workers[0].name}"
    return f"waits for {describe(control, workers)}; to interrupt: {remedy}"


def interrupting(control: Control, kind: str, name: str, end: Callable[[], T]) -> T:
    """Call `end`, which stops or restarts an object, and have its workers interrupt their calls."""

    def work() -> T:
        for worker in workers_of(control, kind, name):
            fleet.kill_worker(control, worker.name)
        return end()

    control.refuse_readonly()
    # In one transaction: an agent leaves no time to clean up unless the worker is to end anyway.
    return control.store.journal.locked(work)
