"""`graph`: draw a network as text, or export it to other formats."""

import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from enum import StrEnum
from typing import Annotated, Any

import typer

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import age, clock_time, harmless
from flowctl.cli.frame.completion import complete_network, complete_processor
from flowctl.cli.frame.effects import Changes, Names, UnusedWith, UnusedWithout, argument
from flowctl.cli.frame.flags import Flags, colorful
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, emit_json, emit_styled, json_text, print_message
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput, StateUnavailable
from flowctl.features.graph.drawing.exports import document, dot, mermaid
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.graph.drawing.svg import svg
from flowctl.features.graph.drawing.wrap import GraphSheet, lines, sheets
from flowctl.features.monitoring.rules.bottleneck import Limit
from flowctl.features.monitoring.rules.build import Graph, VertexKind
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.features.monitoring.rules.tasks import is_application, task_names
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.flow_graphs import GraphSelection, Reading
from flowctl.model.networks.flow import Topology
from flowctl.output.render.basics.table import VERSION
from flowctl.recipe.syntax.times import moment as parsed_time
from flowctl.services.control import Control
lazy from flowctl.features.graph.services import past_graphs
lazy from flowctl.features.monitoring.services import flow_graphs
lazy from flowctl.services import object_names
lazy from flowctl.services.networks import networks

app = command_app()
_PAUSE = 1.0
_ONLY_FOR_DRAWINGS = UnusedWith("--output dot", "--output mermaid", "--output json")


class Form(StrEnum):
    """Formats of the graph."""

    TEXT = "text"
    ASCII = "ascii"
    DOT = "dot"
    MERMAID = "mermaid"
    JSON = "json"
    SVG = "svg"


Focus = Annotated[
    str,
    typer.Option(
        "--focus",
        metavar="NAME",
        help="Show only this task or processor and its neighbors.",
        autocompletion=complete_processor,
    ),
]
Width = Annotated[
    int | None,
    typer.Option(
        "--width", help="Width in columns; 0: unlimited (default: that of the terminal).", min=0
    ),
    _ONLY_FOR_DRAWINGS,
]
Direction = Annotated[
    Orient | None,
    typer.Option(
        "--orient", help="Direction: left to right or top to bottom (default: automatic)."
    ),
    _ONLY_FOR_DRAWINGS,
]
At = Annotated[
    str,
    typer.Option(
        "--at",
        metavar="TIME",
        help="Draw it with its metrics at a past time, such as 03:10, "
        "'yesterday 03:10' or 2h (ago).",
    ),
]


@app.command(
    "graph", Changes.NOTHING, epilog="flowctl graph shop --live\nflowctl graph shop --at 03:10"
)
def graph(
    ctx: typer.Context,
    network: Annotated[
        str,
        argument(
            Names.NETWORK,
            "[NETWORK]",
            "App or network to draw (default: the only one).",
            complete_network,
        ),
    ] = "",
    output: Annotated[
        Form | None, typer.Option("-o", "--output", help="Output format (default: text).")
    ] = None,
    width: Width = None,
    focus: Focus = "",
    hops: Annotated[
        int,
        typer.Option("--hops", help="With --focus: maximum distance in steps.", min=0),
        UnusedWithout("--focus"),
    ] = 1,
    orient: Direction = None,
    sockets: Annotated[
        bool, typer.Option("--sockets", help="Draw a box per socket instead of per processor.")
    ] = False,
    live: Annotated[
        bool,
        typer.Option("--live", help="Include current metrics; on a terminal, update every second."),
        UnusedWith("--output dot", "--output mermaid"),
    ] = False,
    at: At = "",
) -> None:
    """Draw the tasks of an app, or the processors of a network, with their connections."""
    session = session_of(ctx)
    selection = GraphSelection(
        VertexKind.SOCKET if sockets else VertexKind.PROCESSOR, focus=focus, hops=hops
    )
    form = output or Form.TEXT
    options = PictureOptions(
        width=_width() if width is None else width,
        orient=orient,
        ascii=form is Form.ASCII,
        has_numbers=live or bool(at),
    )

    if live and at:
        raise InvalidInput("--live and --at exclude each other", remedy="omit one of them")

    with session.control() as control:
        name = object_names.the_network(control, network.removeprefix("network/"))
        view = View(control, name, selection, options)
        if moment := parsed_time(at, control.clock.now()):
            _past(view, moment, form, session.flags)
        elif live and form in (Form.TEXT, Form.ASCII) and sys.stdout.isatty():
            _follow(view, session.flags)
        else:
            _once(view, form, session.flags)


def _width() -> int:
    """Return the columns of the terminal; 0 for a pipe."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else 0


class View:
    """The drawing of a network; its layout changes only with the network or the terminal size."""

    def __init__(
        self, control: Control, name: str, selection: GraphSelection, options: PictureOptions
    ) -> None:
        self.control = control
        self.name = name
        self.selection = selection
        self.options = options
        self._shown: tuple[Graph, PictureOptions] | None = None
        self._sheets: tuple[GraphSheet, ...] = ()
        self._meter = CardMeter()

    def shape(self, topology: Topology) -> Graph:
        """Return the graph for a picture; that of an application has a card for each task."""
        selection = self.selection
        if is_application(topology):
            selection = replace(selection, grain=VertexKind.SOCKET, as_tasks=True)
        return flow_graphs.graph(topology, selection)

    def topology(self) -> Topology:
        """Read the network."""
        return flow_graphs.with_sends(self.control, networks.topology(self.control, self.name))

    def read_metrics(self, topology: Topology) -> Reading | None:
        """Read the metrics, if they are shown."""
        return self._meter.measure(self.control, topology) if self.options.has_numbers else None

    def sheets(self, topology: Topology, options: PictureOptions) -> tuple[GraphSheet, ...]:
        """Return the drawing of a network, wrapped if it is wider than the terminal."""
        shape = self.shape(topology)
        if self._shown != (shape, options):
            seed = {
                name: at
                for sheet in self._sheets
                for name, at in sheet.drawing.layout.order.items()
            }
            self._sheets = sheets(shape, options, seed)
            self._shown = (shape, options)
        return self._sheets


def _once(view: View, form: Form, flags: Flags) -> None:
    topology = view.topology()
    reading = view.read_metrics(topology)
    _draw(view, form, flags, topology, reading.overlay if reading else None)
    if form in (Form.TEXT, Form.ASCII):
        for line in _caption(topology, reading):
            print_message(flags, line)


def _past(view: View, moment: datetime, form: Form, flags: Flags) -> None:
    """Draw a network as it was, and report what is not recorded."""
    now = view.control.clock.now()
    past = past_graphs.measure(view.control, view.name, moment)
    past_keys = {"at": past.moment, "number": past.version, "unknown": past.unknown}
    _draw(view, form, flags, past.topology, past.reading.overlay, past_keys)
    version = f", version {past.version}" if past.version else ""
    at = f"{clock_time(moment, 'seconds')} ({age(moment, now)} ago)"
    print_message(flags, f"{view.name} at {at}{version}")
    if limit := past.reading.limit:
        print_message(flags, f"{_cause(past.topology, limit)} limited {view.name}: {limit.reason}")
    for missing in past.unknown:
        print_message(flags, f"not recorded: {missing}")


def _draw(
    view: View,
    form: Form,
    flags: Flags,
    topology: Topology,
    overlay: Overlay | None,
    more: Mapping[str, Any] = frozendict(),
) -> None:
    """Write a network in one of the formats; `more` are further keys of its JSON."""
    shape = view.shape(topology)
    match form:
        case Form.DOT:
            emit(dot(shape))
        case Form.MERMAID:
            emit(mermaid(shape))
        case Form.JSON:
            graph_document = {
                "version": VERSION,
                "kind": "graph",
                **document(flow_graphs.graph(topology, view.selection), overlay),
                **more,
            }
            emit_json(json_text(graph_document))
        case Form.SVG:
            emit(svg(draw(shape, view.options), overlay))
        case Form.TEXT | Form.ASCII:
            picture = lines(view.sheets(topology, view.options), overlay)
            emit_styled("".join(f"{line}\n" for line in _colorize(picture, flags)))


_TINTS = (
    (re.compile("[┄┆]+"), "31"),
    (re.compile("[╌╎]+"), "36"),
    (re.compile(r"✗(?: \w[\w.]*)+"), "1;31"),
    (re.compile(r"[▲◌↻‖](?: \w[\w./]*)+"), "33"),
    (re.compile(r"●(?: \w+)+"), "32"),
)
"""Colors of error plugs, of plugs that lead back, and of states and troubles.

Shapes and texts show the same without colors.
"""


def _colorize(lines: Iterable[str], flags: Flags) -> list[str]:
    plain = [harmless(line) for line in lines]
    return [_colorize_line(line) for line in plain] if colorful(flags.color) else plain


def _colorize_line(line: str) -> str:
    for pattern, color in _TINTS:
        line = pattern.sub(f"\x1b[{color}m\\g<0>\x1b[0m", line)
    return line


def _caption(topology: Topology, reading: Reading | None) -> Iterator[str]:
    """Yield the lines below a drawing."""
    if reading is None:
        return
    if not reading.broker:
        yield "the broker is unreachable: queue depths are unknown"
    if limit := reading.limit:
        yield f"{_cause(topology, limit)} limits {topology.network.name}: {limit.reason}"
        yield _advice(limit)


def _cause(topology: Topology, limit: Limit) -> str:
    """Return the name of the card that is marked as the bottleneck."""
    return task_names(topology).get(limit.socket, limit.processor)


def _advice(limit: Limit) -> str:
    if limit.stuck:
        return f"try: flowctl why {limit.processor}"
    if limit.enough or limit.idle or limit.rated:
        return limit.advice
    return f"{limit.advice}: flowctl scale {limit.processor}={limit.concurrency}"


def _follow(view: View, flags: Flags) -> None:
    """Update the drawing every second until Ctrl-C."""
    shown = ""
    with _screen():
        for _ in poll(_PAUSE):
            try:
                shown = frame(view, flags)
                emit_styled(shown)
            except StateUnavailable as error:
                emit_styled(
                    f"{shown}\r\n{harmless(error.message)}: the graph is not up to date\x1b[K"
                )
            sys.stdout.flush()


def frame(view: View, flags: Flags) -> str:
    """Return the text that shows one live drawing in a terminal."""
    columns, rows = shutil.get_terminal_size()
    options = PictureOptions(
        width=view.options.width or columns,
        height=rows - 4,
        orient=view.options.orient,
        ascii=view.options.ascii,
        has_numbers=True,
        rows=5,
    )

    topology = view.topology()
    reading = view.read_metrics(topology)
    shown = lines(view.sheets(topology, options), reading.overlay if reading else None)

    head = f"{view.name}  {clock_time(view.control.clock.now())}  (press Ctrl-C to stop)"
    picture = [line[:columns] for line in shown]

    # The texts are above the drawing, which may be taller than the screen.
    caption = [*_caption(topology, reading), "", ""][:2]
    frame = [head, *map(harmless, caption), "", *_colorize(picture, flags)][:rows]
    return "\x1b[H" + "\r\n".join(f"{line}\x1b[K" for line in frame) + "\x1b[J"


@contextmanager
def _screen() -> Iterator[None]:
    """Use the alternate screen of the terminal, and restore the normal one."""
    emit_styled("\x1b[?1049h\x1b[?25l\x1b[?7l")
    try:
        yield
    finally:
        emit_styled("\x1b[?7h\x1b[?25h\x1b[?1049l")
        sys.stdout.flush()
