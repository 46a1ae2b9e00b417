"""`host`: install, upgrade and remove flowctl on other hosts over SSH; change their passwords."""

import os
import shlex
from functools import partial
from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.clock import SystemClock
from flowctl.cli.commands.users import check_new
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.management import Management, management_address
from flowctl.cli.frame.output import print_message, show_table
from flowctl.cli.frame.output_filters import check_columns
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import StateUnavailable
from flowctl.features.hosts.commands import host_install as install_command
from flowctl.features.hosts.commands import host_recover, host_upgrade
from flowctl.features.hosts.commands.host_commands import (
    Hosts,
    Key,
    Path,
    await_turn,
    check_outcome_columns,
    find_targets,
    on_each,
    show_outcomes,
    start_progress,
    with_options,
)
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.servers_option import ServersCommand
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome, Report
from flowctl.features.hosts.text.host_outcomes import passwords
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import (
    addresses,
    dead_hosts,
    host_install,
    host_passwords,
    host_records,
    host_removal,
)
lazy from flowctl.features.hosts.services.servers import server_context
lazy from flowctl.services.access import contexts

app = command_app(group=True, scope=Scope.CLUSTER)

AllHosts = Annotated[
    list[str] | None,
    argument(
        Names.VALUE,
        "[HOST]...",
        "All hosts that use the passwords (default: all of the cluster).",
        complete_host,
    ),
]
DaemonAccount = Annotated[
    str,
    typer.Option(
        "--account",
        metavar="NAME",
        help="Account of daemons (default: the users in your URLs, and the accounts of hosts).",
    ),
    Purpose.NARROWS,
]
UrlFile = Annotated[
    str,
    typer.Option(
        "--out", metavar="FILE", help="Write the new URLs to a file that only you can read."
    ),
]

app.command(
    "install", Changes.SELECTED, Prints.LISTING, cls=ServersCommand, epilog=install_command.EXAMPLES
)(install_command.install)
app.command("upgrade", Changes.SELECTED, Prints.LISTING, epilog=host_upgrade.EXAMPLES)(
    host_upgrade.upgrade
)
app.command(
    "recover", Changes.ALL, Prints.LISTING, cls=ServersCommand, epilog=host_recover.EXAMPLES
)(host_recover.recover)


@app.command(
    "status",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl host status\nflowctl host status @gpu",
)
def status(
    ctx: typer.Context,
    hosts: Annotated[
        list[str] | None,
        argument(
            Names.VALUE,
            "[HOST]...",
            "Hosts or @GROUPs to check (default: all of the cluster).",
            complete_host,
        ),
    ] = None,
    key: Key = "",
    path: Path = "",
) -> None:
    """Show the state of flowctl on hosts, also while the database is down."""
    session = session_of(ctx)
    how = {"key": key, "path": path}
    try:
        with session.control(allow_newer=True) as control:
            targets = find_targets(control, hosts or [], how)
            outcomes = _read_states(session, control, targets)
            outcomes = host_records.after_status(control, targets, outcomes)
    except StateUnavailable as error:
        targets = _targets_without_database(session, hosts or [], error)
        print_message(session.flags, f"warning: {error.message}")
        outcomes = _read_states(session, None, with_options(targets, how))
    show_outcomes(session, outcomes)


def _read_states(
    session: Session, control: Control | None, targets: list[HostAddress]
) -> list[HostOutcome]:
    with start_progress(session, targets) as progress:
        return on_each(targets, partial(host_install.status, control), progress)


def _targets_without_database(
    session: Session, words: list[str], error: StateUnavailable
) -> list[HostAddress]:
    """Return the named hosts, by default those that this user has reached before."""
    personal = addresses.personal_addresses(session.settings)
    names = [] if words == ["@all"] else words
    if any(name.startswith("@") for name in names) or not (names or personal):
        error.remedy = "only the database knows the hosts; name them: flowctl host status HOST..."
        raise error
    return addresses.resolve_among(names, personal) if names else personal


@app.command(
    "passwd",
    Changes.SELECTED,
    Prints.LISTING,
    epilog="flowctl host passwd --dry-run\nflowctl host passwd --out new.env",
)
def passwd(
    ctx: typer.Context,
    hosts: AllHosts = None,
    account: DaemonAccount = "",
    disconnect: Annotated[
        bool,
        typer.Option("--disconnect", help="Then close the open connections of these users."),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the hosts and the servers; change nothing.")
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Continue even if hosts or daemons will be locked out.")
    ] = False,
    out: UrlFile = "",
    management: Management = "",
    key: Key = "",
    path: Path = "",
    yes: Yes = False,
) -> None:
    """Replace the passwords of Postgres and RabbitMQ on the servers, on all hosts and here.

    Nothing is restarted, and no call is interrupted. If the command is interrupted, run it again.
    """
    session = session_of(ctx)
    check_columns(passwords((), SystemClock().now()), session.flags)
    check_new(out)

    with session.control(allow_newer=True) as control:
        targets = find_targets(control, hosts or [], {"key": key, "path": path})
        await_turn(ctx, targets)

        change = host_passwords.PasswordChange(
            control, lambda name, line: print_message(session.flags, f"{name}: {line}"),
            account=account, management=management_address(management),
        )  # fmt: skip
        outcomes = change.check(targets)
        logins = change.description

        if change.is_interrupted:
            print_message(
                session.flags, "an earlier change was interrupted; this command completes it"
            )

        try:
            if not force:
                change.check_all_reached(outcomes)
            if dry_run:
                print_message(session.flags, f"would change the passwords of {logins}")
                return

            session.confirm(f"Change the passwords of {logins}?", yes=yes)
            outcomes = change.run(targets, outcomes, force=force)
            if not change.is_changed:  # a host has failed since the check; this raises
                change.check_all_reached(outcomes)
        finally:
            show_table(passwords(outcomes, SystemClock().now()), session.flags)

        print_message(session.flags, f"passwords of {logins} changed")
        _store_passwords(session, change.urls, out)
        if disconnect:
            change.disconnect()
            print_message(session.flags, "their open connections are closed")

    _check_all_changed(session, outcomes)


def _store_passwords(session: Session, urls: dict[str, str], out: str) -> None:
    """Store new URLs for the user."""
    for line in host_passwords.update_settings(session.settings, os.environ):
        print_message(session.flags, line)
    if out:
        lines = [f"FLOWCTL_{name.upper()}={shlex.quote(url)}\n" for name, url in urls.items()]
        contexts.write_private(out, "".join(lines))


def _check_all_changed(session: Session, outcomes: list[HostOutcome]) -> None:
    """Exit with an error code if hosts do not have the new passwords."""
    if failed := [outcome.host for outcome in outcomes if outcome.error]:
        print_message(
            session.flags,
            f"not complete on {', '.join(failed)}: repair, then run this command again",
        )
        raise typer.Exit(exit_codes.PARTIAL)


@app.command(
    "remove",
    Changes.SELECTED,
    Prints.LISTING,
    epilog="flowctl host remove host2 --purge\nflowctl host remove host3 --force",
)
def remove(
    ctx: typer.Context,
    hosts: Hosts,
    purge: Annotated[
        bool, typer.Option("--purge", help="Delete logs, environments and the files of tasks, too.")
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Forget hosts that are dead, or have no installation.")
    ] = False,
    key: Key = "",
    path: Path = "",
    yes: Yes = False,
) -> None:
    """Move the work of hosts to others, stop their agents and uninstall flowctl.

    Their accounts are deleted. Files that flowctl did not install are kept.
    """
    session = session_of(ctx)
    check_outcome_columns(session)
    with session.control(allow_newer=True) as control:
        targets = find_targets(control, hosts, {"key": key, "path": path})
        names = ", ".join(target.name for target in targets)
        session.confirm(f"Remove flowctl from {names}?", yes=yes)
        await_turn(ctx, targets)

        def one(host: HostAddress, report: Report) -> HostOutcome:
            uninstall = partial(host_removal.remove, control, host, report, purge=purge)
            return dead_hosts.remove_or_forget(control, host, uninstall, report, force=force)

        with start_progress(session, targets) as progress:
            outcomes = on_each(targets, one, progress)
    _report_members(session, targets)
    show_outcomes(session, outcomes)


def _report_members(session: Session, removed: list[HostAddress]) -> None:
    """Report the hosts that stay members of replicated servers, and how to replace them."""
    members = server_context.installed_host(session.settings).split(",")
    for host in removed:
        others = [name for name in members if name not in (host.bare.lower(), host.agent.lower())]
        if 0 < len(others) < len(members):
            command = f"flowctl host install @all NEW --servers {','.join(others)},NEW"
            print_message(session.flags, f"{host.name}: it is still a member of the servers")
            print_message(session.flags, f"{host.name}: try: to replace it: {command}")
