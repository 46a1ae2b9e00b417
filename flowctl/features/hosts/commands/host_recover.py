"""`host recover`: from a backup and the surviving hosts to a running cluster."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.config.paths import expand
from flowctl.cli.frame.effects import Names, Purpose, argument
from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import Denied, InvalidInput
from flowctl.features.hosts.commands import host_commands, servers_option
from flowctl.features.hosts.commands.host_commands import Key
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.host_install import report_context, show_plan
from flowctl.features.hosts.commands.host_progress import HostProgress
from flowctl.features.hosts.rules.automatic_backups import NONE
from flowctl.features.hosts.rules.servers import members
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups.backup_sources import LocalBackup
from flowctl.features.hosts.services.backups.recovery import Recovery
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
lazy from flowctl.features.backup.services import credentials
lazy from flowctl.features.hosts.services import addresses
lazy from flowctl.features.hosts.services.backups import backup_sources, recovery

EXAMPLES = (
    "flowctl host recover --servers host2\n"
    "flowctl host recover --servers host4 --from s3://backups/shop --recovery-key recovery.keys"
)

FurtherHosts = Annotated[
    list[str] | None,
    argument(
        Names.VALUE, "[HOST]...", "Hosts to install besides the surviving ones.", complete_host
    ),
]
Servers = Annotated[
    list[str],
    typer.Option(
        "--servers",
        metavar="HOST",
        help="Surviving or new host that gets Postgres and RabbitMQ, or three that replicate them.",
        autocompletion=complete_host,
    ),
]
Source = Annotated[
    str,
    typer.Option(
        "--from",
        metavar="BACKUP",
        help="A file, a host, HOST:/FILE or s3://BUCKET/PREFIX (default: the newest on the hosts).",
    ),
    Purpose.SELECTS,
]
RecoveryKey = Annotated[
    str,
    typer.Option(
        "--recovery-key",
        metavar="FILE",
        help="Copy of recovery.keys (default: that of this user); none: use new passwords.",
    ),
]


def recover(
    ctx: typer.Context,
    servers: Servers,
    hosts: FurtherHosts = None,
    source: Source = "",
    recovery_key: RecoveryKey = "",
    key: Key = "",
    yes: Yes = False,
) -> None:
    """Recover a cluster whose servers are lost, from its automatic backup.

    The command installs new servers with the former passwords, restores the backup, and moves the
    surviving hosts. It shows its plan and what is lost, asks, and can be repeated if it is
    interrupted.
    """
    session = session_of(ctx)
    host_commands.check_outcome_columns(session)
    settings = session.settings
    if settings.readonly:
        raise Denied("flowctl is read-only", remedy="use a context that allows changes")

    servers, hosts = _read_names(ctx, servers, hosts or [])
    personal = addresses.personal_addresses(settings)
    named = host_commands.with_options(addresses.resolve_among(hosts, personal), {"key": key})
    targets = addresses.resolve_among(servers, [*named, *personal])
    targets = host_commands.with_options(targets, {"key": key})

    known = list({host.name: host for host in (*personal, *named, *targets)}.values())
    ssh_key = targets[0].key if key else ""
    progress = HostProgress(session.flags, ())
    reachable = host_commands.with_options(known, {"key": key})

    settings.paths.make()
    with TemporaryDirectory(prefix="recovery-", dir=settings.paths.data) as folder:
        find = partial(backup_sources.find, source, reachable, Path(folder), progress.report)
        backup = _find_in_turn(ctx, find, reachable, key)

        carriers = ServersHosts(targets, progress.report)
        key_file = expand(recovery_key) if recovery_key else credentials.key_file(settings)
        keys = None if recovery_key == NONE else recovery.decrypt(backup, key_file)

        steps = Recovery(settings, backup, keys, carriers, named, progress.report, key=ssh_key)
        warnings = list(steps.warnings())
        show_plan(session, steps.plan(), warnings)
        session.confirm(f"Recover the cluster on {carriers.name}?", yes=yes)

        context = _run(session, steps, progress)

    for name, line in warnings:
        print_message(session.flags, f"{name}: {line}")
    report_context(session, context)
    host_commands.show_outcomes(session, steps.outcomes)


def _read_names(
    ctx: typer.Context, servers: list[str], hosts: list[str]
) -> tuple[list[str], list[str]]:
    """Return the hosts of the servers and the further ones; three names in a row are servers."""
    if group := next((name for name in (*servers, *hosts) if name.startswith("@")), ""):
        raise InvalidInput(f"{group}: only the lost database knows groups", remedy="name hosts")
    others, following = servers_option.split_hosts(ctx, hosts)
    if len(servers) == 1 and "," not in servers[0] and 1 + len(following) >= members.COUNT:
        return servers_option.read_names([*servers, *following]), others
    return servers_option.read_names(servers), hosts


def _find_in_turn(
    ctx: typer.Context,
    find: Callable[[LocalBackup | None], LocalBackup],
    known: list[HostAddress],
    key: str,
) -> LocalBackup:
    """Return the backup, once no other command changes its hosts or the `known` ones."""
    backup = find(None)
    in_backup = addresses.with_logins(session_of(ctx).settings, backup.hosts)
    # All hosts in one step: two commands that hold some would wait for each other.
    host_commands.await_turn(ctx, [*host_commands.with_options(in_backup, {"key": key}), *known])
    return find(backup)  # the command before this one may have made a newer one


def _run(session: Session, steps: Recovery, progress: HostProgress) -> str:
    """Carry out a recovery, and return the name of its context."""
    context = steps.install_servers()
    cluster_session = Session(replace(session.flags, context=context))
    with cluster_session.control(prepare=steps.restore) as control:
        steps.install_hosts(control, progress.end)
    return context
