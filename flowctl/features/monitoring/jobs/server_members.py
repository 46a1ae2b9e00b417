"""Measures the members of the servers for alerts."""

import logging
from collections.abc import Iterable, Iterator, Sequence
from math import inf

from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import FlowError
from flowctl.features.alerts.rules.alerts import Subject
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.servers import RABBITMQ, STANDBY, Member
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.rules import server_findings
lazy from flowctl.features.monitoring.services import servers
lazy from flowctl.services.access import accounts
lazy from flowctl.services.queues import broker_policies

log = logging.getLogger(__name__)

EVERY = 15.0
"""Seconds between two surveys, each of which connects to all members."""
_RARELY = 120.0
"""The same while each service has one member, which the scheduler's own connections watch."""
_AMPLE_DISK = 16 << 30
"""Free bytes that a server is not expected to fill within that time."""
_MANAGEMENT_AGAIN = 300.0
"""Seconds until the next request for policies, or to a management API that has never answered."""

Described = dict[Subject, tuple[float | None, str]]


class MemberMeter:
    """The last readings of one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._readings: Described = {}
        self._surveyed_at = -inf
        self._may_rest = False
        self._management_at = -inf
        self._has_management = False
        self._policies: Described = {}
        self._policies_at = -inf
        self.has_several_nodes = False
        """Whether a survey has found more than one node of RabbitMQ."""
        self.has_listed_nodes = False
        """Whether the management API of RabbitMQ has listed the nodes for a survey."""

    def read(self, agents: Sequence[Agent], *, is_blocked: bool) -> Described:
        """Return the value and the text of each metric of each member."""
        moment = self._control.clock.monotonic()
        every = _RARELY if self._may_rest and not is_blocked else EVERY
        if moment - self._surveyed_at < scaled(every):
            return self._readings
        is_due = moment >= self._management_at
        management = accounts.configured_management() if is_due else None
        survey = servers.survey(self._control, management, servers.THOROUGH, with_failover=True)
        self._surveyed_at = self._control.clock.monotonic()
        self.has_several_nodes |= sum(member.service == RABBITMQ for member in survey.members) > 1
        self.has_listed_nodes |= bool(survey.nodes)
        self._may_rest = _are_single_and_well(survey.members)
        readings = dict(member_readings(survey.members, agents))
        readings |= self._read_replication(survey.members) | self._read_policies()

        if survey.management_error is None:
            self._has_management |= is_due
        elif self._has_management:  # the nodes that only the API knows have not been removed
            prefix = f"{RABBITMQ.lower()}."
            nodes = [subject for subject in self._readings if subject[2].startswith(prefix)]
            readings = dict.fromkeys(nodes, (None, "")) | readings
        else:
            if self._management_at == -inf:
                log.info(
                    "alerts know only the nodes in the URL: %s", survey.management_error.message
                )
            self._management_at = moment + scaled(_MANAGEMENT_AGAIN)
        self._readings = readings
        return readings

    def _read_replication(self, members: Sequence[Member]) -> Described:
        """Measure whether commits wait for a standby, also for one that the URL does not list."""
        if not any(member.role == STANDBY for member in members):
            return {}

        subject = "server", "", server_findings.REPLICATION, "asynchronous"
        try:
            is_synchronous = self._control.store.replication.state().is_synchronous
        except FlowError:
            return {subject: (None, "")}
        return {} if is_synchronous else {subject: (1.0, server_findings.ASYNCHRONOUS)}

    def _read_policies(self) -> Described:
        """Measure the policies of RabbitMQ that drop messages; rarely, as that lists all queues."""
        moment = self._control.clock.monotonic()
        if moment - self._policies_at < scaled(_MANAGEMENT_AGAIN):
            return self._policies
        self._policies_at = moment

        subject = "server", "", server_findings.BROKER, "dropping"
        management = accounts.configured_management()
        sentences = broker_policies.dropping(self._control, management, servers.QUICK)
        if sentences is None:
            self._policies = {subject: (None, "")}
        else:
            self._policies = {subject: (float(len(sentences)), "; ".join(sentences))}
        return self._policies


def _are_single_and_well(members: Sequence[Member]) -> bool:
    is_single = len({member.service for member in members}) == len(members)
    return is_single and not any(
        member.fault or (member.disk_free is not None and member.disk_free < _AMPLE_DISK)
        for member in members
    )


def member_readings(
    members: Sequence[Member], agents: Iterable[Agent]
) -> Iterator[tuple[Subject, tuple[float | None, str]]]:
    """Yield the value and the text of each metric; that of an unchecked member is unknown."""
    measured = [agent.name for agent in agents if agent.status is AgentStatus.RUNNING]
    if any(member.is_installed for member in members):
        waiting = server_findings.waiting_broker(members)
        reading = (1.0, waiting.sentence) if waiting else (0.0, "")
        yield ("server", "", server_findings.BROKER, "missing"), reading

    for member in members:
        missing = None if member.unchecked else float(bool(member.fault))
        yield (
            ("server", "", member.name, "missing"),
            (missing, server_findings.describe_for_alert(member, members)),
        )

        if member.lag is not None:
            lag = float(member.lag), server_findings.describe_lag(member)
            yield ("server", "", member.name, "lag"), lag
        if member.service == RABBITMQ and not any(map(member.is_on, measured)):
            yield ("server", "", member.name, "disk_free"), (member.disk_free, "")
