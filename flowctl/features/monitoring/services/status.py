"""The summary of `flowctl status`: totals, and the findings as problems and notes."""

from contextlib import suppress

from msgspec import Struct

from flowctl.base.text.formatting import harmless
from flowctl.errors import Denied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.waits import Wait
from flowctl.model.cluster.backups import BackupRecord, last_good
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent, Lease
from flowctl.model.cluster.servers import Member
from flowctl.model.cuts import MOST_COUNTED
from flowctl.model.networks.flow import Processor
from flowctl.model.states import CallStatus
from flowctl.model.summaries import count_backlog
from flowctl.planning.findings import PROGRESS
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import checks, servers
lazy from flowctl.services.cluster import locks
lazy from flowctl.services.queues import broker_policies
lazy from flowctl.services.waits import blocked_messages, waits

_MANAGEMENT_TIMEOUT = 1.0
"""Seconds; a firewall may drop the requests."""


class Status(Struct, frozen=True, kw_only=True):
    """The summary of the cluster, or of one network."""

    leader: Lease | None
    agents: tuple[Agent, ...]
    processors: tuple[Processor, ...]
    workers: int
    ready: int | None
    """All messages in queues of sockets and plugs; None if the broker does not respond."""
    waiting: int | None = None
    """Those of them that are due, and that no worker has taken."""
    delayed: int | None = None
    """Those of them that wait for a delay or a retry."""
    waits: tuple[Wait, ...] = ()
    """The held calls, values in joins and delayed messages of each socket."""
    dead: int | None
    failed: int
    """Calls on record that failed; at most `MOST_COUNTED`."""
    has_more_failed: bool = False
    """Whether further ones were not counted."""
    backup: BackupRecord | None = None
    """The last good backup."""
    servers: tuple[Member, ...] = ()
    """The members of Postgres and RabbitMQ."""
    problems: tuple[str, ...]
    """The findings that make the cluster unhealthy, each with its remedy."""
    notes: tuple[str, ...] = ()
    """The other findings."""
    has_stuck_joins: bool = False
    """Whether values wait in joins that their runs cannot complete."""
    needs_attention: bool = False
    """Whether a note reports a failure, a critical alert, a long call or an incomplete join."""


def read(control: Control, network: str = "", management: str | None = None) -> Status:
    """Return the summary of a network, or of all; `management` is as for `doctor.examine`."""
    observation = checks.observe(control, network)
    survey = servers.quick_survey(control, management)
    observation = checks.with_members(observation, survey.members)

    all_findings = checks.run(observation)
    rows = observation.queues
    if management is not None and rows is not None and not survey.is_management_silent:
        all_findings += _dropping_policies(control, management)
    all_findings += servers.check_replicas(control, survey.nodes, management, _MANAGEMENT_TIMEOUT)

    dead = sum(row.total for row in rows or () if blocked_messages.has_dead_letters(row))
    failed = control.store.traffic.calls.count(
        CallFilter(network=observation.network, status=(CallStatus.FAILED,), most=MOST_COUNTED)
    )
    notes = [finding for finding in all_findings if not finding.is_problem]

    return Status(
        leader=observation.leader,
        agents=tuple(observation.agents),
        processors=tuple(locks.with_locks(control, observation.processors)),
        workers=len(observation.workers),
        ready=None if rows is None else sum(row.total for row in rows) - dead,
        waiting=None if rows is None else count_backlog(rows),
        delayed=None if rows is None else sum(row.delayed or 0 for row in rows),
        waits=tuple(waits.list_waits(control, observation.network)),
        dead=None if rows is None else dead,
        failed=min(failed, MOST_COUNTED),
        has_more_failed=failed > MOST_COUNTED,
        backup=_last_backup(control),
        servers=survey.members,
        # They may contain errors of users' code.
        problems=tuple(
            harmless(finding.sentence) for finding in all_findings if finding.is_problem
        ),
        notes=tuple(harmless(finding.sentence) for finding in notes),
        has_stuck_joins=any(
            finding.check == "joins" and finding.is_failure for finding in all_findings
        ),
        needs_attention=any(
            finding.is_failure or finding.check in ("joins", PROGRESS) for finding in notes
        ),
    )


def _last_backup(control: Control) -> BackupRecord | None:
    with suppress(Denied):
        return last_good(control.store.backups.records())
    return None


def _dropping_policies(control: Control, management: str) -> list[Finding]:
    """Return the policies of RabbitMQ that drop messages; none if they cannot be read quickly."""
    sentences = broker_policies.dropping(control, management, _MANAGEMENT_TIMEOUT) or []
    return [
        Finding("policies", Severity.WARNING, text, broker_policies.REMEDY) for text in sentences
    ]
