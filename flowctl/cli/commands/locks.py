"""`lock` and `unlock`: protect networks and processors from changes by others."""

from typing import Annotated

import typer

from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_address
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.kinds import address
from flowctl.output.render.basics.table import builtin
from flowctl.services.control import Control
lazy from flowctl.services import object_names
lazy from flowctl.services.cluster import locks

lock_app = command_app()
unlock_app = command_app()

Lockable = Annotated[
    list[str],
    argument(
        Names.ADDRESS, "KIND NAME...", "app, network or processor, and names.", complete_address
    ),
]


@lock_app.command(
    "lock",
    Changes.SELECTED,
    epilog='flowctl lock processor price --reason "month end"\nflowctl lock app shop',
)
def lock(
    ctx: typer.Context,
    what: Lockable,
    reason: Annotated[
        str, typer.Option("--reason", help="Reason, shown to everyone whose change is refused.")
    ] = "",
) -> None:
    """Lock processors or apps: only you and administrators can change them until you unlock
    them.

    Others cannot apply, update, scale, start, stop, pause, restart, purge or delete them. Sends are
    still accepted, and calls still run. The lock of an app covers everything in the app.
    """
    session = session_of(ctx)
    with session.control() as control:

        def lock_object(target: str) -> None:
            kind, name = _target(target, "lock")
            new_lock = locks.lock(control, kind, name, reason)
            subject = _subject(control, kind, new_lock.name or new_lock.network)
            show_done(session.flags, kind, name, f"{subject} locked", builtin(new_lock))

        for_each(_words(what), lock_object)


@unlock_app.command("unlock", Changes.SELECTED, epilog="flowctl unlock processor price")
def unlock(
    ctx: typer.Context,
    what: Lockable,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Remove the lock of another person; with accounts, requires the role admin.",
        ),
    ] = False,
) -> None:
    """Unlock processors or apps."""
    session = session_of(ctx)
    with session.control() as control:

        def unlock_object(target: str) -> None:
            kind, name = _target(target, "unlock")
            old_lock = locks.unlock(control, kind, name, force=force)
            subject = _subject(control, kind, name)
            if old_lock:
                message = f"{subject} unlocked, was {old_lock.sentence}"
                show_done(session.flags, kind, name, message, builtin(old_lock))
            else:
                print_message(session.flags, f"{subject} is not locked")

        for_each(_words(what), unlock_object)


def _subject(control: Control, kind: str, name: str) -> str:
    noun = object_names.words(control, name).network if kind == "network" else kind
    return f"{noun} {name}"


def _words(what: list[str]) -> list[str]:
    """Return each object as `KIND/NAME`."""
    return [f"{kind}/{name}" for kind, name in address(what)]


def _target(kind_and_name: str, verb: str) -> tuple[str, str]:
    """Split `KIND/NAME`; the name is required."""
    kind, _, name = kind_and_name.partition("/")
    if not name:
        raise InvalidInput(f"which {kind}?", remedy=f"flowctl {verb} {kind} NAME")
    return kind, name
