"""Removal of unused container images and cache folders by the agents of all hosts, on request.

Every account may send requests to agents, so a request alone only lists what is unused. To permit
the removal, `collect` writes a temporary retention time of the kind `KIND REQUEST_ID`, which only
administrators can do. The agent reads that permission with `permitted_age`.
"""

from datetime import timedelta

from msgspec import Struct

from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.requests import CacheQuery, ImageQuery, RequestKind
from flowctl.model.cluster.retention import Age
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest, from_agents

IMAGES = "images"
CACHES = "caches"
LEAST_AGES = {IMAGES: 2 * 3600.0, CACHES: 1.0}
"""By kind, the seconds for which unused things are kept.

Images stay longer, since a running build does not claim its image.
"""
ANSWER_TIMEOUT = 60.0
"""Seconds to wait for the agents, which do the removal meanwhile."""
_LONGEST_SILENCE = timedelta(minutes=2)
_ANSWERING = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING})


class CleaningAnswer(Struct, frozen=True, kw_only=True):
    """The answer of one agent."""

    agent: str
    place: str = ""
    """Equal for agents that share their files."""
    images: tuple[str, ...] = ()
    """IDs of images."""
    folders: dict[str, int] = {}
    """The bytes that each folder of the cache frees."""
    error: str = ""


class Unused(Struct, frozen=True, kw_only=True):
    """The answers of all agents."""

    count: int = 0
    size: int = 0
    """Bytes; not known for images."""
    silent: tuple[str, ...] = ()
    """Agents that did not answer in time, or cannot."""
    errors: tuple[str, ...] = ()


def agents(control: Control, kind: str) -> list[Agent]:
    """Return the running agents whose hosts can have things of this kind."""
    return [
        agent
        for agent in control.store.fleet.agents()
        if agent.status in _ANSWERING and (kind == CACHES or agent.resources.container_engine)
    ]


def collect(control: Control, kind: str, age: float, *, is_dry_run: bool = False) -> Unused:
    """Have all agents remove the `IMAGES` or `CACHES` that were unused for `age` seconds.

    With `is_dry_run` they only count them.

    Raises:
        Denied: the user may not do this on all hosts.
    """
    running = agents(control, kind)
    queried = {agent.name for agent in running if _can_answer(control, agent, kind)}
    age = max(age, LEAST_AGES[kind])
    answers = _request(control, kind, age, queried, is_dry_run=is_dry_run) if queried else []

    sizes = {
        (answer.place, name): size
        for answer in answers
        for name, size in (dict.fromkeys(answer.images, 0) | answer.folders).items()
    }
    silent = {agent.name for agent in running} - {answer.agent for answer in answers}
    errors = sorted(f"{answer.agent}: {answer.error}" for answer in answers if answer.error)
    return Unused(
        count=len(sizes),
        size=sum(sizes.values()),
        silent=tuple(sorted(silent)),
        errors=tuple(errors),
    )


def permitted_age(control: Control, kind: str, request: str) -> float:
    """Return the age of the things to remove; 0 if no administrator permitted this request."""
    ages = {age.kind: age.seconds for age in control.store.retention.ages()}
    return ages.get(_permission_kind(kind, request), 0.0)


def _can_answer(control: Control, agent: Agent, kind: str) -> bool:
    """Return whether an agent knows the request and is alive; only a scheduler marks it as lost."""
    is_alive = control.clock.now() - agent.heartbeat_at < _LONGEST_SILENCE
    return is_alive and (kind == IMAGES or agent.resources.cache_shortage is not None)


def _request(
    control: Control, kind: str, age: float, queried: set[str], *, is_dry_run: bool
) -> list[CleaningAnswer]:
    request_kind, query = {
        IMAGES: (RequestKind.UNUSED_IMAGES, ImageQuery(age)),
        CACHES: (RequestKind.UNUSED_CACHES, CacheQuery(age)),
    }[kind]
    lifetime = 2 * ANSWER_TIMEOUT
    request = OpenRequest(
        control.store, control.clock, request_kind, query, CleaningAnswer, lifetime=lifetime
    )
    if is_dry_run:
        return from_agents(request, queried, ANSWER_TIMEOUT)

    control.may_write()
    permission = _permission_kind(kind, request.id)
    control.store.retention.set_age(Age(kind=permission, seconds=age, who=control.who or "unknown"))
    try:
        return from_agents(request, queried, ANSWER_TIMEOUT)
    finally:
        control.store.retention.take_back(permission)


def _permission_kind(kind: str, request: str) -> str:
    return f"{kind} {request}"
