"""Warns of an upgrade of the system after which the servers do not start."""

from collections.abc import Iterator

from flowctl.features.hosts.rules.servers.configuration import NAME
from flowctl.features.hosts.rules.servers.facts import ServersFacts
from flowctl.model.cluster.findings import Finding, Severity

_PROBLEM = "the RabbitMQ of Debian 13 does not start on the data of RabbitMQ 3.10"
_REMEDY = (
    "before you upgrade the system, read docs/guides/lost-host.md#upgrade-from-debian-12-to-13"
)


def plan_warnings(facts: ServersFacts) -> Iterator[str]:
    """Yield the warning for the plan of a host that has the servers, or gets them."""
    if facts.is_debian_12:
        yield f"warning: {_PROBLEM}, which Debian 12 has; {_REMEDY}"


def check_broker(description: str) -> Iterator[Finding]:
    """Yield the warning for a broker that `host install` has set up on Debian 12.

    `description` has its release, and the name of its cluster, which begins like that of the node.
    """
    if description.startswith("RabbitMQ 3.10.") and f", cluster {NAME}@" in description:
        yield Finding("system", Severity.NOTICE, _PROBLEM, _REMEDY)
