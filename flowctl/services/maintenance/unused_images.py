"""Removal of unused container images by the agents of all hosts, on request.

Agents remove an image after a week without use. Every account may send requests to agents, so a
request alone only lists the images. To permit their removal, `collect` writes a temporary retention
time of the kind `images REQUEST_ID`, which only administrators can do. The agent reads that
permission with `permitted_age`.
"""

from __future__ import annotations

from msgspec import Struct

from flowctl.model.cluster.requests import ImageQuery, RequestKind
from flowctl.model.cluster.retention import Age
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest, from_agents

KIND = "images"
LEAST_AGE = 2 * 3600.0
"""Seconds for which unused images are kept.

Agents that share a host mark those they need each hour, and an environment may still be built with
one.
"""
ANSWER_TIMEOUT = 60.0
"""Seconds to wait for the agents, which remove the images meanwhile."""
_ANSWERING = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING})


class ImagesAnswer(Struct, frozen=True, kw_only=True):
    """The answer of one agent."""

    agent: str
    place: str = ""
    """Equal for agents that share their files."""
    images: tuple[str, ...] = ()
    """IDs of images."""


class Unused(Struct, frozen=True, kw_only=True):
    """The answers of all agents."""

    count: int = 0
    silent: tuple[str, ...] = ()
    """Agents that did not answer in time, or cannot."""


def agents(control: Control) -> set[str]:
    """Return the running agents whose hosts have a container engine."""
    return {
        agent.name
        for agent in control.store.fleet.agents()
        if agent.status in _ANSWERING and agent.resources.container_engine
    }


def collect(control: Control, age: float, *, is_dry_run: bool = False) -> Unused:
    """Have all agents remove the images that flowctl pulled and that were unused for `age` seconds.

    With `is_dry_run` they only count them.

    Raises:
        Denied: the user may not do this on all hosts.
    """
    queried = agents(control)
    if not queried:
        return Unused()
    age = max(age, LEAST_AGE)
    kind = RequestKind.UNUSED_IMAGES
    query = ImageQuery(age)
    request = OpenRequest(
        control.store, control.clock, kind, query, ImagesAnswer, lifetime=2 * ANSWER_TIMEOUT
    )
    if not is_dry_run:
        control.may_write()
        permission = Age(
            kind=_permission_kind(request.id), seconds=age, who=control.who or "unknown"
        )
        control.store.retention.set_age(permission)
    try:
        answers = from_agents(request, queried, ANSWER_TIMEOUT)
    finally:
        if not is_dry_run:
            control.store.retention.take_back(_permission_kind(request.id))
    images = {(answer.place, image) for answer in answers for image in answer.images}
    silent = queried - {answer.agent for answer in answers}
    return Unused(count=len(images), silent=tuple(sorted(silent)))


def permitted_age(control: Control, request: str) -> float:
    """Return the age of the images to remove; 0 if no administrator permitted this request."""
    ages = {age.kind: age.seconds for age in control.store.retention.ages()}
    return ages.get(_permission_kind(request), 0.0)


def _permission_kind(request: str) -> str:
    return f"{KIND} {request}"
