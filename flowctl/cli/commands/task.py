"""`task`: list tasks, the functions of sockets, and show or override their code."""

from typing import Annotated

import typer

from flowctl.base.clock import SystemClock
from flowctl.cli.commands.show import list_kind
from flowctl.cli.frame.effects import Changes, Names, PathIf, Prints, Purpose, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    show_done,
    show_object,
    show_table,
    warn_ignored,
)
from flowctl.cli.frame.session import read_code, session_of
from flowctl.errors import FlowError, InvalidInput
from flowctl.output.render.networks.functions import functions as view
from flowctl.services.editing.editor import edit_text, save_rejected
lazy from flowctl.services.networks import tasks

app = command_app(group=True)

Name = Annotated[
    str, argument(Names.OBJECT, "PROCESSOR.FUNCTION", "Task, the function of a socket.")
]
Reset = Annotated[
    bool, typer.Option("--reset", help="Restore the original code."), Purpose.ENABLES_CHANGE
]


@app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl task ls")
def ls(ctx: typer.Context) -> None:
    """List tasks, as reported by workers."""
    session = session_of(ctx)
    with session.control() as control:
        list_kind(session, control, "task")


def _is_file(place: str) -> bool:
    return place.partition(":")[0].endswith(".py")


@app.command(
    "functions",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl task functions shop.py\nflowctl task functions price",
)
def functions(
    ctx: typer.Context,
    place: Annotated[
        str, argument(Names.OBJECT, "FILE.py|PROCESSOR|SOCKET", "Module to read."), PathIf(_is_file)
    ],
) -> None:
    """List the functions of a module with their parameters, without importing it."""
    session = session_of(ctx)
    if _is_file(place):
        warn_ignored(session.flags, {"-n": session.flags.network}, "on a file")
        show_table(view(tasks.in_file(place), SystemClock().now()), session.flags)
        return
    with session.control() as control:
        show_table(view(tasks.list_functions(control, place), control.clock.now()), session.flags)


@app.command(
    "code",
    Changes.SELECTED,
    epilog="flowctl task code price.total\nflowctl task code price.total --set total.py",
)
def code(
    ctx: typer.Context,
    name: Name,
    given: Annotated[
        str,
        typer.Option(
            "--set", metavar="FILE|-", help="Override the code with this file; - reads stdin."
        ),
        Purpose.ENABLES_CHANGE,
    ] = "",
    reset: Reset = False,
) -> None:
    """Print the current code of a task, or override it."""
    session = session_of(ctx)
    if given and reset:
        raise InvalidInput("give --set or --reset, not both")
    text = read_code(given) if given else ""

    with session.control() as control:
        if not (given or reset):
            source = tasks.code(control, name).rstrip("\n") + "\n"
            if is_for_programs(session.flags):
                show_object("task", {"name": name, "code": source}, session.flags, [f"task/{name}"])
            else:
                emit(source)
            return

        task = tasks.override(control, name, text)

    outcome = "restored to its original code" if reset else "overridden"
    show_done(session.flags, "task", task.name, f"task {task.name} {outcome}", {})


@app.command("edit", Changes.SELECTED, epilog="flowctl task edit price.total")
def edit(ctx: typer.Context, name: Name) -> None:
    """Override the code of a task in $EDITOR; the source file is not changed."""
    session = session_of(ctx)
    with session.control() as control:
        text = edit_text(tasks.code(control, name), ".py")
        try:
            task = tasks.override(control, name, text)
        except FlowError as error:
            place = save_rejected(text, ".py")
            error.remedy = f"correct your code and run: flowctl task code {name} --set {place}"
            raise
    show_done(session.flags, "task", task.name, f"task {task.name} overridden", {})
