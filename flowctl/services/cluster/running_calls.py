"""The running calls that an operation waits for, and how it cuts them short."""

from collections.abc import Callable, Sequence

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.states import ALIVE, CallStatus, WorkerStatus
from flowctl.services.control import Control
lazy from flowctl.services.cluster import fleet, processors

ENDING = frozenset({"stop", "restart"})
"""The operations that end workers."""
_MOST_READ = 1000
_SHORT_ID = 12


def workers_of(control: Control, kind: str, name: str) -> list[Worker]:
    """Return the workers of a processor, network or agent that have a process and a live agent."""
    store = control.store.fleet
    if kind == "processor":
        members = processors.with_copies(control, processors.find(control, name))
        workers = [
            worker for member in members for worker in store.workers(member.network, member.name)
        ]
    else:
        workers = store.workers(network=name) if kind == "network" else store.workers(agent=name)
    return _alive(control, workers)


def _alive(control: Control, workers: Sequence[Worker]) -> list[Worker]:
    """Return the workers that have a process, on agents that are alive."""
    store = control.store.fleet
    alive = {agent.name for agent in store.agents() if agent.status in ALIVE} if workers else ()
    return [worker for worker in workers if worker.pid and worker.agent in alive]


def describe(control: Control, kind: str, *names: str) -> str:
    """Return which calls these processors, networks or agents run, or an empty text."""
    workers = [worker for name in names for worker in workers_of(control, kind, name)]
    if kind != "agent":
        return _of_workers(control, workers)
    # Workers of deleted and renamed networks have no record.
    return _calls_text([call for call in _running_calls(control) if call.agent in names], workers)


def _of_workers(control: Control, workers: Sequence[Worker]) -> str:
    names = {worker.name for worker in workers}
    networks = sorted({worker.network for worker in workers})
    calls = [call for network in networks for call in _running_calls(control, network)]
    return _calls_text([call for call in calls if call.worker in names], workers)


def _running_calls(control: Control, network: str = "") -> list[Call]:
    running = (CallStatus.RUNNING,)
    call_filter = CallFilter(
        network=network, status=running, ascending=True, limit=_MOST_READ, most=1
    )
    return control.store.traffic.calls.page(call_filter)[0]


def _calls_text(calls: Sequence[Call], workers: Sequence[Worker]) -> str:
    """Count and name calls; those that started in the last second have no record yet."""
    count = max(len(calls), sum(worker.busy for worker in workers))
    names = [f"{call.id[:_SHORT_ID]} of {call.socket}" for call in calls]
    if not count:
        return ""
    return plural(count, "running call") + (f" ({first_of(names)})" if names else "")


def describe_awaited(control: Control, verb: str, kind: str, name: str, *, force: bool) -> str:
    """Return a sentence about the calls that an operation waits for; empty if there are none."""
    if verb not in ENDING or (force and kind != "agent"):
        return ""

    if force:  # it reaches only workers with a record
        known = {worker.name for worker in workers_of(control, kind, name)}
        others = [
            call
            for call in _running_calls(control)
            if call.agent == name and call.worker not in known
        ]
        calls = _calls_text(others, ())
        remedy = "to end them: flowctl cancel CALL"
    else:
        calls = describe(control, kind, name)
        remedy = "to interrupt, repeat with --force"

    return calls and f"{kind} {name} first finishes {calls}; {remedy}"


def describe_outliving(control: Control, kind: str, name: str) -> list[str]:
    """Return a sentence about the calls that will continue after an object is deleted, if any."""
    calls = describe(control, kind, name) if kind in ("network", "processor") else ""
    return [f"its workers first finish {calls}; to end them: flowctl cancel CALL"] if calls else []


def of_ending_workers(control: Control, processors: Sequence[Processor]) -> str:
    """Return a sentence about the calls that delay the end of these processors' workers, if any."""
    names = {(processor.network, processor.name) for processor in processors}
    workers = [
        worker
        for network in sorted({network for network, _ in names})
        for worker in control.store.fleet.workers(network)
        if worker.status is WorkerStatus.DRAINING
        and worker.busy
        and (network, worker.processor) in names
    ]
    return of_draining_workers(control, workers) if workers else ""


def of_draining_workers(control: Control, workers: Sequence[Worker]) -> str:
    """Return a sentence about the calls that delay the end of these workers."""
    remedy = f"flowctl kill {workers[0].name}"
    return f"waits for {_of_workers(control, workers)}; to interrupt: {remedy}"


def beyond_concurrency(control: Control, processor: Processor) -> str:
    """Return a sentence about the calls of a processor if they exceed its concurrency."""
    workers = _alive(control, control.store.fleet.workers(processor.network, processor.name))
    if sum(worker.busy for worker in workers) <= processor.spec.concurrency:
        return ""
    return (
        f"{processor.name} has {_of_workers(control, workers)}, more than its concurrency of "
        f"{processor.spec.concurrency}; to end one: flowctl cancel CALL"
    )


def run_and_interrupt[T](control: Control, kind: str, name: str, end: Callable[[], T]) -> T:
    """Call `end`, which stops or restarts an object, and have its workers interrupt their calls."""

    def work() -> T:
        for worker in workers_of(control, kind, name):
            fleet.kill_worker(control, worker.name)
        return end()

    control.refuse_readonly()
    # In one transaction: an agent leaves no time to clean up unless the worker is to end anyway.
    return control.store.journal.run_locked(work)
