"""Reads on the surviving hosts what has run there since a backup."""

from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial

from flowctl.errors import FlowError
from flowctl.features.hosts.rules.later_work import READ_LOGS, SERVICE_LOGS, USER_LOGS, LaterWork
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.host_survey import SurveyedHost
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import host_access, host_install


def read(
    survivors: Mapping[str, SurveyedHost], since: datetime, report: Callable[[str, str], None]
) -> dict[str, LaterWork]:
    """Return the work of each host; logs that cannot be read do not prevent a recovery."""
    work: dict[str, LaterWork] = {}

    def read_host(host: HostAddress) -> HostOutcome:
        surveyed = survivors[host.name]
        folder = SERVICE_LOGS if surveyed.has_services else f"{surveyed.facts.path}/{USER_LOGS}"
        arguments = [folder, surveyed.hostname, since.isoformat()]
        command = [surveyed.facts.python, "-c", READ_LOGS, *arguments]
        try:
            with host_access.connect(host, partial(report, host.name)) as shell:
                work[host.name] = plans.answer(shell.run(command), LaterWork)
        except FlowError as error:
            report(host.name, f"its logs were not searched for lost calls: {error.message}")
        return HostOutcome(host.name, "done")

    hosts = [surveyed.host for surveyed in survivors.values() if surveyed.facts.python]
    host_install.on_each(hosts, read_host, report)
    return dict(sorted(work.items()))
