"""`user` and `whoami`: accounts of people and programs at Postgres and RabbitMQ."""

import os
import shlex
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import redact
from flowctl.cli.frame import given_network
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_account
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.management import Management, management_address
from flowctl.cli.frame.output import (
    emit,
    print_message,
    show_document,
    show_done,
    show_sheet,
    show_table,
)
from flowctl.cli.frame.parameters import CallerSockets, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput, Unavailable
from flowctl.model.cluster.access import DAEMONS, Account, Right, Role
from flowctl.output.presenters import wording
from flowctl.output.render.basics.table import VERSION, builtin
from flowctl.output.render.cluster import access as views
from flowctl.services.control import Control
lazy from flowctl.services.access import account_files, accounts, callers, contexts, shared_broker

app = command_app(group=True, scope=Scope.CLUSTER)
whoami_app = command_app()


class Payloads(StrEnum):
    """Whether an account may read the inputs and results of calls."""

    VISIBLE = "visible"
    HIDDEN = "hidden"


Name = Annotated[str, argument(Names.VALUE, "NAME", "Name of the account.", complete_account)]
Grant = Annotated[
    list[Right] | None, typer.Option("--grant", help="Add a right that the role lacks.")
]
Revoke = Annotated[list[Right] | None, typer.Option("--revoke", help="Remove a right of the role.")]
Out = Annotated[
    str,
    typer.Option(
        "--out", metavar="FILE", help="Write the output to a new file that only you can read."
    ),
]


@app.command(
    "add",
    Changes.NEW,
    scope=Scope.LOGIN,
    epilog=(
        "flowctl user add ana --role operator --app shop\n"
        "flowctl user add host7 --role agent --out host7.env"
    ),
)
def add(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the person or program.")],
    role: Annotated[
        Role | None,
        typer.Option(
            "--role",
            help="viewer (default) reads; approver also decides approvals; application also "
            "calls tasks, and cancels and erases runs; operator also starts, stops and scales; "
            "developer also changes recipes; admin may do "
            "everything; caller only calls the tasks of --task and reads their results; "
            "metrics only reads measurements; agent, scheduler and api are for daemons.",
        ),
    ] = None,
    socket: CallerSockets = None,
    payloads: Annotated[
        Payloads, typer.Option("--payloads", help="Hide the inputs and results of calls.")
    ] = Payloads.VISIBLE,
    grant: Grant = None,
    revoke: Revoke = None,
    out: Out = "",
    management: Management = "",
) -> None:
    """Create an account in Postgres and RabbitMQ, and print its URLs with the password once.

    --network limits the account to one or more networks (--app shop,orders); without it, the
    account has access to all of them. People pass the output to `flowctl context import`. For the
    roles agent, scheduler and api, the output contains environment variables.
    """
    session = session_of(ctx)
    check_new(out)
    _check_rights(grant, revoke)

    with session.control() as control:
        account = accounts.new(
            control,
            name,
            role or (Role.CALLER if socket else Role.VIEWER),
            _networks(session),
            granted=grant or (),
            revoked=revoke or (),
            hides_payloads=payloads is Payloads.HIDDEN,
        )
        account = callers.limited_to(control, account, socket or ())
        given_network.check_caller(session, account.networks)

        context = accounts.add(control, account, management_address(management))
        _hand_over(session, account, context, out)
        _warn_if_shared(session, control, account, management)


@app.command("ls", Changes.NOTHING, Prints.LISTING, epilog="flowctl user ls")
def ls(ctx: typer.Context) -> None:
    """List the accounts."""
    session = session_of(ctx)
    with session.control() as control:
        all_accounts = accounts.list_accounts(control)
        table = views.accounts(all_accounts, control.clock.now())
        show_table(wording.table(control, table), session.flags)


@app.command("show", Changes.NOTHING, epilog="flowctl user show ana")
def show(ctx: typer.Context, name: Name) -> None:
    """Show the role, networks and rights of an account."""
    session = session_of(ctx)
    with session.control() as control:
        account = accounts.find(control, name)
        show_sheet(views.account_sheet(account, control.clock.now()), session.flags)


@app.command(
    "update",
    Changes.SELECTED,
    scope=Scope.LOGIN,
    epilog=(
        "flowctl user update ana --role developer\n"
        "flowctl user update ana --app shop,orders --payloads hidden"
    ),
)
def update(
    ctx: typer.Context,
    name: Name,
    role: Annotated[
        Role | None, typer.Option("--role", help="New role; see `flowctl user add --help`.")
    ] = None,
    socket: CallerSockets = None,
    all_networks: Annotated[
        bool, typer.Option("--all-networks", help="Remove the limit to apps.")
    ] = False,
    payloads: Annotated[
        Payloads | None,
        typer.Option("--payloads", help="Show or hide the inputs and results of calls."),
    ] = None,
    grant: Grant = None,
    revoke: Revoke = None,
    management: Management = "",
) -> None:
    """Change the role, rights or networks of an account.

    --app and --task replace what it is limited to. The password remains valid. Open
    connections of the account are closed.
    """
    session = session_of(ctx)
    _check_rights(grant, revoke)
    if all_networks and _networks(session):
        raise InvalidInput("give -n or --all-networks, not both")

    with session.control() as control:
        before = accounts.find(control, name)
        added = set(grant or ())
        removed = set(revoke or ())
        account = replace(
            before,
            role=role or (Role.CALLER if socket else before.role),
            networks=() if all_networks else _networks(session) or before.networks,
            granted=tuple(sorted((set(before.granted) | added) - removed)),
            revoked=tuple(sorted((set(before.revoked) | removed) - added)),
            hides_payloads=payloads is Payloads.HIDDEN if payloads else before.hides_payloads,
        )
        account = callers.limited_to(control, account, socket or ())
        given_network.check_caller(session, account.networks)

        has_valid_context = accounts.update(control, account, management_address(management))
        _warn_if_shared(session, control, account, management)

    show_done(session.flags, "account", name, f"account {name} changed", {})
    if not has_valid_context:
        what = "to further tasks " * (before.role is Role.CALLER and role is Role.APPLICATION)
        print_message(
            session.flags,
            f"it cannot send {what}until it has a new context: flowctl user passwd {name}",
        )


@app.command("passwd", Changes.SELECTED, epilog="flowctl user passwd ana")
def passwd(ctx: typer.Context, name: Name, out: Out = "", management: Management = "") -> None:
    """Replace the password of an account, and print its new context once."""
    session = session_of(ctx)
    check_new(out)
    with session.control() as control:
        context = accounts.renew_password(control, name, management_address(management))
        account = accounts.find(control, name)
    _hand_over(session, account, context, out, "import --replace")


@app.command("rm", Changes.SELECTED, epilog="flowctl user rm ana", hidden=True)
@app.command("delete", Changes.SELECTED, epilog="flowctl user delete ana")
def delete(
    ctx: typer.Context,
    names: Annotated[
        list[str], argument(Names.VALUE, "NAME...", "Names of accounts.", complete_account)
    ],
    yes: Yes = False,
    management: Management = "",
) -> None:
    """Delete accounts; their connections are closed at once."""
    session = session_of(ctx)
    with session.control() as control:

        def delete_account(name: str) -> None:
            kept = accounts.delete(control, name, management_address(management))
            sentence = f"account {name} deleted" + (f"; {kept}" if kept else "")
            show_done(session.flags, "account", name, sentence, {"done": "deleted"})

        session.confirm(f"Delete {', '.join(names)}?", yes=yes)
        for_each(names, delete_account)


@whoami_app.command("whoami", Changes.NOTHING, scope=Scope.CLUSTER, epilog="flowctl whoami")
def whoami(ctx: typer.Context) -> None:
    """Show your account with its role, networks and rights, and the context in use."""
    session = session_of(ctx)
    with session.control() as control:
        account = accounts.current(control)
        settings = control.settings
        show_sheet(views.identity(account, settings.context, redact(settings.state)), session.flags)


def _check_rights(granted: list[Right] | None, revoked: list[Right] | None) -> None:
    if both := set(granted or ()) & set(revoked or ()):
        raise InvalidInput(f"give --grant or --revoke for {min(both)}, not both")


def _networks(session: Session) -> tuple[str, ...]:
    return tuple(filter(None, session.flags.network.split(",")))


def check_new(out: str) -> None:
    """Refuse an existing or unwritable file before the password for it is created."""
    if not out:
        return
    if os.path.lexists(out):
        raise InvalidInput(f"{out} already exists", remedy="choose another file, or delete it")

    contexts.write_private(out, "")
    Path(out).unlink()


def _warn_if_shared(session: Session, control: Control, account: Account, management: str) -> None:
    """Name what the account can use of other applications; it exists, even if that is unknown."""
    try:
        exposure = shared_broker.exposure(control, [account], management)
    except Unavailable as error:
        print_message(
            session.flags, f"warning: cannot look for queues of other applications: {error.message}"
        )
        return
    if exposure:
        print_message(session.flags, f"warning: {exposure}\n{shared_broker.REMEDY}")


def _warn_of_files(session: Session, paths: list[str]) -> None:
    for path in paths:
        print_message(session.flags, f"warning: the URLs name {path}, which is not included")


def _hand_over(
    session: Session, account: Account, context: Context, place: str, command: str = "import"
) -> None:
    """Print the URLs with the password, or write them to a new file.

    `command` is the subcommand of `flowctl context` that stores them.
    """
    flags = session.flags
    name = account.name
    is_daemon = account.role in DAEMONS
    certificates = {} if is_daemon else account_files.certificates_of(context)
    _warn_of_files(session, account_files.left_out(context, certificates))

    if flags.output not in (OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.NAME) and not place:
        document = {"version": VERSION, "kind": "account", **builtin(account)}
        if is_daemon:
            document["environment"] = contexts.environment(context)
        else:
            document["contexts"] = {context.name: contexts.values(context)}
            document["certificates"] = certificates
        show_document(document, flags)
        return

    text = account_files.to_toml(context, certificates)
    if is_daemon:
        variables = contexts.environment(context).items()
        text = "".join(f"{key}={shlex.quote(value)}\n" for key, value in variables)

    if place:
        contexts.write_private(place, text)
    else:
        emit(text)

    print_message(flags, f"{account.role} account {name}: its password is not shown again")
    if is_daemon:
        print_message(
            flags, "set both variables for the daemons of the host; see docs/guides/accounts.md"
        )
    else:
        print_message(flags, f"the other person runs: flowctl context {command} {place}".rstrip())
