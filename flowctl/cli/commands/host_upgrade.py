"""`host upgrade`: bring a cluster to this release."""

from __future__ import annotations

from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_host
from flowctl.cli.frame.host_commands import Key, Path, deploy
from flowctl.cli.frame.host_progress import HostProgress
from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.services.control import Control
from flowctl.services.hosts import host_upgrade
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.host_install import HostOutcome, WheelSet
from flowctl.services.maintenance import database

EXAMPLES = "flowctl host upgrade\nflowctl host upgrade host1 host2"


def upgrade(
    ctx: typer.Context,
    hosts: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[HOST]...",
            help="Hosts as for ssh, [USER@]HOST[:PORT], or @GROUP (default: all).",
            autocompletion=complete_host,
        ),
    ] = None,
    key: Key = "",
    path: Path = "",
    yes: Yes = False,
) -> None:
    """Upgrade to this version: migrate the database, and replace the daemons and then the workers of hosts.

    No call is interrupted. If the command is, run it again. A host whose daemons do not work with the new
    version returns to its earlier one, unless a migration excludes that, and the remaining hosts keep theirs.
    """
    session = session_of(ctx)
    _confirm_migration(session, yes=yes)

    def work(
        control: Control, targets: list[HostAddress], wheels: WheelSet, progress: HostProgress
    ) -> list[HostOutcome]:
        return host_upgrade.Upgrade(control, wheels, progress.report).run(targets, progress.end)

    deploy(ctx, hosts or ["@all"], {"key": key, "path": path}, work, allow_older=True)


def _confirm_migration(session: Session, *, yes: bool) -> None:
    with session.control(allow_older=True) as control:
        found, required = database.schema_versions(control)
    if found < required:
        print_message(session.flags, database.CLIENTS_FIRST)
        session.confirm(
            f"Migrate the database from schema {found} to {required}? This cannot be undone.",
            yes=yes,
        )
