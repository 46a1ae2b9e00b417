"""Compares processors and networks with their desired state, and waits until they reach it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial

from msgspec import Struct, structs

from flowctl.errors import Refused, StateDenied
from flowctl.model.addresses import Address, SocketName, has_network, processor_of, split_address
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Deployment, Worker
from flowctl.model.networks.embedding import with_totals
from flowctl.model.networks.flow import Processor
from flowctl.model.states import HALTED, DeploymentStatus, Desired, ProcessorStatus, WorkerStatus
from flowctl.planning import blocked, findings, socket_state
from flowctl.planning.health import health as judge
from flowctl.planning.health import progress
from flowctl.services import waiting
from flowctl.services.cluster import fleet, processors, running_calls
from flowctl.services.control import Control

_SHOWN = 5
"""The maximum number of names in a sentence."""
KEEPS_RUNNING = "the previous version keeps running"
"""The first line of an error while the previous version still runs."""
_RECONNECT = 60.0
"""Seconds that a worker may be without database or broker before waiting for it ends: they may be starting."""


def check_desired(processor: Processor) -> waiting.ConditionState:
    """Return whether a processor is in its desired state, and what is missing."""
    state = progress(processor)
    remedy = f"flowctl why {processor.name}" if state.has_error else waiting.LONGER
    return waiting.ConditionState(state.done, state.sentence, remedy=remedy)


class Before(Struct, frozen=True, kw_only=True):
    """The state of processors before a change."""

    versions: dict[tuple[str, str], tuple[int, int]]
    workers: frozenset[tuple[str, int]]
    """Names and process IDs."""


def before(control: Control, network: str = "") -> Before:
    """Return the state of the processors of a network (or of all), to wait for a change later."""
    found = control.store.flows.processors(network)
    return Before(
        versions={(item.network, item.name): _version(item) for item in found},
        workers=frozenset((item.name, item.pid) for item in control.store.fleet.workers(network)),
    )


NOTHING_BEFORE = Before(versions={}, workers=frozenset())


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
        Refused: one is in error, or lacks a place, an agent or a scheduler; or another
            command changed its desired state.
    """

    def read() -> list[Processor]:
        return [control.store.flows.processor(name, network) for network, name in names]

    look = _with_fixed_goals(read, partial(check_processors, control, names, since))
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
        Refused: one is in error, or lacks a place, an agent or a scheduler; or another
            command changed its desired state.
    """
    read = partial(control.store.flows.processors, network)
    look = _with_fixed_goals(read, partial(check_network, control, network, since))
    return waiting.until(look, control.clock, timeout=timeout, on_change=on_change)


def _with_fixed_goals(
    read: Callable[[], Sequence[Processor]], check: Callable[[], waiting.ConditionState]
) -> Callable[[], waiting.ConditionState]:
    """Return `check`, which then raises `Refused` if these processors get other desired states."""
    goals = {(item.network, item.name): _goal(item) for item in read()}

    def look() -> waiting.ConditionState:
        state = check()  # first, so that it cannot succeed by a change that is not compared
        present = {(item.network, item.name): _goal(item) for item in read()}
        for (network, name), goal in goals.items():
            if (now := present.get((network, name), "deleted or renamed")) != goal:
                raise Refused(
                    f"another command changed processor {name}: it is to be {now}, not {goal}",
                    remedy=f"flowctl history -n {network}",
                )
        return state

    return look


def _goal(processor: Processor) -> str:
    """Return the desired state of a processor, as text."""
    spec = processor.spec
    if not spec.enabled or processor.requested_status in HALTED:
        return "stopped"
    if processor.requested_status is Desired.PAUSED:
        return "paused"
    return "running" if spec.scale else f"running with concurrency {spec.concurrency}"


def check_processors(
    control: Control, names: Sequence[tuple[str, str]], since: Before = NOTHING_BEFORE
) -> waiting.ConditionState:
    """Return whether these (network, processor) are in their desired state; `Refused` if one is in error."""
    found = [control.store.flows.processor(name, network) for network, name in names]
    every = [item for one in found for item in processors.with_copies(control, one)]
    return _check_processors(control, every, since)


def check_network(
    control: Control, network: str, since: Before = NOTHING_BEFORE
) -> waiting.ConditionState:
    """Return the same as `check_processors` for all processors of a network."""
    return _check_processors(control, control.store.flows.processors(network), since)


def _check_processors(
    control: Control, found: Sequence[Processor], since: Before
) -> waiting.ConditionState:
    seen = [live(control, processor) for processor in found]
    for processor in seen:
        refuse_broken(processor)
    missing = [(item, state) for item in seen if not (state := _check_placed(control, item)).done]
    if missing:
        state = _find_blocked(control, missing) or _add_missing_daemon(control, missing[0][1])
        return _with_calls(control, seen, state)
    late = [item for item in seen if _is_served_by_old(control, item, since)]
    sentence = "the workers of {} are being replaced"
    if not late and (names := _with_old_plugs(control, seen)):
        sentence = "the workers of {} have not read its plugs yet"
        late = [item for item in seen if item.name in names]
        if not late:  # a sender in another network
            return waiting.ConditionState(False, sentence.format(names[0]))
    if late:
        missing = [
            (item, waiting.ConditionState(False, sentence.format(item.name))) for item in late
        ]
        return _with_calls(control, seen, _find_blocked(control, missing) or missing[0][1])
    working = [item for item in seen if not item.spec.network]
    for item in working:
        if not item.spec.scale and (calls := running_calls.beyond_concurrency(control, item)):
            state = waiting.ConditionState(False, calls)
            return _find_blocked(control, [(item, state)]) or state
    return waiting.ConditionState(
        True, _summarize_statuses(working) or "the network has no processors"
    )


def _with_calls(
    control: Control, found: Sequence[Processor], missing: waiting.ConditionState
) -> waiting.ConditionState:
    """Add the calls to the sentence that ending workers of these processors wait for."""
    calls = running_calls.of_ending_workers(control, found)
    return structs.replace(missing, sentence=f"{missing.sentence}; {calls}") if calls else missing


def _check_placed(control: Control, processor: Processor) -> waiting.ConditionState:
    """Return the same as `check_desired`, with its builds; not done while it runs on agents that no longer fit."""
    state = check_desired(processor)
    if state.done and _must_move(control, processor):
        return waiting.ConditionState(False, f"{processor.name} is being moved")
    if not state.done and processor.status is ProcessorStatus.STARTING:
        own = control.store.fleet.deployments(processor.network, processor.name)
        if hosts := sorted(
            {item.agent for item in own if item.status is DeploymentStatus.BUILDING}
        ):
            sentence = f"{state.sentence}; building its environment on {_some(hosts)}"
            return structs.replace(state, sentence=sentence)
    return state


def _must_move(control: Control, processor: Processor) -> bool:
    spec = processor.spec
    if not (spec.host or spec.labels or spec.container.image):
        return False
    deployments = control.store.fleet.deployments(processor.network, processor.name)
    return blocked.must_move(processor, deployments, fleet.agents(control))


def _find_blocked(
    control: Control, missing: Sequence[tuple[Processor, waiting.ConditionState]]
) -> waiting.ConditionState | None:
    """Return the state of the first of these processors that cannot get further, with the obstacle."""
    agents = fleet.agents(control)
    has_scheduler = fleet.leader(control) is not None
    is_short = any(blocked.lacks_room(processor) for processor, _ in missing)
    is_full = is_short and not blocked.is_freeing_room(control.store.fleet.deployments(), agents)
    for processor, state in missing:
        place = processor.network, processor.name
        why = f"flowctl why {processor.name}"
        if not has_scheduler and (
            blocked.needs_scheduler(processor) or _must_move(control, processor)
        ):
            return _blocked_state(findings.NO_SCHEDULER, state)
        if is_full and blocked.lacks_room(processor):  # its sentence has the shortage
            return _blocked_state(
                findings.missing_agent(agents) or findings.about(processor, "", why), state
            )
        own = control.store.fleet.deployments(*place)
        now = control.clock.now()
        if absent := blocked.absent_agent(own, agents, now, has_scheduler=has_scheduler):
            return _blocked_state(absent, state)
        for worker in control.store.fleet.workers(*place):
            if worker.status is WorkerStatus.UNREACHABLE:
                text = f"its worker cannot work: {first_line(worker.reason)}"
                return _blocked_state(findings.about(processor, text, why), state, _RECONNECT)
    return None


def _blocked_state(
    obstacle: Finding, state: waiting.ConditionState, grace: float = 0.0
) -> waiting.ConditionState:
    sentence = "; ".join(filter(None, (state.sentence, obstacle.text)))
    return waiting.ConditionState(False, sentence, obstacle.remedy, grace or waiting.GRACE)


def with_consumer(
    control: Control, queue: str, state: waiting.ConditionState
) -> waiting.ConditionState:
    """Return a condition that needs the consumer of a queue, with the obstacle if that takes no messages."""
    text = unserved_queue(control, queue)
    if not text:
        return state
    network, name = consumer_of(control, queue)
    if not name:
        return _blocked_state(
            findings.about_queue(queue, "", text, f"flowctl queue peek {queue}"), state
        )
    found = live(control, control.store.flows.processor(name, network))
    desired = check_desired(found)
    is_held = bool(socket_state.find_obstacles(found, among=socket_state.BESIDE_STATUS))
    if is_held or desired.done or found.status is ProcessorStatus.ERROR:
        return _blocked_state(findings.about(found, text, f"flowctl why {name}"), state)
    both = structs.replace(state, sentence=f"{state.sentence}; {desired.sentence}")
    return _find_blocked(control, [(found, both)]) or state


def _with_old_plugs(control: Control, found: Sequence[Processor]) -> list[str]:
    """Return those of these processors, and of their senders in other networks, that use former plugs."""
    names = defaultdict[str, set[str]](set)
    for processor in found:
        names[processor.network].add(processor.name)
    for plug in [plug for network in names for plug in control.store.flows.plugs(network)]:
        if has_network(plug.spec.source):
            network, socket = split_address(Address(plug.spec.source))
            names[network].add(processor_of(SocketName(socket)))
    reports = control.store.worker_reports
    return [name for network in names for name in reports.with_old_plugs(network, names[network])]


def _summarize_statuses(processors: Sequence[Processor]) -> str:
    """Return the processors grouped by status, as text."""
    names = defaultdict[ProcessorStatus, list[str]](list)
    for processor in processors:
        names[processor.status].append(processor.name)
    return "; ".join(f"{_some(group)}: {status}" for status, group in names.items())


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else ""
    return ", ".join(names[:_SHOWN]) + more


def check_progress(control: Control, network: str, name: str) -> waiting.ConditionState:
    """Return the progress of a processor without waiting."""
    found = control.store.flows.processor(name, network)
    return check_desired(live(control, found))


def _add_missing_daemon(
    control: Control, missing: waiting.ConditionState
) -> waiting.ConditionState:
    """Add a missing scheduler or agent to the sentence, if that is the cause."""
    absent = findings.missing_daemons(fleet.leader(control), fleet.agents(control))
    if not absent:
        return missing
    return waiting.ConditionState(
        False, f"{missing.sentence}; {absent[0].text}", remedy=absent[0].remedy
    )


def unserved_reason(control: Control, network: str, name: str) -> str:
    """Return why the calls of a processor, or of `processor.socket`, are not executed now; empty if they are."""
    try:
        found = control.store.flows.processor(processor_of(SocketName(name)), network)
        if request := socket_state.main_obstacle(found, name, among=socket_state.BESIDE_STATUS):
            return request.finding.text
        found = live(control, found)
    except StateDenied:  # callers do not see workers
        return ""
    standing = check_desired(found)
    is_serving = found.running_concurrency and socket_state.takes_messages(found, name)
    starts_on_demand = found.spec.scale is not None and not socket_state.is_held(found, name)
    if is_serving or (standing.done and starts_on_demand):
        return ""
    return _add_missing_daemon(control, standing).sentence


def consumer_of(control: Control, queue: str) -> tuple[str, str]:
    """Return the network and name of the processor that consumes a queue; empty if there is none."""
    network, socket = _target_of(control, queue)
    return network, processor_of(SocketName(socket))


def _target_of(control: Control, queue: str) -> tuple[str, str]:
    """Return the network and name of the socket that a queue leads to; empty if there is none."""
    flows = control.store.flows
    for socket in flows.sockets():
        if socket.queue == queue:
            return socket.network, socket.name
    for plug in flows.plugs():
        if plug.queue == queue:
            return plug.network, plug.spec.target
    return "", ""


def unserved_queue(control: Control, queue: str) -> str:
    """Return why the messages of a queue are not consumed now; empty if they are."""
    network, socket = _target_of(control, queue)
    return unserved_reason(control, network, socket) if socket else f"{queue} has no consumer"


def live(control: Control, processor: Processor) -> Processor:
    """Return a processor with its current status."""
    mine = (processor.network, processor.name)
    deployments = control.store.fleet.deployments(*mine)
    return _with_derived_status(processor, deployments, control.store.fleet.workers(*mine))


def _with_derived_status(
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
        deployed_concurrency=seen.deployed,
        running_concurrency=seen.running,
    )


def _is_served_by_old(control: Control, processor: Processor, since: Before) -> bool:
    """Return whether a worker still runs the version from before the change."""
    mine = (processor.network, processor.name)
    version = _version(processor)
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
        # Its agent does not know its version, and replaces the process.
        else (worker.name, worker.pid) in since.workers
        for worker in control.store.fleet.workers(*mine)
        if worker.deployment in serving
    )


def _version(processor: Processor) -> tuple[int, int]:
    return processor.generation, processor.restarts


def refuse_broken(processor: Processor) -> None:
    """Raise `Refused` if a processor has an error that needs to be fixed."""
    if processor.status is ProcessorStatus.ERROR and processor.requested_status not in HALTED:
        raise Refused(
            f"processor {processor.name} is in error: {first_line(processor.error)}",
            remedy=f"flowctl show processor {processor.name}",
        )


def first_line(error: str) -> str:
    """Return the first line of an error, without the details.

    >>> first_line("a.deploy1 on h1: ImportError: no x\\nTraceback ...")
    'a.deploy1 on h1: ImportError: no x'
    >>> first_line(f"a.deploy1: {KEEPS_RUNNING}\\nbuild: no network")
    'a.deploy1: the previous version keeps running: build: no network'
    """
    lines = [line.strip() for line in error.splitlines() if line.strip()]
    if not lines:
        return "unknown reason"
    goes_on = lines[0].endswith((KEEPS_RUNNING, ":")) and len(lines) > 1
    return f"{lines[0]}: {lines[1]}".replace("::", ":") if goes_on else lines[0]


def with_live_status(
    control: Control, network: str, workers: Sequence[Worker] | None = None
) -> tuple[Processor, ...]:
    """Return the processors with their current status, also without a running scheduler."""
    workers = control.store.fleet.workers(network=network) if workers is None else workers
    deployed = defaultdict(list)
    working = defaultdict(list)
    for deployment in control.store.fleet.deployments(network):
        deployed[deployment.network, deployment.processor].append(deployment)
    for worker in workers:
        working[worker.network, worker.processor].append(worker)
    found = [
        _with_derived_status(
            processor,
            deployed[processor.network, processor.name],
            working[processor.network, processor.name],
        )
        for processor in control.store.flows.processors(network)
    ]
    return tuple(with_totals(found))
