"""The progress of `agent drain --move`.

The scheduler moves the deployments to other agents, and records an event `STAYS` with the reason
for each one that it cannot move. The last argument of a blocked `ConditionState` is the number of
seconds after which the wait gives up.
"""

from collections.abc import Sequence
from datetime import timedelta

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.states import Desired, WorkerStatus
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.planning.moving.evacuation import STAYS, is_evacuated
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.movable import has_state_on_host, networks_with_files
from flowctl.services.control import Control
from flowctl.services.waiting import GRACE, ConditionState
lazy from flowctl.planning import findings
lazy from flowctl.services.cluster import fleet, running_calls

_CLOCK_ERROR = timedelta(seconds=5)
"""By so much the time of an event may be earlier than that of the request that caused it."""
_MOST_EVENTS = 10_000


def describe_left_files(control: Control, agent: Agent) -> str:
    """Return a warning if tasks that are to leave an agent have files or state on its host.

    Otherwise the text is empty.
    """
    deployments = control.store.fleet.deployments(agent=agent.name)
    leaving = {
        (deployment.network, deployment.processor)
        for deployment in deployments
        if not deployment.pinned
    }

    networks = {network for network, _ in leaving} & networks_with_files(agent)
    processors = [
        processor.address
        for processor in control.store.flows.processors()
        if (processor.network, processor.name) in leaving and processor.network not in networks
        if has_state_on_host(processor.spec) and not processor.spec.host
    ]

    if not (names := [*sorted(networks), *processors]):
        return ""
    return (
        f"tasks of {first_of(names)} keep files or state on {agent.name}, and continue without"
        " them on other hosts; copy the files, or stop these processors"
    )


def check_empty(control: Control, name: str) -> ConditionState:
    """Return whether an agent has no deployments any more, or what they wait for."""
    agent = fleet.agent(control, name)
    left = control.store.fleet.deployments(agent=name)
    if not left:
        return ConditionState(True, f"agent {name} is empty")

    sentence = f"agent {name} has {plural(len(left), 'deployment')} left"
    if not is_evacuated(agent):
        remedy = f"flowctl agent drain {name} --move"
        return ConditionState(False, f"{sentence}: its drain was cancelled", remedy, 0.0)

    if fleet.leader(control) is None:
        missing = findings.no_scheduler([agent])
        return ConditionState(False, f"{sentence}; {missing.text}", missing.remedy, 4 * GRACE)

    if any(deployment.requested_status is Desired.REMOVED for deployment in left):
        return ConditionState(False, sentence + _awaited_calls(control, name))
    if reasons := _why_all_stay(control, agent, left):
        remedy = (
            f"change the recipe, or add or repair an agent; `flowctl agent stop {name}` ends them"
        )
        return ConditionState(False, f"{sentence}: {first_of(reasons)}", remedy, GRACE)
    return ConditionState(False, sentence)


def _awaited_calls(control: Control, agent: str) -> str:
    workers = control.store.fleet.workers(agent=agent)
    ending = [
        worker for worker in workers if worker.status is WorkerStatus.DRAINING and worker.busy
    ]
    return f"; {running_calls.of_draining_workers(control, ending)}" if ending else ""


def _why_all_stay(control: Control, agent: Agent, left: Sequence[Deployment]) -> list[str]:
    """Return why the scheduler could not move each of these deployments.

    The list is empty while one of them may still move.
    """
    since = agent.updated_at - _CLOCK_ERROR
    events = control.store.events.list(
        kind="deployment", action=STAYS, since=since, newest=True, limit=_MOST_EVENTS
    )
    notes = {(event.network, event.object): event.note for event in events}
    if any((deployment.network, deployment.name) not in notes for deployment in left):
        return []

    layout = Layout(control.store.fleet.snapshot())
    if any(_is_changing(layout, deployment) for deployment in left):
        return []

    return [
        f"{address_of(deployment.network, deployment.name)} "
        f"stays {notes[deployment.network, deployment.name]}"
        for deployment in left
    ]


def _is_changing(layout: Layout, deployment: Deployment) -> bool:
    """Return whether a deployment's processor has the surplus of a move, or a worker that ends."""
    key = owner_of(deployment)
    if deployment.pinned or key not in layout.processors:
        return False
    deployed = sum(active.concurrency for active in layout.active[key])
    return key in layout.ending or deployed > target_concurrency(layout.processors[key])
