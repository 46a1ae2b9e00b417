"""`gate` and `data`: open and close gates, manage and send objects of data processors."""

from typing import Annotated

import typer

from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_processor
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, UnusedWith, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_items, show_sheet, show_table
from flowctl.cli.frame.session import read_text, session_of
from flowctl.errors import InvalidInput
from flowctl.model.networks.nodes import Inline, InlineKind
from flowctl.output.render.networks import gates_and_data as views
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.output.presenters.kinds import sheet
lazy from flowctl.services.calls import gates_and_data
lazy from flowctl.services.cluster import health, processors

gate_app = command_app(group=True)
data_app = command_app(group=True)

Gates = Annotated[
    list[str], argument(Names.OBJECT, "GATE...", "Names of gate processors.", complete_processor)
]
Data = Annotated[
    str, argument(Names.OBJECT, "PROCESSOR", "Name of the data processor.", complete_processor)
]


@gate_app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl gate ls")
def gate_ls(ctx: typer.Context) -> None:
    """List gates with their number of waiting messages."""
    session = session_of(ctx)
    with session.control() as control:
        if not (gates := gates_and_data.gates(control)):
            refuse_unknown(control)
        show_table(views.gates(gates, control.clock.now()), session.flags)


@gate_app.command("show", Changes.NOTHING, epilog="flowctl gate show approval")
def gate_show(
    ctx: typer.Context,
    gate: Annotated[
        str, argument(Names.OBJECT, "GATE", "Name of the gate processor.", complete_processor)
    ],
) -> None:
    """Show the details of a gate."""
    session = session_of(ctx)
    with session.control() as control:
        show_sheet(sheet(control, "processor", gate), session.flags)


@gate_app.command("open", Changes.SELECTED, epilog="flowctl gate open approval")
def gate_open(ctx: typer.Context, gate: Gates) -> None:
    """Open gates; waiting and new messages pass."""
    _set(ctx, gate, closed=False)


@gate_app.command("close", Changes.SELECTED, epilog="flowctl gate close approval")
def gate_close(ctx: typer.Context, gate: Gates) -> None:
    """Close gates; messages wait in their queues until the gate is opened."""
    _set(ctx, gate, closed=True)


def _set(ctx: typer.Context, gates: list[str], *, closed: bool) -> None:
    session = session_of(ctx)
    state = "closed" if closed else "open"
    with session.control() as control:

        def set_gate(name: str) -> None:
            gate = gates_and_data.set_gate(control, name, closed=closed)
            idle = "" if closed else health.unserved_reason(control, gate.network, gate.name)
            message = f"gate {gate.name} is {state}" + (f", but {idle}" if idle else "")
            show_done(session.flags, "gate", gate.name, message, {"gate": state})

        for_each(gates, set_gate)


@data_app.command(
    "emit", Changes.NEW, epilog="flowctl data emit prices\nflowctl data emit prices euro"
)
def emit(
    ctx: typer.Context,
    processor: Data,
    name: Annotated[str, argument(Names.VALUE, "[OBJECT]", "Object to send (default: all).")] = "",
) -> None:
    """Send the current objects of a data processor; print the call IDs."""
    session = session_of(ctx)
    with session.control() as control:
        sent = [{"id": call} for call in gates_and_data.emit(control, processor, name)]
        show_items("sent", sent, session.flags)
        record = processors.find(control, processor)
        if idle := health.unserved_reason(control, record.network, record.name):
            print_message(session.flags, f"not processed yet: {idle}")


@data_app.command(
    "ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl data ls prices"
)
def data_ls(ctx: typer.Context, processor: Data) -> None:
    """List the objects of a data processor, including objects of its module without a socket."""
    session = session_of(ctx)
    with session.control() as control:
        objects = gates_and_data.objects(control, processor)
        show_table(views.objects(objects, control.clock.now()), session.flags)


@data_app.command(
    "add",
    Changes.NEW,
    epilog=(
        "flowctl data add prices euro --csv euro.csv\n"
        "flowctl data add prices euro --url https://prices.example.org/euro.json"
    ),
)
def add(
    ctx: typer.Context,
    processor: Data,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the object.")],
    json: Annotated[
        str,
        typer.Option(
            "--json", metavar="FILE", help="Read the object from a JSON file; - reads stdin."
        ),
    ] = "",
    csv: Annotated[
        str,
        typer.Option(
            "--csv", metavar="FILE", help="Read the object from a CSV file; - reads stdin."
        ),
    ] = "",
    url: Annotated[str, typer.Option("--url", help="Fetch the object from this URL.")] = "",
    task: Annotated[
        str,
        typer.Option("--object", help="Object of the module to send (default: NAME)."),
        UnusedWith("--json", "--csv", "--url"),
    ] = "",
) -> None:
    """Add an object to a data processor."""
    session = session_of(ctx)
    given = [(kind, text) for kind, text in (("json", json), ("csv", csv), ("url", url)) if text]
    if len(given) > 1:
        raise InvalidInput("give one of --json, --csv and --url")
    inline = None
    for kind, text in given:
        inline = Inline(kind=InlineKind(kind), text=text if kind == "url" else read_text(text))
    with session.control() as control:
        socket = gates_and_data.add_object(control, processor, name, task=task, inline=inline)
        show_done(session.flags, "socket", socket, f"socket {socket} added", {})
