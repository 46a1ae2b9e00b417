"""`host upgrade`: bring a cluster to this release."""

from __future__ import annotations

import typer

from flowctl.cli.frame.host_commands import (
    Hosts,
    Key,
    Path,
    deploy,
)
from flowctl.cli.frame.host_progress import HostProgress
from flowctl.services.control import Control
from flowctl.services.hosts import (
    host_upgrade,
)
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.host_install import HostOutcome, WheelSet

EXAMPLES = "flowctl host upgrade host1 host2\nflowctl host upgrade @all"


def upgrade(ctx: typer.Context, hosts: Hosts, key: Key = "", path: Path = "") -> None:
    """Install this version on hosts and restart their agents, one after the other.

    Workers keep running. A host whose agent does not work with the new version returns to its earlier
    version, unless a migration excludes that, and the remaining hosts are not upgraded.
    """

    def work(
        control: Control, targets: list[HostAddress], wheels: WheelSet, progress: HostProgress
    ) -> list[HostOutcome]:
        return host_upgrade.Upgrade(control, wheels, progress.report).run(targets, progress.end)

    deploy(ctx, hosts, {"key": key, "path": path}, work)
