"""Arguments and options that several commands share."""

from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_address, complete_processor, complete_socket
from flowctl.cli.frame.effects import Names, Purpose, argument

Targets = Annotated[
    list[str],
    argument(
        Names.ADDRESS,
        "KIND [NAME]...",
        "Kind, such as app, task, run or call (all: `flowctl explain kinds`), and names.",
        complete_address,
    ),
]
Processors = Annotated[
    list[str],
    argument(
        Names.PROCESSORS,
        "PROCESSOR...",
        "Processors; or `app` (also `network`) and the names of whole apps.",
        complete_processor,
    ),
]
SocketName = Annotated[
    str,
    argument(
        Names.OBJECT, "TASK", "Task, such as price; in full, APP/PROCESSOR.TASK.", complete_socket
    ),
]
OfTask = Annotated[
    str,
    typer.Option(
        "-s",
        "--task",
        "--socket",
        metavar="TASK",
        help="Only calls of this task.",
        autocompletion=complete_socket,
    ),
    Names.OBJECT,
    Purpose.NARROWS,
]
Yes = Annotated[bool, typer.Option("-y", "--yes", help="Skip the confirmation prompt.")]
Interrupt = Annotated[
    bool,
    typer.Option("--force", help="Interrupt running calls; they run again from the beginning."),
]


def _note_unused_timeout(ctx: typer.Context, wait: bool) -> bool:
    """Warn of --timeout without --wait; options that are given are read before the others."""
    if not wait and ctx.params.get("timeout") and not ctx.resilient_parsing:
        typer.echo("warning: the command does not wait; add --wait to --timeout", err=True)
    return wait


Wait = Annotated[
    bool,
    typer.Option(
        "--wait", help="Wait until the change is complete.", callback=_note_unused_timeout
    ),
]
Timeout = Annotated[
    str,
    typer.Option("--timeout", help="Maximum time to wait, such as 30s or 5m (default: no limit)."),
]
Watch = Annotated[
    bool, typer.Option("-w", "--watch", help="Keep the output up to date until Ctrl-C.")
]
Since = Annotated[
    str,
    typer.Option("--since", help="Start time, such as 10m (ago), 14:00 or 2026-11-05T14:00."),
    Purpose.NARROWS,
]
Until = Annotated[str, typer.Option("--until", help="End time, in the same formats as --since.")]
Tagged = Annotated[
    list[str] | None,
    typer.Option(
        "--tag",
        metavar="[NAME=]VALUE",
        help="Only runs with this tag; a value alone matches any tag or key "
        "(repeatable: all must match).",
    ),
    Purpose.NARROWS,
]
RanBy = Annotated[
    str,
    typer.Option(
        "--ran-by",
        metavar="VERSION",
        help="Only what this version ran, such as shop/price@7; "
        "shop@7 for all processors that it changed.",
    ),
    Names.VERSION,
    Purpose.NARROWS,
]
CallerSockets = Annotated[
    list[str] | None,
    typer.Option(
        "--task",
        "--socket",
        metavar="TASK",
        help="Task that a caller may call (repeatable); implies --role caller.",
    ),
    Purpose.NARROWS,
]
Files = Annotated[
    list[str] | None,
    typer.Option(
        "-f",
        "--file",
        metavar="FILE",
        help="Recipe, or file that refines the app or recipe before it; merged in order "
        "(repeatable).",
    ),
    Purpose.GIVES_OBJECTS,
]
Variables = Annotated[
    list[str] | None,
    typer.Option("--var", metavar="NAME=VALUE", help="Set a variable of the recipes (repeatable)."),
]
Celery = Annotated[
    list[str] | None,
    typer.Option(
        "--celery",
        metavar="APP|COMMAND",
        help="Use a Celery application instead of a recipe: its name as for `celery -A`, "
        "or the command line of a worker or of beat (repeatable).",
    ),
    Purpose.GIVES_OBJECTS,
]
Django = Annotated[
    str,
    typer.Option(
        "--django",
        metavar="SETTINGS",
        help="Use the django.tasks of the project with this settings module, instead of a recipe.",
    ),
    Purpose.GIVES_OBJECTS,
]
