"""`host upgrade`: bring a cluster to this release."""

from typing import Annotated

import typer

from flowctl.cli.frame.effects import Names, argument
from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.features.hosts.commands import host_commands, host_install
from flowctl.features.hosts.commands.host_commands import Key, Path
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.host_install import Backups
from flowctl.features.hosts.services.cluster_update import ClusterUpdate
from flowctl.features.hosts.services.host_install import WheelSet
from flowctl.features.hosts.services.host_upgrade import Upgrade
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import cluster_update, host_records
lazy from flowctl.services.maintenance import database

EXAMPLES = "flowctl host upgrade\nflowctl host upgrade host1 host2"


def upgrade(
    ctx: typer.Context,
    hosts: Annotated[
        list[str] | None,
        argument(
            Names.VALUE,
            "[HOST]...",
            "Hosts as for ssh, [USER@]HOST[:PORT], or @GROUP (default: all).",
            complete_host,
        ),
    ] = None,
    backups: Backups = "",
    key: Key = "",
    path: Path = "",
    yes: Yes = False,
) -> None:
    """Upgrade to this version: migrate the database, and replace the daemons and then the workers of hosts.

    No call is interrupted. If the command is, run it again. The environments of apps are built
    first; if one fails, nothing is changed. A host whose daemons do not work with the new version
    returns to its earlier one, unless a migration excludes that, and the remaining hosts keep
    theirs. An upgrade of all hosts also updates the settings of replicated servers, and gives
    automatic backups to a cluster that has none.
    """  # noqa: E501
    session = session_of(ctx)
    host_commands.check_outcome_columns(session)
    names = hosts or ["@all"]

    with session.control(allow_older=True) as control:
        targets = host_commands.find_targets(control, names, {"key": key, "path": path})
        host_commands.check_owner(control)

        requested = host_install.requested_backups(backups, targets)
        is_whole = "@all" in names or requested is not None
        servers = cluster_update.servers_of(control) if is_whole else []
        host_commands.await_turn(ctx, [*servers, *targets])

        progress = host_commands.start_progress(session, targets)
        update = ClusterUpdate(control, targets, progress.report)
        if is_whole:
            update.include_cluster(servers, requested, host_install.bucket_credentials(backups))

        _confirm(session, control, update, yes=yes)
        wheels = WheelSet(secret_keys=host_commands.secret_keys(session, control))
        with progress:
            steps = Upgrade(control, wheels, progress.report)
            outcomes = steps.run(targets, progress.end, begin=update.update_members)
            outcomes = update.set_up_backups(outcomes)

        outcomes = host_records.with_schedulers(control, outcomes)
        unlisted = host_records.unlisted_agents(control) if "@all" in names else ()
        for name in unlisted:
            warning = f"agent {name} is not on the list of hosts, and was not upgraded"
            print_message(session.flags, f"warning: {warning}; add it with `flowctl host install`")

    host_commands.show_outcomes(session, outcomes)


def _confirm(session: Session, control: Control, update: ClusterUpdate, *, yes: bool) -> None:
    plan = list(update.plan())
    host_install.show_plan(session, plan, update.warnings())
    present, required = database.schema_versions(control)
    if present < required:
        print_message(session.flags, database.warning_of_clients())
        session.confirm(
            f"Migrate the database from schema {present} to {required}? This cannot be undone.",
            yes=yes,
        )
    elif plan:
        host_install.confirm_plan(session, yes=yes)
