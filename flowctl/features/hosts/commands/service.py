"""`service`: manage the daemons as systemd services."""

from pathlib import Path
from typing import Annotated

import typer

from flowctl.base.clock import SystemClock
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, UnusedWith, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, is_given, print_message, show_table, warn_ignored
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import session_of
from flowctl.output.render.cluster.health import units as units_view
lazy from flowctl.features.hosts.services import subordinate_ids, systemd_units

app = command_app(group=True, scope=Scope.CLUSTER)

Programs = Annotated[
    list[str] | None,
    argument(
        Names.VALUE,
        "[agentd|schedulerd|api|podman]...",
        "Services (default: agentd and schedulerd). podman lets the agent run containers.",
    ),
]
Root = Annotated[
    Path,
    typer.Option("--root", help="Root folder for the unit files; services start only if it is /."),
    Purpose.SELECTS,
]


@app.command(
    "install",
    Changes.SELECTED,
    Prints.TEXT,
    epilog="flowctl service install agentd --print\nflowctl service install podman",
)
def install(
    ctx: typer.Context,
    programs: Programs = None,
    root: Annotated[Root, UnusedWith("--print")] = Path("/"),
    enable: Annotated[
        bool,
        typer.Option("--enable/--no-enable", help="Start the services now and at boot."),
        UnusedWith("--print"),
    ] = True,
    show: Annotated[
        bool, typer.Option("--print", help="Print the unit files without installing them.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Install, enable and start the systemd units of the daemons."""
    session = session_of(ctx)
    selected = programs or list(systemd_units.PROGRAMS)

    if show:
        texts = [text for program in selected for text in _unit_texts(program)]
        emit("\n".join(texts))
        if selected != [systemd_units.PODMAN]:
            shared = systemd_units.find_file(systemd_units.SHUTDOWN)
            print_message(session.flags, f"if this host runs servers, also install {shared}")
        return

    names = ", ".join(systemd_units.unit_name(program) for program in selected)
    if root == Path("/"):
        session.confirm(f"Install {names} on this machine?", yes=yes)
    else:
        warn_ignored(session.flags, {"--enable": enable and is_given(ctx, "enable")}, "with --root")

    for file in systemd_units.install(selected, root=root, enable=enable):
        print_message(session.flags, f"wrote {file}")

    if systemd_units.PODMAN in selected and root == Path("/"):
        for line in subordinate_ids.describe(systemd_units.USER):
            print_message(session.flags, line)


def _unit_texts(program: str) -> list[str]:
    """Return the files of a service; each begins with its path if there are several."""
    texts = systemd_units.texts_of(program)
    if len(texts) == 1:
        return list(texts.values())
    return [f"# {systemd_units.TARGET / name}\n{text}" for name, text in texts.items()]


@app.command("uninstall", Changes.SELECTED, Prints.TEXT, epilog="flowctl service uninstall agentd")
def uninstall(
    ctx: typer.Context, programs: Programs = None, root: Root = Path("/"), yes: Yes = False
) -> None:
    """Stop and disable the daemons, and remove their systemd units."""
    session = session_of(ctx)
    selected = programs or list(systemd_units.SERVICES)
    if root == Path("/"):
        session.confirm(f"Remove the units of {', '.join(selected)}?", yes=yes)
    removed = systemd_units.uninstall(selected, root=root)
    for file in removed:
        print_message(session.flags, f"removed {file}")
    if not removed:
        print_message(session.flags, "no units installed")


@app.command("status", Changes.NOTHING, Prints.LISTING, epilog="flowctl service status")
def status(ctx: typer.Context) -> None:
    """Show the state of the systemd units."""
    session = session_of(ctx)
    show_table(units_view(systemd_units.status(), SystemClock().now()), session.flags)
