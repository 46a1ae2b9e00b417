"""`library`: processors and patterns to insert into networks."""

from typing import Annotated

import typer

from flowctl.cli.commands.recipe import carry_out, confirm, show_plans
from flowctl.cli.frame.completion import complete_processor
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, UnusedWith, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_sheet, show_table
from flowctl.cli.frame.parameters import Timeout, Wait, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.output.render.networks import library as view
from flowctl.recipe.syntax.times import seconds
from flowctl.services.object_names import the_network
lazy from flowctl.services.editing import library
lazy from flowctl.services.networks import recipes

app = command_app(group=True, scope=Scope.CLUSTER)

Entry = Annotated[
    str, argument(Names.VALUE, "NAME[@VERSION]", "Name of the entry (default: its newest version).")
]


@app.command("ls", Changes.NOTHING, Prints.LISTING, epilog="flowctl library ls")
def ls(ctx: typer.Context) -> None:
    """List the entries, and the processors in networks that use an older version of one."""
    _list(session_of(ctx), "")


@app.command("search", Changes.NOTHING, Prints.LISTING, epilog="flowctl library search csv")
def search(
    ctx: typer.Context,
    words: Annotated[
        list[str], argument(Names.VALUE, "WORD...", "Words in names, descriptions or code.")
    ],
) -> None:
    """List the entries that contain all of these words."""
    _list(session_of(ctx), " ".join(words))


def _list(session: Session, text: str) -> None:
    with session.control() as control:
        entries = library.list_entries(control, text)
        outdated = library.find_outdated(control)
        show_table(view.entries(entries, outdated, control.clock.now()), session.flags)


@app.command("show", Changes.NOTHING, epilog="flowctl library show http-request")
def show(ctx: typer.Context, name: Entry) -> None:
    """Show an entry: its sockets with their parameters, and its recipe."""
    session = session_of(ctx)
    with session.control() as control:
        entry = library.find(control, name)
        show_sheet(view.entry_sheet(entry, library.versions(control, entry.name)), session.flags)


@app.command(
    "add",
    Changes.NEW,
    scope=Scope.NETWORK,
    epilog='flowctl library add rows shop/parse shop/store --description "parse and store rows"',
)
def add(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the entry.")],
    processors: Annotated[
        list[str],
        argument(Names.OBJECT, "PROCESSOR...", "Processors of one network.", complete_processor),
    ],
    description: Annotated[
        str, typer.Option("--description", help="What it does (default: that of the processors).")
    ] = "",
) -> None:
    """Save processors, and the plugs between them, as a new version of an entry.

    Everyone who uses this cluster can read the code and the values in `env`; secrets are saved by
    name only.
    """
    session = session_of(ctx)
    with session.control() as control:
        entry = library.add(control, name, processors, description)
        sentence = f"library entry {entry.address} saved"
        show_done(session.flags, "library", entry.name, sentence, {"number": entry.version})


@app.command("delete", Changes.SELECTED, epilog="flowctl library delete rows")
def delete(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the entry.")],
    yes: Yes = False,
) -> None:
    """Delete an entry with all of its versions; processors made from it remain."""
    session = session_of(ctx)
    with session.control() as control:
        entry = library.find(control, name)
        session.confirm(f"Delete library entry {entry.name}?", yes=yes)
        count = library.delete(control, name)
        sentence = f"library entry {name} deleted"
        show_done(session.flags, "library", name, sentence, {"versions": count})


DryRun = Annotated[
    bool, typer.Option("--dry-run", help="Show what would be changed, without changing it.")
]


@app.command(
    "insert",
    Changes.NEW,
    scope=Scope.NETWORK,
    epilog="flowctl library insert http-request --into shop --as fetch",
)
def insert(
    ctx: typer.Context,
    name: Entry,
    into: Annotated[
        str,
        typer.Option("--into", metavar="NETWORK", help="Network (default: the only one)."),
        Names.NETWORK,
        Purpose.SELECTS,
    ] = "",
    new_name: Annotated[
        str,
        typer.Option(
            "--as", metavar="NEW_NAME", help="Name of the processor, or prefix of several."
        ),
    ] = "",
    dry_run: DryRun = False,
    wait: Annotated[Wait, UnusedWith("--dry-run")] = False,
    timeout: Annotated[Timeout, UnusedWith("--dry-run")] = "",
) -> None:
    """Insert the processors of an entry into a network.

    Processors whose names are taken get a number, and the plugs between them follow.
    """
    session = session_of(ctx)
    with session.control() as control:
        planned = library.plan_insert(control, name, into or the_network(control), new_name)
        if dry_run:
            show_plans(session, [planned])
            return

        acting = control.with_comment(f"inserted {name} from the library")
        carry_out(session, acting, [planned], wait=wait, limit=seconds(timeout), action="add")

        names = [change.name for change in planned.changes.of("processor", "add")]
        print_message(session.flags, f"inserted: {', '.join(names)}")
        for processor in library.selecting_plugs(planned):
            print_message(
                session.flags,
                f"the code of {processor} selects plugs by name: adapt it to the new names",
            )


@app.command(
    "update", Changes.SELECTED, scope=Scope.NETWORK, epilog="flowctl library update shop/fetch"
)
def update(
    ctx: typer.Context,
    processor: Annotated[
        str,
        argument(
            Names.OBJECT,
            "PROCESSOR",
            "Processor that was inserted from the library.",
            complete_processor,
        ),
    ],
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Discard the settings that were changed since.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    wait: Annotated[Wait, UnusedWith("--dry-run")] = False,
    timeout: Annotated[Timeout, UnusedWith("--dry-run")] = "",
) -> None:
    """Replace a processor by the newest version of its entry.

    Settings that were changed since the processor was inserted are kept.
    """
    session = session_of(ctx)
    with session.control() as control:
        plans = [library.plan_update(control, processor, overwrite=overwrite)]
        if dry_run:
            show_plans(session, [recipes.with_affected(control, plan) for plan in plans])
            return
        confirm(session, control, plans, "Update?", yes=yes)
        acting = control.with_comment(f"updated {processor} from the library")
        carry_out(session, acting, plans, wait=wait, limit=seconds(timeout), action="update")
