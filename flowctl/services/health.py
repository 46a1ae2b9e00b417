"""Compares processors and networks with their desired state, and waits until they reach it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence

from msgspec import Struct, structs

from flowctl.errors import Refused
from flowctl.model.embedding import with_totals
from flowctl.model.fleet import Deployment, Worker
from flowctl.model.flow import Processor
from flowctl.model.states import DeploymentStatus, Desired, ProcessorStatus
from flowctl.planning.health import health as judge
from flowctl.services import fleet, obstacles, processors, waiting
from flowctl.services.control import Control

_SHOWN = 5
"""The maximum number of names in a sentence."""
KEEPS_RUNNING = ("the previous version keeps running", "the version before keeps serving")
"""The first line of an error while the previous version still runs; older agents write the second."""

_RESTING = {
    Desired.PAUSED: frozenset({ProcessorStatus.PAUSED}),
    Desired.STOPPED: frozenset({ProcessorStatus.STOPPED, ProcessorStatus.READY}),
    Desired.REMOVED: frozenset({ProcessorStatus.STOPPED, ProcessorStatus.READY}),
}


def check_desired(processor: Processor) -> waiting.ConditionState:
    """Return whether a processor is in its desired state, and what is missing."""
    name, spec = processor.name, processor.spec
    if spec.network:  # its copies do the work, and have a state of their own
        return waiting.ConditionState(True, f"{name} is network {spec.network}")
    if processor.requested_status is not Desired.RUNNING or not spec.enabled:
        wanted = processor.requested_status if spec.enabled else Desired.STOPPED
        done = processor.status in _RESTING.get(wanted, frozenset({ProcessorStatus.STOPPED}))
        if wanted is Desired.PAUSED and not done:
            return waiting.ConditionState(False, f"{name} is being paused")
        why = "" if spec.enabled else ": disabled in its recipe (`enabled: false`)"
        return waiting.ConditionState(done, f"{name} is {processor.status}{why}")
    if spec.scale is None and spec.cpus == 0:
        return waiting.ConditionState(
            processor.running_cpus == 0, f"{name} has no running executors"
        )
    wanted_cpus = spec.scale.min if spec.scale else spec.cpus
    serves = processor.running_cpus >= wanted_cpus and processor.deployed_cpus >= wanted_cpus
    exact = spec.scale is not None or processor.running_cpus == processor.deployed_cpus == spec.cpus
    # A recorded shortage may be out of date if the desired concurrency was reduced.
    tells = processor.status is ProcessorStatus.ERROR or processor.deployed_cpus < wanted_cpus
    why = f": {processor.error.splitlines()[0]}" if processor.error and tells else ""
    # Paused workers count as running until each deployment accepts calls again.
    serves = serves and processor.status is not ProcessorStatus.STARTING
    state = "in error" if processor.status is ProcessorStatus.ERROR else processor.status
    if state is ProcessorStatus.RUNNING and not processor.running_cpus:
        state = ProcessorStatus.STARTING  # its agent replaces the workers
    sentence = f"{name} is {state}, concurrency {processor.running_cpus} of {wanted_cpus}{why}"
    remedy = f"flowctl why {name}" if why else waiting.LONGER
    return waiting.ConditionState(serves and exact, sentence, remedy=remedy)


class Before(Struct, frozen=True, kw_only=True):
    """The state of processors before a change."""

    versions: dict[tuple[str, str], tuple[int, int]]
    requested: dict[tuple[str, str], Desired]
    workers: frozenset[tuple[str, int]]
    """Names and process IDs."""
    broken: frozenset[str]
    """Receipts of the failed deployments; they are out of date after a change of the processor."""


def before(control: Control, network: str = "") -> Before:
    """Return the state of the processors of a network (or of all), to wait for a change later."""
    found = control.store.flows.processors(network)
    deployments = control.store.fleet.deployments(network)
    return Before(
        versions={(item.network, item.name): _version(item) for item in found},
        requested={(item.network, item.name): item.requested_status for item in found},
        workers=frozenset((item.name, item.pid) for item in control.store.fleet.workers(network)),
        broken=frozenset(i.receipt for i in deployments if i.status is DeploymentStatus.ERROR),
    )


NOTHING_BEFORE = Before(versions={}, requested={}, workers=frozenset(), broken=frozenset())


def await_processors(
    control: Control,
    names: Sequence[tuple[str, str]],
    *,
    since: Before = NOTHING_BEFORE,
    timeout: float = 0.0,
    on_change: Callable[[str], None] = lambda _sentence: None,
) -> str:
    """Wait until these (network, processor) are in their desired state; `since` is the state before the change.

    Raises:
        TimedOut: the time is up; the message tells what is missing.
        Refused: one is in error, so waiting cannot help.
    """

    def look() -> waiting.ConditionState:
        found = [control.store.flows.processor(name, network) for network, name in names]
        every = [item for one in found for item in processors.with_copies(control, one)]
        return _standing(control, every, since)

    return waiting.until(look, control.clock, timeout=timeout, on_change=on_change)


def await_network(
    control: Control,
    network: str,
    *,
    since: Before = NOTHING_BEFORE,
    timeout: float = 0.0,
    on_change: Callable[[str], None] = lambda _sentence: None,
) -> str:
    """Wait until all processors of a network are in their desired state; `since` is the state before the change.

    Raises:
        TimedOut: the time is up; the message tells what is missing.
        Refused: one is in error, so waiting cannot help.
    """

    def look() -> waiting.ConditionState:
        return _standing(control, control.store.flows.processors(network), since)

    return waiting.until(look, control.clock, timeout=timeout, on_change=on_change)


def _standing(
    control: Control, found: Sequence[Processor], since: Before
) -> waiting.ConditionState:
    seen = [_seen_now(control, processor, since) for processor in found]
    for processor in seen:
        refuse_broken(processor)
    missing = [standing for item in seen if not (standing := check_desired(item)).done]
    if missing:
        return _hindered(control, missing[0])
    if late := [item.name for item in seen if _is_served_by_old(control, item, since)]:
        return waiting.ConditionState(False, f"the workers of {late[0]} are being replaced")
    if late := _with_old_plugs(control, seen):
        return waiting.ConditionState(
            False, f"the workers of {late[0]} have not read its plugs yet"
        )
    working = [item for item in seen if not item.spec.network]
    return waiting.ConditionState(True, _reached(working) or "the network has no processors")


def _with_old_plugs(control: Control, found: Sequence[Processor]) -> list[str]:
    """Return those of these processors, and of their senders in other networks, that use former plugs."""
    names = defaultdict[str, set[str]](set)
    for processor in found:
        names[processor.network].add(processor.name)
    for plug in [plug for network in names for plug in control.store.flows.plugs(network)]:
        if "/" in plug.spec.source:
            network, _, socket = plug.spec.source.partition("/")
            names[network].add(socket.partition(".")[0])
    traffic = control.store.traffic
    return [name for network in names for name in traffic.with_old_plugs(network, names[network])]


def _reached(processors: Sequence[Processor]) -> str:
    """Return the processors grouped by status, as text."""
    names = defaultdict[ProcessorStatus, list[str]](list)
    for processor in processors:
        names[processor.status].append(processor.name)
    return "; ".join(f"{_some(those)}: {status}" for status, those in names.items())


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else ""
    return ", ".join(names[:_SHOWN]) + more


def reached(control: Control, network: str, name: str) -> waiting.ConditionState:
    """Return the progress of a processor without waiting."""
    found = control.store.flows.processor(name, network)
    return check_desired(_seen_now(control, found, NOTHING_BEFORE))


def _hindered(control: Control, missing: waiting.ConditionState) -> waiting.ConditionState:
    """Add a missing scheduler or agent to the sentence, if that is the cause."""
    absent = obstacles.daemons(fleet.leader(control), fleet.agents(control))
    if not absent:
        return missing
    return waiting.ConditionState(
        False, f"{missing.sentence}; {absent[0].what}", remedy=absent[0].remedy
    )


def unserved(control: Control, network: str, name: str) -> str:
    """Return why the calls of a processor are not executed now; empty if they are."""
    found = _seen_now(control, control.store.flows.processor(name, network), NOTHING_BEFORE)
    if found.closed:
        return f"gate {name} is closed"
    standing = check_desired(found)
    is_resting = standing.done and found.spec.scale is not None
    if (found.running_cpus and found.status is ProcessorStatus.RUNNING) or is_resting:
        return ""
    return _hindered(control, standing).sentence


def _reader(control: Control, queue: str) -> tuple[str, str]:
    """Return the network and name of the processor that consumes a queue; empty if there is none."""
    flows = control.store.flows
    for socket in flows.sockets():
        if socket.queue == queue:
            return socket.network, socket.processor
    for plug in flows.plugs():
        if plug.queue == queue:
            return plug.network, plug.spec.target.partition(".")[0]
    return "", ""


def unserved_queue(control: Control, queue: str) -> str:
    """Return why the messages of a queue are not consumed now; empty if they are."""
    network, processor = _reader(control, queue)
    return unserved(control, network, processor) if processor else f"{queue} has no consumer"


def _seen_now(control: Control, processor: Processor, since: Before) -> Processor:
    mine = (processor.network, processor.name)
    is_changed = (
        since.versions.get(mine) != _version(processor)
        or since.requested.get(mine) is not processor.requested_status
    )
    deployments = [
        structs.replace(item, status=DeploymentStatus.STARTING)
        if item.status is DeploymentStatus.ERROR and item.receipt in since.broken and is_changed
        else item
        for item in control.store.fleet.deployments(*mine)
    ]
    return _judged(processor, deployments, control.store.fleet.workers(*mine))


def _judged(
    processor: Processor, deployments: Sequence[Deployment], workers: Sequence[Worker]
) -> Processor:
    """Return a processor with the status derived from its deployments and workers.

    The recorded status is written by the scheduler and may be older than the last change.
    """
    # Errors concern a deployment; in any other state the text is a shortage of slots.
    lack = "" if processor.status is ProcessorStatus.ERROR else processor.error
    seen = judge(processor, deployments, workers, lack)
    return structs.replace(
        processor,
        status=seen.status,
        error=seen.error,
        deployed_cpus=seen.deployed,
        running_cpus=seen.running,
    )


def _is_served_by_old(control: Control, processor: Processor, since: Before) -> bool:
    """Return whether a worker still runs the version from before the change."""
    mine, version = (processor.network, processor.name), _version(processor)
    if since.versions.get(mine, version) == version:
        return False
    serving = {
        item.name
        for item in control.store.fleet.deployments(*mine)
        if item.requested_status is not Desired.REMOVED and item.status is not DeploymentStatus.LOST
    }
    return any(
        (worker.generation, worker.requested_restarts) != version
        if worker.generation >= 0
        # The agent is older than this column: it starts another process for each version.
        else (worker.name, worker.pid) in since.workers
        for worker in control.store.fleet.workers(*mine)
        if worker.deployment in serving
    )


def _version(processor: Processor) -> tuple[int, int]:
    return processor.generation, processor.restarts


def refuse_broken(processor: Processor) -> None:
    """Raise `Refused` if a processor has an error that needs to be fixed."""
    if processor.status is ProcessorStatus.ERROR and processor.requested_status is Desired.RUNNING:
        raise Refused(
            f"processor {processor.name} is in error: {gist(processor.error)}",
            remedy=f"flowctl show processor {processor.name}",
        )


def gist(error: str) -> str:
    """Return the first line of an error, without the details.

    >>> gist("a.deploy1 on h1: ImportError: no x\\nTraceback ...")
    'a.deploy1 on h1: ImportError: no x'
    >>> [gist(f"a.deploy1: {text}\\nbuild: no network") for text in KEEPS_RUNNING][1]
    'a.deploy1: the version before keeps serving: build: no network'
    """
    lines = [line.strip() for line in error.splitlines() if line.strip()]
    if not lines:
        return "unknown reason"
    goes_on = lines[0].endswith((*KEEPS_RUNNING, ":")) and len(lines) > 1
    return f"{lines[0]}: {lines[1]}".replace("::", ":") if goes_on else lines[0]


def as_they_are(
    control: Control, network: str, workers: Sequence[Worker] | None = None
) -> tuple[Processor, ...]:
    """Return the processors with their current status, also without a running scheduler."""
    workers = control.store.fleet.workers(network=network) if workers is None else workers
    deployed, working = defaultdict(list), defaultdict(list)
    for deployment in control.store.fleet.deployments(network):
        deployed[deployment.network, deployment.processor].append(deployment)
    for worker in workers:
        working[worker.network, worker.processor].append(worker)
    found = [
        _judged(
            processor,
            deployed[processor.network, processor.name],
            working[processor.network, processor.name],
        )
        for processor in control.store.flows.processors(network)
    ]
    return tuple(with_totals(found))
