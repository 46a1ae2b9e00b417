"""The panels of the overview as lines, each linked to its object. Pure."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import dropwhile

from msgspec import structs

from flowctl.base.text.formatting import count, duration, one_line, plural, printable
from flowctl.model.addresses import address_of, split_name
from flowctl.model.cluster.charts import Chart, Series
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.words import OF_APPS, words_for
from flowctl.model.summaries import NetworkRow, Overview, QueueRates, Values, count_backlog
from flowctl.output.render.basics import charts
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line
from flowctl.output.render.basics.listing import elide
from flowctl.output.render.basics.text_width import pad, size
from flowctl.output.render.basics.tones import Tone, tone_of, tone_of_load
from flowctl.planning.findings import ALL_BUSY, DEAD_LETTERS, NO_CONSUMER

MOST = 200
"""The maximum number of lines of a panel; the view of their kind lists all."""
_LONGEST = 300
"""The maximum length of a problem without its advice."""
_VIEWS = {
    "broker": "queues",
    "members": "hosts",
    "scheduler": "schedulers",
    "standby": "schedulers",
    "versions": "workers",
    "agents": "hosts",
    "transactions": "events",
}
"""The view to open for each check, if its finding is not about one object."""


@dataclass(frozen=True)
class Item:
    """A line, linked to an object or a view if it has a kind or a view."""

    line: Line
    kind: str = ""
    name: str = ""
    network: str = ""
    view: str = ""
    document: Mapping[str, object] = field(default_factory=dict, compare=False)
    processor: str = ""
    """The processor whose card shows the cause of a problem."""
    is_cut: bool = False
    """Whether it says that objects are missing; no filter hides it."""
    key: str = ""
    """Its identity, which keeps the cursor on it.

    It is unique, although an object may be on several lines.
    """

    @property
    def leads(self) -> bool:
        """Whether it is linked."""
        return bool(self.kind or self.view)

    @property
    def is_fault(self) -> bool:
        """Whether it is linked to a problem."""
        return self.leads and any(span.tone in (Tone.BAD, Tone.WARN) for span in self.line.spans)


def matching(items: Iterable[Item], text: str) -> list[Item]:
    """Return the linked items that contain a text, or all without one; each has its key."""
    counts: Counter[str] = Counter()
    keyed = []
    for item in items:
        about = f"{item.kind} {address_of(item.network, item.name)} {item.view}"
        counts[about] += 1
        if not text or item.is_cut or (item.leads and text.lower() in item.line.text.lower()):
            keyed.append(replace(item, key=f"{about} {counts[about]}"))
    return keyed


def first_steps(graph_key: str, add_key: str) -> list[Item]:
    """Return how to begin in a cluster without networks."""
    steps = (
        (f"{graph_key}, then {add_key}", "build a network in the graph", "graph"),
        ("flowctl demo", "watch an example with traffic, and take a tour", ""),
        ("flowctl up -d", "start a scheduler and an agent on this machine", ""),
        ("flowctl apply RECIPE", "create a network from a file", ""),
    )
    return [
        Item(line((f"{what:<22}", Tone.KEY), description), view=view)
        for what, description, view in steps[0 if add_key else 1 :]
    ]


def problems(overview: Overview, retry_key: str) -> Iterator[Item]:
    """Yield the findings with their advice, failures first.

    `retry_key` is empty if the user may not retry.
    """
    if not overview.findings:
        yield Item(line(("✓ No problems found.", Tone.GOOD)))

    for finding in sorted(overview.findings, key=lambda finding: not finding.is_failure)[:MOST]:
        mark, tone = ("✗ ", Tone.BAD) if finding.is_failure else ("▲ ", Tone.WARN)
        text = printable(one_line((finding.text + finding.details).partition("\n")[0], _LONGEST))
        advice = [Span(f"; {printable(finding.remedy)}", Tone.DIM)] if finding.remedy else []
        if retry_key and finding.check == DEAD_LETTERS:
            advice = [Span("; ", Tone.DIM), Span(retry_key, Tone.KEY), Span(" retries them")]

        shown = line((mark + text, tone), *advice)
        if call := finding.running_call:  # the card of its processor may show another task
            yield Item(shown, "call", call, finding.network, document={"status": "running"})
            continue

        yield Item(
            shown,
            finding.kind,
            finding.name,
            finding.network,
            "" if finding.kind else _VIEWS.get(finding.check, ""),
            _document(overview, finding),
            finding.processor if finding.kind != "call" else "",
        )
    yield from _others(len(overview.findings), "")


def _document(overview: Overview, finding: Finding) -> dict[str, object]:
    """Return the values of the object of a finding that actions need."""
    if finding.kind == "agent":
        for agent in overview.agents:
            if agent.name == finding.name:
                return {"desired": str(agent.requested_status)}

    if finding.kind == "processor":
        for processor in overview.processors:
            if (processor.network, processor.name) == (finding.network, finding.name):
                return {
                    "concurrency": processor.spec.concurrency,
                    "desired": str(processor.requested_status),
                }

    if finding.kind == "call":
        return {"status": "failed"}
    queues = overview.queues if finding.kind == "queue" else ()
    return next(({"ready": queue.ready} for queue in queues if queue.name == finding.name), {})


def staged(changes: Iterable[tuple[str, str]]) -> Iterator[Item]:
    """Yield the staged changes of processors (`network/name`)."""
    for address, text in changes:
        network, name = split_name(address)
        shown = line(
            (f" {address} {text} ", Tone.CHIP), ("  Enter applies, Esc discards", Tone.DIM)
        )
        yield Item(shown, "processor", name, network)


def _size(network: NetworkRow, processors: Sequence[Processor]) -> str:
    """Return the number of the tasks of an App, or else that of its processors."""
    specs = [processor.spec for processor in processors if processor.network == network.name]
    if words_for(specs) == OF_APPS:
        return plural(sum(len(spec.sockets) for spec in specs), "task")
    return plural(network.processors, "processor")


def networks(overview: Overview, width: int) -> list[Item]:
    """Return a line for each network."""
    network_rows = overview.flows
    rows = [
        (
            Span(row.name, Tone.NAME),
            Span(row.status, tone_of("status", row.status)),
            Span(_size(row, overview.processors)),
            Span(f"concurrency {row.running_concurrency} of {row.concurrency}"),
            Span(f"{count(row.waiting)} waiting" if row.waiting else "", Tone.WAITING),
            Span(f"{count(row.dead)} dead" if row.dead else "", Tone.BAD),
        )
        for row in network_rows[:MOST]
    ]

    return [
        Item(text, "network", row.name, document={"dead": row.dead})
        for text, row in zip(_aligned(rows, width, (3, 2, 4)), network_rows, strict=False)
    ] + _others(len(network_rows), "networks") or [Item(line(("no networks", Tone.DIM)))]


def _others(count: int, view: str) -> list[Item]:
    """Return the last line of a panel, which opens the view of all, if it has too many objects."""
    text = f"{count - MOST:,} more are neither listed nor searched here"
    return [Item(line((text, Tone.NOTE)), view=view, is_cut=True)] if count > MOST else []


def queues(overview: Overview, width: int) -> list[Item]:
    """Return a line for each queue in which messages wait, the most urgent first."""
    rows = [_queue(queue) for queue in overview.queues[:MOST]]
    empty_text = "no messages waiting" if overview.broker else "the broker does not respond"
    return [
        Item(text, "queue", queue.name, queue.network, document={"ready": queue.ready})
        for text, queue in zip(_aligned(rows, width, (2, 4, 3)), overview.queues, strict=False)
    ] + _others(len(overview.queues), "queues") or [Item(line((empty_text, Tone.DIM)))]


def _queue(queue: QueueRates) -> tuple[Span, ...]:
    is_dead = queue.role == "dead"
    if is_dead:
        tone = Tone.BAD
    elif queue.status:
        tone = Tone.WARN
    else:
        tone = Tone.WAITING

    noun = queue.role if queue.role in ("dead", "left") else "waiting"
    rates = outlook = ""
    if not is_dead and queue.in_rate is not None and queue.out_rate is not None:
        rates = f"{count(round(queue.in_rate, 1))}/s in, {count(round(queue.out_rate, 1))}/s out"

    if queue.is_paused:
        outlook = "paused"
    elif queue.status and not is_dead:
        outlook = ALL_BUSY if queue.reason.startswith(ALL_BUSY) else NO_CONSUMER
    elif queue.awaited:
        outlook = f"for {queue.awaited}"
    elif queue.seconds:
        end = "full" if queue.trend == "+" else "empty"
        outlook = f"{end} in {duration(float(int(queue.seconds)) or 1.0)}"

    delayed = f"{count(queue.delayed):>4} delayed" if queue.delayed else ""
    waiting = Span(f"{count(queue.waiting or 0):>4} {noun}", tone)
    return (
        Span(queue.name, Tone.NAME),
        waiting if queue.waiting else Span(delayed, Tone.DIM),
        Span(rates),
        Span(outlook, Tone.DIM if outlook.startswith(("empty", "for ")) else Tone.WARN),
        Span(delayed.lstrip() if queue.waiting else "", Tone.DIM),
    )


def hosts(agents: Sequence[Agent], cpu: Mapping[str, Values], width: int) -> list[Item]:
    """Return a line for each host; its CPU has a history if `cpu` has one, else a gauge."""
    cells = max(0, min(24, (width - max((size(a.name) for a in agents), default=0) - 34) // 2))
    rows = [
        _host(agent, cpu.get(agent.name, ()), cells if cells > 3 else 0) for agent in agents[:MOST]
    ]
    return [
        Item(text, "agent", agent.name, document={"desired": str(agent.requested_status)})
        for text, agent in zip(_aligned(rows, width, (5, 4)), agents, strict=False)
    ] + _others(len(agents), "hosts") or [
        Item(line(("no hosts; start one with ", Tone.DIM), ("flowctl up -d", Tone.KEY)))
    ]


def _host(agent: Agent, cpu: Values, cells: int) -> tuple[Span, ...]:
    resources = agent.resources
    used = (
        100.0 - 100.0 * resources.memory_available / resources.memory_total
        if resources.memory_total
        else 0
    )

    history = [*dropwhile(lambda value: value is None, cpu)]
    bars = (
        charts.sparkline(history, cells, top=100.0)
        if history
        else _bar(resources.cpu_percent, cells)
    )

    return (
        Span(agent.name, Tone.NAME),
        Span(str(agent.status), tone_of("status", agent.status)),
        Span(f"CPU {resources.cpu_percent:3.0f}%"),
        Span(bars if cells else "", tone_of_load(resources.cpu_percent)),
        Span(f"mem {used:3.0f}%"),
        Span(_bar(used, cells), tone_of_load(used)),
    )


def _bar(percent: float, cells: int) -> str:
    return ("■" * round(cells * min(100.0, percent) / 100)).ljust(cells, "·")


def _aligned(rows: Sequence[Sequence[Span]], width: int, optional: Sequence[int]) -> list[Line]:
    """Return cells in columns.

    If they do not fit, the `optional` ones are omitted in order, and then the first is shortened.
    """
    widths = [max(size(cell.text) for cell in column) for column in zip(*rows, strict=True)]

    def excess() -> int:
        return sum(cells + 2 for cells in widths if cells) - 2 - width

    if rows:
        for index in optional:
            if excess() > max(0, widths[0] - 24):
                widths[index] = 0
        widths[0] = max(min(widths[0], 6), widths[0] - max(0, excess()))
    return [
        line(
            *(
                (pad(elide(text, cells), cells + 2), tone)
                for (text, tone), cells in zip(row, widths, strict=True)
                if cells
            )
        )
        for row in rows
    ]


def with_present_backlog(chart: Chart, overview: Overview) -> Chart:
    """Return the chart of waiting calls, ending with the present numbers instead of a sample."""
    if not overview.broker:
        return chart
    present = {
        "waiting": count_backlog(overview.queues),
        "dead letters": sum(row.dead or 0 for row in overview.flows),
    }
    series = [Series(old.name, (*old.values[:-1], present[old.name])) for old in chart.series]
    return structs.replace(chart, series=tuple(series))


def chart_below(chart: Chart | None, width: int, height: int, *, ascii_only: bool) -> list[Line]:
    """Return a chart for the lines that a list leaves free; nothing if they are too few."""
    if chart is None or not chart.series or height < 2:
        return []
    gap = [] if height == charts.LEAST_HEIGHT else [EMPTY]
    return [*gap, *charts.draw(chart, width, height - len(gap), ascii_only=ascii_only)]
