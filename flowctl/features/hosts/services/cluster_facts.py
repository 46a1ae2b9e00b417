"""What the database knows about a cluster, for the plan of an installation."""

from collections.abc import Mapping

from msgspec import Struct

from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.model.cluster.backups import BackupRecord, automatic_of
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import addresses


class ClusterFacts(Struct, frozen=True, kw_only=True):
    """Facts about a cluster; the defaults are those of a new one."""

    is_empty: bool = True
    """Whether it has no network."""
    hosts: tuple[str, ...] = ()
    agents: frozenset[str] = frozenset()
    """The names of its agents, also of those whose installation is incomplete."""
    automatic: BackupRecord | None = None


def read(control: Control) -> ClusterFacts:
    """Return the facts about a cluster."""
    hosts = addresses.known_addresses(control)
    listed = control.store.hosts.hosts()
    return ClusterFacts(
        is_empty=not control.store.flows.networks(),
        hosts=tuple(host.name for host in hosts),
        agents=frozenset((*control.store.hosts.agents(), *(host.agent_name for host in listed))),
        automatic=automatic_of(control.store.backups.records()),
    )


def arriving_hosts(facts: ClusterFacts, surveyed: Mapping[str, SurveyedHost]) -> list[str]:
    """Return the hosts whose daemons have never served this cluster.

    Their URLs do not show that: new servers may have the name of lost ones.
    """
    return [
        name for name, host in surveyed.items() if host.config and host.hostname not in facts.agents
    ]
