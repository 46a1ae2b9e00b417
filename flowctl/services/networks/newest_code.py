"""Keeps retries from the code that has failed them, while a later release still starts.

Old executors serve until new ones have loaded. Once a canary serves, workers give it all retries
(`Message.retried` and `Message.for_canary`).
"""

from collections.abc import Collection, Iterator
from contextlib import suppress

from flowctl.errors import Denied, Refused, TimedOut
from flowctl.model.addresses import QueueName, address_of, network_of, processor_of, socket_of
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.services.control import Control
lazy from flowctl.services import waiting

LONGEST_WAIT = 30.0
"""Seconds for which a retry waits for a release."""
_SERVING = (WorkerStatus.STARTING, WorkerStatus.RUNNING)


def require(control: Control, queues: Collection[QueueName]) -> None:
    """Wait until no worker would run a retry for the sockets of these queues with replaced code.

    Raises:
        Refused: the new code has not loaded in time.
    """
    processors = {(network_of(queue), processor_of(socket_of(queue))) for queue in queues}
    outdated = ""

    def look() -> waiting.ConditionState:
        nonlocal outdated
        outdated = next(_outdated(control, processors), "")
        return waiting.ConditionState(not outdated, "")

    try:
        with suppress(Denied):  # the account cannot read workers
            waiting.until(look, control.clock, timeout=LONGEST_WAIT)
    except TimedOut:
        raise Refused(
            f"{outdated} has not loaded its latest release, so old code would get the retry",
            remedy=f"flowctl why {outdated}; retry when the release runs, or after a rollback",
        ) from None


def canary_versions(control: Control) -> dict[str, int]:
    """Return the version of the canary of each network that has one."""
    with suppress(Denied):
        return {rollout.network: rollout.version for rollout in control.store.rollouts.active()}
    return {}


def _outdated(control: Control, chosen: Collection[tuple[str, str]]) -> Iterator[str]:
    """Yield those of the processors that have a worker without their newest code."""
    store = control.store
    for network in sorted({network for network, _ in chosen}):
        processors = {processor.name: processor for processor in store.flows.processors(network)}
        starting = {one.id for one in store.rollouts.active(network) if one.serving_at is None}
        # The workers of a lost host keep their last report.
        deployments = store.fleet.deployments(network=network)
        lost = {one.name for one in deployments if one.status is DeploymentStatus.LOST}

        for worker in store.fleet.workers(network=network):
            processor = processors.get(worker.processor)
            is_alive = worker.status in _SERVING and worker.deployment not in lost
            is_serving = is_alive and worker.executors
            if not (processor and is_serving and (network, processor.name) in chosen):
                continue
            if 0 <= worker.generation < processor.generation or processor.rollout in starting:
                yield address_of(network, processor.name)
