"""The summary of `flowctl status`, with problems and notes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from flowctl.errors import BrokerUnavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.fleet import Agent, Lease
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.library import Outdated
from flowctl.model.networks.naming import DEAD
from flowctl.model.states import AgentStatus, CallStatus, DeploymentStatus
from flowctl.model.summaries import QueueRow
from flowctl.services.cluster import fleet, health, locks, obstacles
from flowctl.services.control import Control
from flowctl.services.monitoring import blocked_messages
from flowctl.services.object_names import scope, unknown
from flowctl.services.queues import orphaned_queues, queues
from flowctl.text.formatting import harmless, plural


class Status(Struct, frozen=True, kw_only=True):
    """The summary of the cluster, or of one network."""

    leader: Lease | None
    agents: tuple[Agent, ...]
    processors: tuple[Processor, ...]
    workers: int
    ready: int | None
    """Waiting messages in queues of sockets and plugs; None if the broker does not respond."""
    delayed: int | None = None
    """Those of them that wait for a delay or a retry."""
    dead: int | None
    failed: int
    """Calls on record that failed."""
    problems: tuple[str, ...]
    """Sentences about problems."""
    notes: tuple[str, ...] = ()
    """Sentences about messages that wait for a user or a limit, which is not a problem of the cluster."""


def read(control: Control, network: str = "") -> Status:
    """Return the summary of a network, or of all."""
    network = scope(control, network)
    leader = fleet.leader(control)
    agents = tuple(fleet.agents(control))
    workers = control.store.fleet.workers(network=network)
    processors = tuple(locks.with_locks(control, health.as_they_are(control, network, workers)))
    rows, trouble = _queues(control, network)
    letters = [row for row in rows or () if row.role == "dead" or _is_lost_letter(row)]
    dead = sum(row.held for row in letters)
    _, failed = control.store.traffic.calls.page(
        CallFilter(network=network, status=(CallStatus.FAILED,), limit=1)
    )
    problems = (
        *([nowhere.message] if (nowhere := unknown(control, network)) else []),
        *([unwritable.what] if (unwritable := obstacles.database(control)) else []),
        *_problems(leader, agents, processors),
        *(sentence for _, sentence in obstacles.on_hosts(agents, workers)),
        *_lost(control),
        *trouble,
        *(alert.sentence for alert in control.store.alerts.list() if alert.kind == "adaptor"),
    )
    return Status(
        leader=leader,
        agents=agents,
        processors=processors,
        workers=len(workers),
        ready=None if rows is None else sum(row.held for row in rows) - dead,
        delayed=None if rows is None else sum(row.delayed or 0 for row in rows),
        dead=None if rows is None else dead,
        failed=failed,
        problems=tuple(map(harmless, problems)),  # errors of users' code are in them
        notes=(
            *map(harmless, _notes(processors, rows or (), dead)),
            *(item.sentence for item in updates(control, processors)),
            *obstacles.wrong_clocks(control, agents),
            *(f"{held.what}; {held.remedy}" for held in obstacles.held_events(control)),
        ),
    )


def _queues(control: Control, network: str) -> tuple[list[QueueRow] | None, list[str]]:
    """Return the queues with their reasons, and problems of the broker and the queues."""
    try:
        rows = queues.counted(control, network)
    except BrokerUnavailable as error:
        return None, [error.message]
    blocked = obstacles.broker(control)
    trouble = [f"{blocked.what}; {blocked.remedy}"] if blocked else []
    trouble += [
        f"{plural(row.held, 'message')} in {row.name}, which has no consumer any more:"
        " flowctl queue move, or flowctl queue purge"
        for row in rows
        if row.role == orphaned_queues.LEFT and not _is_lost_letter(row)
    ]
    return blocked_messages.explained(control, rows, network), trouble


def _is_lost_letter(row: QueueRow) -> bool:
    """Tell whether a queue holds the dead letters of a socket that was removed."""
    return row.role == orphaned_queues.LEFT and row.name.endswith(DEAD)


def _notes(processors: Sequence[Processor], rows: Sequence[QueueRow], dead: int) -> Iterator[str]:
    if dead:
        yield f"{plural(dead, 'dead letter')}: flowctl errors lists the failed calls"
    for processor in processors:
        if processor.closed:
            yield f"gate {processor.name} is closed: flowctl gate open {processor.name}"
    for row in rows:
        if row.reason and row.role in ("socket", "plug"):
            yield f"{plural(row.held, 'message')} in {row.name}: {row.reason}"


def updates(control: Control, processors: Sequence[Processor]) -> list[Outdated]:
    """Return the processors for which the library has a newer version."""
    if not any(processor.spec.library for processor in processors):
        return []
    from flowctl.services.editing import library  # loads the recipe parser

    return library.outdated(control, processors)


def _problems(
    leader: Lease | None, agents: Sequence[Agent], processors: Sequence[Processor]
) -> list[str]:
    found = [missing.what for missing in obstacles.daemons(leader, agents)]
    found += [
        f"agent {agent.name} is {agent.status}"
        for agent in agents
        if agent.status in (AgentStatus.LOST, AgentStatus.SUSPECT)
    ]
    standings = [health.check_desired(processor) for processor in processors]
    return found + [standing.sentence for standing in standings if not standing.done]


def _lost(control: Control) -> list[str]:
    return [
        f"deployment {item.name} on {item.agent} is {item.status}"
        for item in fleet.deployments(control)
        if item.status is DeploymentStatus.LOST
    ]
