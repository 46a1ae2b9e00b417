"""The items of a graph that have problems, and a description of one item in a line. Pure.

An `Item` is a line, or the box of a processor or socket. The key `n` goes to those with problems,
which are recognised by their color. The view of the past shows the description in its heading.
"""

from collections.abc import Iterator

from flowctl.base.text.formatting import one_line, printable
from flowctl.base.text.short_numbers import amount, rate
from flowctl.features.graph.drawing.cards import state
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.drawing.labels import span
from flowctl.features.graph.drawing.renderer import NOTE
from flowctl.features.graph.views.graph_rendering import box_tone, label_tone
from flowctl.features.monitoring.rules.bottleneck import Limit
from flowctl.features.monitoring.rules.build import Graph
from flowctl.features.monitoring.rules.live import Overlay, PlugLive, ProcessorLive
from flowctl.features.monitoring.services.flow_graphs import Reading
from flowctl.model.addresses import has_network
from flowctl.model.summaries import Trend
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone

_WAYS = {Trend.GROWING: " ▲", Trend.SHRINKING: " ▼", Trend.STEADY: ""}

_TROUBLE = (Tone.BAD, Tone.WARN)


def problems(graph: Graph, overlay: Overlay) -> list[Item]:
    """Return the processors and plugs of a graph that have problems."""
    cards = [
        Item(vertex.name)
        for vertex in graph.vertices
        if box_tone(overlay.of(vertex.name)) in _TROUBLE
    ]
    lines = [
        Item(edge.name, True)
        for edge in graph.edges
        if label_tone(overlay.plugs.get(edge.name)) in _TROUBLE
    ]
    return [*cards, *lines]


def title_of(graph: Graph, item: Item) -> str:
    """Return the name of a card, or of a plug; another line has those of its ends."""
    titles = {vertex.name: vertex.title for vertex in graph.vertices}
    if not item.is_edge:
        return titles.get(item.name, item.name)
    lines = (edge for edge in graph.edges if edge.name == item.name and not edge.is_plug)
    return next((f"{titles[edge.source]} → {titles[edge.target]}" for edge in lines), item.name)


def about(graph: Graph, reading: Reading, item: Item) -> list[Span]:
    """Return the description of the selected item."""
    titles = {vertex.name: vertex.title for vertex in graph.vertices}
    if item.is_edge:
        edge = next(edge for edge in graph.edges if edge.name == item.name)
        numbers = reading.overlay.plugs.get(edge.name)
        name = edge.title or edge.name
        spans = [Span(f"{titles[edge.source]} > {titles[edge.target]}", Tone.HERE)]
        if name not in ("", f"{edge.source}>{edge.target}"):
            spans.append(Span(f" {name}", Tone.NAME))

        if edge.sends:
            pairs = ", ".join(f"{source} > {target}" for source, target in edge.sends)
            is_repeated = edge.sends == ((edge.source, edge.target),)
            return [
                *spans,
                Span(f"  {'learned from the calls' if is_repeated else pairs}", Tone.DIM),
            ]
        if edge.calls:
            return [
                *spans,
                Span("  step: its messages wait in the queue of the task", Tone.DIM),
            ]
        return [*spans, Span(f"  {plug_text(numbers)}", label_tone(numbers))]

    vertex = next(vertex for vertex in graph.vertices if vertex.name == item.name)
    if has_network(vertex.name):
        return [Span(vertex.name, Tone.HERE), Span("  in another network", Tone.DIM)]

    known = reading.overlay.of(vertex.name)
    facts = [Span(f"  {processor_text(known)}", box_tone(known))]
    if vertex.note:
        facts.append(Span(f"  {NOTE} {printable(one_line(vertex.note))}", Tone.DIM))

    if reading.limit is None or vertex.name not in (reading.limit.processor, reading.limit.socket):
        return [Span(vertex.title, Tone.HERE), *facts]
    limits = Span(f"  limits the flow, {limit_text(reading.limit)}", Tone.WARN)
    return [Span(vertex.title, Tone.HERE), limits, *facts]


def plug_text(numbers: PlugLive | None) -> str:
    """Return the numbers of a plug in words."""
    if numbers is None:
        return "no data"
    waits = "?" if numbers.depth is None else f"{numbers.waiting:,}"
    parts = [f"{waits} waiting{_WAYS[numbers.trend]}"]
    parts.append(f"in {rate(numbers.in_rate)}/s out {rate(numbers.out_rate)}/s")
    full = numbers.fills_in
    empty = numbers.drains_in
    if full is not None:
        parts.append(f"full in {span(full)}")
    elif empty:
        parts.append(f"empty in {span(empty)}")
    return "  ".join(parts)


def processor_text(numbers: ProcessorLive | None) -> str:
    """Return the numbers of a processor in words."""
    return "  ".join(_processor(numbers)) if numbers else "no data"


def _processor(numbers: ProcessorLive) -> Iterator[str]:
    if numbers.finding:
        yield printable(numbers.finding)
    elif numbers.is_task:
        yield state(numbers).wordings[0]
    else:
        yield from filter(None, (numbers.status, f"concurrency {numbers.concurrency}"))
    if numbers.utilisation is not None:
        yield f"{100 * numbers.utilisation:.0f}% {'of the time' if numbers.is_task else 'busy'}"
    if numbers.failures:
        yield f"!{amount(numbers.failures)} failed recently"
    if numbers.lock:
        yield numbers.lock


def limit_text(limit: Limit) -> str:
    """Return the remedy for a bottleneck, then its cause, as the end may be cut."""
    return ": ".join(filter(None, (limit.advice, limit.reason)))
