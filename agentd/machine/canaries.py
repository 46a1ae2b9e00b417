"""The environment of a canary: built beside the stable one, offered to each worker once. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from agentd.machine.daemon_actions import BuildCanary, Command, OfferCanary
from agentd.machine.deployment_state import DeploymentState
from agentd.machine.inputs import CanaryBuild


def follow_canary(state: DeploymentState) -> Iterator[Command]:
    """Yield what the canary of a deployment needs now."""
    assignment = state.assignment
    worker = state.worker
    if assignment is None or assignment.canary is None or state.must_stop:
        state.rollout = ""
        state.canary = None
    elif state.rollout != assignment.canary.rollout:
        state.rollout = assignment.canary.rollout
        state.canary = None
        yield BuildCanary(state.key, state.rollout, assignment.of_canary())
    elif state.canary and worker and worker.pid and worker.offered_canary != state.rollout:
        worker.offered_canary = state.rollout
        yield OfferCanary(state.canary)


def record_build(state: DeploymentState, build: CanaryBuild) -> None:
    """Keep the result of a build, unless its rollout has ended."""
    if build.rollout == state.rollout:
        state.canary = build
