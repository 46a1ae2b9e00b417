"""Compares processors and networks with their desired state, and waits until they reach it.

A wait ends early if an obstacle lasts, such as a missing scheduler or a lack of slots; see
`ConditionState.grace`. The stored status of a processor may be older than the last change, so the
status is derived here from the deployments and workers of the processor.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Sequence
from functools import partial

from msgspec import Struct, structs

from flowctl.errors import Refused, StateDenied
from flowctl.model.addresses import (
    NO_SOCKET,
    QueueName,
    SocketName,
    SocketReference,
    has_network,
    processor_of,
    resolve_reference,
)
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent, Deployment, Worker
from flowctl.model.networks.embedding import with_totals
from flowctl.model.networks.flow import Processor
from flowctl.model.states import HALTED, DeploymentStatus, Desired, ProcessorStatus, WorkerStatus
from flowctl.planning.desired_concurrency import is_eligible
from flowctl.planning.health import health as judge
from flowctl.planning.health import progress
from flowctl.services.control import Control
lazy from flowctl.planning import blocked, findings, socket_state
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import fleet, processors, running_calls

_SHOWN = 5
"""The maximum number of names in a sentence."""
KEEPS_RUNNING = "the previous version keeps running"
"""The first line of an error while the previous version still runs."""
_RECONNECT = 60.0
"""Seconds that a worker may be without database or broker before waiting for it ends.

The database or the broker may be starting.
"""


def check_desired(processor: Processor) -> waiting.ConditionState:
    """Return whether a processor is in its desired state, and what is missing."""
    state = progress(processor)
    remedy = f"flowctl why {processor.name}" if state.has_error else waiting.LONGER
    return waiting.ConditionState(state.done, state.sentence, remedy=remedy)


class Before(Struct, frozen=True, kw_only=True):
    """The state of processors before a change."""

    versions: dict[tuple[str, str], tuple[int, int]]
    """Generation and restarts by network and processor; a change of either needs new executors."""
    workers: frozenset[tuple[str, int]]
    """Names and process IDs."""


def before(control: Control, network: str = "") -> Before:
    """Return the state of the processors of a network (or of all), to wait for a change later."""
    stored = control.store.flows.processors(network)
    return Before(
        versions={(processor.network, processor.name): _version(processor) for processor in stored},
        workers=frozenset(
            (worker.name, worker.pid) for worker in control.store.fleet.workers(network)
        ),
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
    """Wait until these (network, processor) are in their desired state.

    `since` is the state before the change.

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
    """Wait until all processors of a network are in their desired state.

    `since` is the state before the change.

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
    goals = {(processor.network, processor.name): _goal(processor) for processor in read()}

    def look() -> waiting.ConditionState:
        state = check()  # first, so that it cannot succeed by a change that is not compared
        present = {(processor.network, processor.name): _goal(processor) for processor in read()}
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
    """Return whether these (network, processor) are in their desired state.

    Raises `Refused` if one is in error.
    """
    named = [control.store.flows.processor(name, network) for network, name in names]
    every = [member for processor in named for member in processors.with_copies(control, processor)]
    return _check_processors(control, every, since)


def check_network(
    control: Control, network: str, since: Before = NOTHING_BEFORE
) -> waiting.ConditionState:
    """Return the same as `check_processors` for all processors of a network."""
    return _check_processors(control, control.store.flows.processors(network), since)


def _check_processors(
    control: Control, stored: Sequence[Processor], since: Before
) -> waiting.ConditionState:
    # First: the scheduler may retire such a deployment before the status is read.
    agents = control.store.fleet.agents()
    moving = {processor.address for processor in stored if _must_move(control, processor, agents)}

    current = [live(control, processor) for processor in stored]
    for processor in current:
        refuse_broken(processor)

    placed = [(processor, _check_placed(control, processor, moving)) for processor in current]
    missing = [(processor, placement) for processor, placement in placed if not placement.done]
    if missing:
        state = _find_blocked(control, missing) or _add_missing_daemon(control, missing[0][1])
        return _with_calls(control, current, state)
    late = [processor for processor in current if _is_served_by_old(control, processor, since)]
    sentence = "the workers of {} are being replaced"
    if not late and (names := _with_old_plugs(control, current)):
        sentence = "the workers of {} have not read the change yet"
        late = [processor for processor in current if processor.name in names]
        if not late:  # a sender in another network
            return waiting.ConditionState(False, sentence.format(names[0]))
    if late:
        missing = [
            (processor, waiting.ConditionState(False, sentence.format(processor.name)))
            for processor in late
        ]
        return _with_calls(control, current, _find_blocked(control, missing) or missing[0][1])
    working = [processor for processor in current if not processor.spec.network]
    for processor in working:
        calls = "" if processor.spec.scale else running_calls.beyond_concurrency(control, processor)
        if calls:
            state = waiting.ConditionState(False, calls)
            return _find_blocked(control, [(processor, state)]) or state
    return waiting.ConditionState(True, _summarize_statuses(working) or "it has no processors")


def _with_calls(
    control: Control, current: Sequence[Processor], missing: waiting.ConditionState
) -> waiting.ConditionState:
    """Add the calls to the sentence that ending workers of these processors wait for."""
    calls = running_calls.of_ending_workers(control, current)
    return structs.replace(missing, sentence=f"{missing.sentence}; {calls}") if calls else missing


def _check_placed(
    control: Control, processor: Processor, moving: Container[str]
) -> waiting.ConditionState:
    """Return the same as `check_desired`, with its builds.

    It is not done while its address is in `moving`: it runs on agents that no longer fit.
    """
    state = check_desired(processor)
    if state.done and processor.address in moving:
        return waiting.ConditionState(False, f"{processor.name} is being moved")

    if not state.done and processor.status is ProcessorStatus.STARTING:
        deployments = control.store.fleet.deployments(processor.network, processor.name)
        if hosts := sorted(
            {
                deployment.agent
                for deployment in deployments
                if deployment.status is DeploymentStatus.BUILDING
            }
        ):
            sentence = f"{state.sentence}; building its environment on {_short_list(hosts)}"
            return structs.replace(state, sentence=sentence)

    return state


def _must_move(control: Control, processor: Processor, agents: Sequence[Agent]) -> bool:
    if all(is_eligible(agent, processor.spec) for agent in agents):
        return False
    deployments = control.store.fleet.deployments(processor.network, processor.name)
    return blocked.must_move(processor, deployments, agents)


def _find_blocked(
    control: Control, missing: Sequence[tuple[Processor, waiting.ConditionState]]
) -> waiting.ConditionState | None:
    """Return the state of the first of these processors that cannot progress, with the obstacle."""
    agents = fleet.agents(control)
    has_scheduler = fleet.leader(control) is not None
    is_short = any(blocked.lacks_room(processor) for processor, _ in missing)
    is_full = is_short and not blocked.is_freeing_room(control.store.fleet.deployments(), agents)

    for processor, state in missing:
        processor_key = processor.network, processor.name
        why = f"flowctl why {processor.name}"

        if not has_scheduler and (
            blocked.needs_scheduler(processor) or _must_move(control, processor, agents)
        ):
            return _blocked_state(findings.no_scheduler(agents), state)
        if is_full and blocked.lacks_room(processor):  # its sentence has the shortage
            return _blocked_state(
                findings.missing_agent(agents) or findings.about(processor, "", why), state
            )

        deployments = control.store.fleet.deployments(*processor_key)
        now = control.clock.now()
        if absent := blocked.absent_agent(deployments, agents, now, has_scheduler=has_scheduler):
            return _blocked_state(absent, state)

        for worker in control.store.fleet.workers(*processor_key):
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
    control: Control, queue: QueueName, state: waiting.ConditionState
) -> waiting.ConditionState:
    """Return a condition that needs the consumer of a queue.

    If the consumer takes no messages, the condition includes the obstacle.
    """
    text = unserved_queue(control, queue)
    if not text:
        return state

    network, name = consumer_of(control, queue)
    if not name:
        return _blocked_state(
            findings.about_queue(queue, "", text, f"flowctl queue peek {queue}"), state
        )

    consumer = live(control, control.store.flows.processor(name, network))
    desired = check_desired(consumer)
    is_held = bool(socket_state.find_obstacles(consumer, among=socket_state.BESIDE_STATUS))
    if is_held or desired.done or consumer.status is ProcessorStatus.ERROR:
        return _blocked_state(findings.about(consumer, text, f"flowctl why {name}"), state)

    both = structs.replace(state, sentence=f"{state.sentence}; {desired.sentence}")
    return _find_blocked(control, [(consumer, both)]) or state


def _with_old_plugs(control: Control, current: Sequence[Processor]) -> list[str]:
    """Return those of these processors, and of their senders in other networks, with old plugs."""
    names = defaultdict[str, set[str]](set)
    for processor in current:
        names[processor.network].add(processor.name)
    for plug in [plug for network in names for plug in control.store.flows.plugs(network)]:
        if has_network(plug.spec.source):
            network, socket = resolve_reference(plug.network, plug.spec.source)
            names[network].add(processor_of(socket))
    reports = control.store.worker_reports
    return [name for network in names for name in reports.with_old_plugs(network, names[network])]


def _summarize_statuses(processors: Sequence[Processor]) -> str:
    """Return the processors grouped by status, as text."""
    names = defaultdict[ProcessorStatus, list[str]](list)
    for processor in processors:
        names[processor.status].append(processor.name)
    return "; ".join(f"{_short_list(group)}: {status}" for status, group in names.items())


def _short_list(names: Sequence[str]) -> str:
    more = f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else ""
    return ", ".join(names[:_SHOWN]) + more


def check_progress(control: Control, network: str, name: str) -> waiting.ConditionState:
    """Return the progress of a processor without waiting."""
    processor = control.store.flows.processor(name, network)
    return check_desired(live(control, processor))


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
    """Return why the calls of a processor, or of `processor.socket`, are not executed now.

    The text is empty if they are.
    """
    try:
        processor = control.store.flows.processor(processor_of(SocketName(name)), network)
        if request := socket_state.main_obstacle(processor, name, among=socket_state.BESIDE_STATUS):
            return request.finding.text
        processor = live(control, processor)
    except StateDenied:  # callers do not see workers
        return ""

    standing = check_desired(processor)
    is_serving = processor.running_concurrency and socket_state.takes_messages(processor, name)
    starts_on_demand = processor.spec.scale is not None and not socket_state.is_held(
        processor, name
    )
    if is_serving or (standing.done and starts_on_demand):
        return ""

    return _add_missing_daemon(control, standing).sentence


def consumer_of(control: Control, queue: QueueName) -> tuple[str, str]:
    """Return the network and name of the processor that consumes a queue; empty if none does."""
    network, socket = target_of(control, queue)
    return network, processor_of(socket)


def target_of(control: Control, queue: QueueName) -> tuple[str, SocketReference]:
    """Return the network and name of the socket that a queue leads to; empty if there is none."""
    flows = control.store.flows
    for socket in flows.sockets():
        if socket.queue == queue:
            return socket.network, socket.name
    for plug in flows.plugs():
        if plug.queue == queue:
            return plug.network, plug.spec.target
    return "", NO_SOCKET


def unserved_queue(control: Control, queue: QueueName) -> str:
    """Return why the messages of a queue are not consumed now; empty if they are."""
    network, socket = target_of(control, queue)
    return unserved_reason(control, network, socket) if socket else f"{queue} has no consumer"


def live(control: Control, processor: Processor) -> Processor:
    """Return a processor with its current status."""
    processor_key = (processor.network, processor.name)
    deployments = control.store.fleet.deployments(*processor_key)
    return _with_derived_status(processor, deployments, control.store.fleet.workers(*processor_key))


def _with_derived_status(
    processor: Processor, deployments: Sequence[Deployment], workers: Sequence[Worker]
) -> Processor:
    """Return a processor with the status derived from its deployments and workers.

    The recorded status is written by the scheduler and may be older than the last change.
    """
    # Errors concern a deployment; in any other state the text is a shortage of slots.
    lack = "" if processor.status is ProcessorStatus.ERROR else processor.error
    observed = judge(processor, deployments, workers, lack)
    return structs.replace(
        processor,
        status=observed.status,
        error=observed.error,
        deployed_concurrency=observed.deployed,
        running_concurrency=observed.running,
    )


def _is_served_by_old(control: Control, processor: Processor, since: Before) -> bool:
    """Return whether a worker still runs the version from before the change."""
    processor_key = (processor.network, processor.name)
    version = _version(processor)
    if since.versions.get(processor_key, version) == version:
        return False

    serving = {
        deployment.name
        for deployment in control.store.fleet.deployments(*processor_key)
        if deployment.requested_status is not Desired.REMOVED
        and deployment.status is not DeploymentStatus.LOST
    }
    return any(
        (worker.generation, worker.requested_restarts) != version
        if worker.generation >= 0
        # Its agent does not know its version, and replaces the process.
        else (worker.name, worker.pid) in since.workers
        for worker in control.store.fleet.workers(*processor_key)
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

    current = [
        _with_derived_status(
            processor,
            deployed[processor.network, processor.name],
            working[processor.network, processor.name],
        )
        for processor in control.store.flows.processors(network)
    ]
    return tuple(with_totals(current))
