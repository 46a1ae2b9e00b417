"""The overview of the cluster as lines: problems first, each linked to its object. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent
from flowctl.model.states import AgentStatus
from flowctl.model.summaries import Overview, QueueRates, Values
from flowctl.planning.findings import ALL_BUSY, DEAD_LETTERS, NO_CONSUMER
from flowctl.render.basics.charts import gauge, sparkline
from flowctl.render.basics.lines import EMPTY, Line, line
from flowctl.render.basics.listing import cut, elide
from flowctl.render.basics.tones import Tone, tone_of, tone_of_load
from flowctl.text.formatting import age, count, duration, percent, plural

_SPARK = 24
"""Cells of a small chart."""
_QUEUES = 5
_MORE = 12
_VIEWS = {
    "broker": "queues",
    "scheduler": "schedulers",
    "agents": "hosts",
    "transactions": "events",
}
"""The view to open for each check, if its finding is not about one object."""
_ROOMY = 66
"""The minimum width at which the number of processors is shown."""


@dataclass(frozen=True)
class Item:
    """A line, linked to an object or a view if it has a kind or a view."""

    line: Line
    kind: str = ""
    name: str = ""
    network: str = ""
    view: str = ""
    document: Mapping[str, object] = field(default_factory=dict, compare=False)
    key: str = ""
    """Its identity, which keeps the cursor on it: unique, although an object may be on several lines."""

    @property
    def leads(self) -> bool:
        """Whether it is linked."""
        return bool(self.kind or self.view)

    @property
    def is_fault(self) -> bool:
        """Whether it is linked to a problem."""
        return self.leads and any(span.tone in (Tone.BAD, Tone.WARN) for span in self.line.spans)


def items(
    overview: Overview,
    width: int,
    staged: Sequence[tuple[str, str]] = (),
    requeue_key: str = "",
    *,
    hosts: bool = True,
) -> list[Item]:
    """Return the lines. `staged` are processors (`network/name`) with their staged changes, `requeue_key`
    requeues dead letters, if the user may. `hosts`: whether the user may see them."""
    sections = {
        "problems": _findings(overview, width, requeue_key),
        "staged": _staged_items(staged),
        "calls": _calls(overview, width),
        "networks": _flows(overview, width),
        "queues": _queues(overview, width),
        "hosts": _hosts(overview, width) if hosts else (),
        "scheduler": _leader(overview),
    }
    return [item for name, section in sections.items() for item in _with_keys(name, section)]


def _with_keys(section: str, found: Iterable[Item]) -> Iterator[Item]:
    """Give the items of a section their keys; an object with several problems is numbered."""
    seen: Counter[str] = Counter()
    for item in found:
        about = f"{section} {item.kind} {item.network}/{item.name} {item.view}"
        seen[about] += 1
        yield replace(item, key=f"{about} {seen[about]}")


def filter_items(found: Sequence[Item], text: str) -> list[Item]:
    """Return the linked items that contain a text; all items if it is empty."""
    if not text:
        return list(found)
    needle = text.lower()
    return [item for item in found if item.leads and needle in item.line.text.lower()]


def summary(overview: Overview, *, hosts: bool = True) -> str:
    """Return a summary that begins with the problems, since its end may be cut."""
    serving = sum(agent.status is AgentStatus.RUNNING for agent in overview.agents)
    bad = overview.failures
    state = f"{plural(bad, 'problem')}" if bad else "no problems"
    up = f"{serving} of {plural(len(overview.agents), 'host')} up | " if hosts else ""
    return (
        f"{state} | concurrency {sum(flow.running_concurrency for flow in overview.flows)} of "
        f"{sum(flow.concurrency for flow in overview.flows)} | "
        f"{up}{plural(len(overview.flows), 'network')}"
    )


def _head(title: str, note: str = "") -> Iterator[Item]:
    yield Item(EMPTY)
    yield Item(line((title, Tone.HEAD), (f"  {note}" if note else "", Tone.DIM)))


def _findings(overview: Overview, width: int, requeue_key: str) -> Iterator[Item]:
    if not overview.findings:
        yield Item(line(("✓ ", Tone.GOOD), ("No problems found.", Tone.GOOD)))
        return
    found = sorted(overview.findings, key=lambda finding: not finding.is_failure)
    for finding in found[:_MORE]:
        mark, tone = ("! ", Tone.BAD) if finding.is_failure else ("· ", Tone.WARN)
        yield Item(
            line((mark, tone), (_finding_text(finding, width - 2, requeue_key), tone)),
            finding.kind, finding.name, finding.network,
            "" if finding.kind else _VIEWS.get(finding.check, ""), _document(overview, finding),
        )  # fmt: skip
    if len(found) > _MORE:
        yield Item(line((f"  and {len(found) - _MORE} more", Tone.DIM)), view="flows")


def _finding_text(finding: Finding, width: int, requeue_key: str) -> str:
    """Return a finding in one line, with its remedy if that fits."""
    text = (finding.text + finding.details).partition("\n")[0]
    has_key = requeue_key and finding.check == DEAD_LETTERS
    remedy = f"{requeue_key} requeues them" if has_key else finding.remedy
    whole = f"{text}; {remedy}" if remedy else text
    return cut(whole if len(whole) <= width else text, width, "error")


def _document(overview: Overview, finding: Finding) -> dict[str, object]:
    """Return the values of the object of a finding that actions need."""
    for agent in overview.agents if finding.kind == "agent" else ():
        if agent.name == finding.name:
            return {"requested_status": str(agent.requested_status)}
    for processor in overview.processors if finding.kind == "processor" else ():
        if (processor.network, processor.name) == (finding.network, finding.name):
            return {
                "cpus": processor.spec.concurrency,
                "requested_status": str(processor.requested_status),
            }
    queues = overview.queues if finding.kind == "queue" else ()
    return next(({"ready": queue.ready} for queue in queues if queue.name == finding.name), {})


def _staged_items(staged: Sequence[tuple[str, str]]) -> Iterator[Item]:
    if staged:
        yield from _head("Staged", "Enter applies, Esc discards")
    for address, text in staged:
        network, _, name = address.rpartition("/")
        yield Item(line("  ", (f" {address} {text} ", Tone.CHIP)), "processor", name, network)


def _calls(overview: Overview, width: int) -> Iterator[Item]:
    minutes = duration(60 * overview.minutes)
    yield from _head("Calls", f"per second, last {minutes}")
    for title, values, tone in (
        ("ended", overview.calls, Tone.NOTE),
        ("failed", overview.failed, Tone.BAD),
    ):
        latest = next((value for value in reversed(values) if value is not None), None)
        room = max(0, min(60, width - 24))
        if latest is None:
            placeholder = "no data; the scheduler measures this" if title == "ended" else "-"
            yield Item(line(f"  {title:<7}", (placeholder, Tone.DIM)), view="calls")
            continue
        tone = tone if latest or title == "ended" else Tone.DIM
        rate = f"{count(round(latest / 60, 1))}/s"
        view = "errors" if title == "failed" else "calls"
        yield Item(
            line(f"  {title:<7}", (f"{rate:>8}  ", tone), sparkline(values, room)), view=view
        )


def _flows(overview: Overview, width: int) -> Iterator[Item]:
    yield from _head("Networks")
    if not overview.flows:
        hint = "  none; open this line to build one in the graph, or run `flowctl apply RECIPE`"
        yield Item(line((hint, Tone.DIM)), view="graph")
    size = _size((flow.name for flow in overview.flows), width)
    for flow in overview.flows:
        waits = "?" if flow.ready is None else count(flow.ready)
        dead = ("", Tone.DIM) if not flow.dead else (f"  {count(flow.dead)} dead", Tone.BAD)
        many = f"  {plural(flow.processors, 'processor'):<13}" if width >= _ROOMY else ""
        shown = line(
            "  ", (elide(flow.name, size).ljust(size), Tone.NAME),
            (f"  {flow.status:<8}", tone_of("status", flow.status)), many,
            f"  conc. {f'{flow.running_concurrency} of {flow.concurrency}':>8}",
            f"  {waits:>5} waiting", dead,
        )  # fmt: skip
        yield Item(shown, "network", flow.name)


def _queues(overview: Overview, width: int) -> Iterator[Item]:
    if not overview.broker:
        yield from _head("Fullest queues", "the broker does not respond")
        return
    if not overview.queues:
        yield from _head("Fullest queues", "no messages waiting")
        return
    yield from _head("Fullest queues")
    shown = overview.queues[:_QUEUES]
    size = _size((level.name for level in shown), width)
    for level in shown:
        yield Item(
            _queue(level, size, width),
            "queue",
            level.name,
            level.network,
            document={"ready": level.ready},
        )


def _queue(queue: QueueRates, size: int, width: int) -> Line:
    dead = queue.role == "dead"
    tone = Tone.BAD if dead else Tone.WARN if queue.status else Tone.NOTE
    unread = ALL_BUSY if queue.reason.startswith(ALL_BUSY) else NO_CONSUMER
    why = "  dead letters" if dead else f"  {unread}" if queue.status else ""
    rates = ""
    if not dead and queue.in_rate is not None and queue.out_rate is not None:
        rates = f"  {_rate(queue.in_rate):>7} in {_rate(queue.out_rate):>7} out"
    end = "full" if queue.trend == "+" else "empty"
    until = f"  {end} in {duration(float(int(queue.seconds)) or 1.0)}" if queue.seconds else ""
    pieces = [
        (f"  {elide(queue.name, size):<{size}}", Tone.NAME),
        (f"  {count(queue.held):>5} waiting", tone),
        (f" ({count(queue.delayed)} delayed)" if queue.delayed else "", Tone.DIM),
        (why, tone),
        (rates, Tone.PLAIN),
        (until, Tone.WARN if end == "full" else Tone.DIM),
    ]
    return line(*_fitting_pieces(pieces, width))


def _fitting_pieces(pieces: Sequence[tuple[str, Tone]], width: int) -> Iterator[tuple[str, Tone]]:
    """Yield the pieces that fit, uncut."""
    for text, tone in pieces:
        if len(text) <= width:
            width -= len(text)
            yield text, tone


def _rate(value: float) -> str:
    return f"{count(round(value, 1))}/s"


def _hosts(overview: Overview, width: int) -> Iterator[Item]:
    yield from _head("Hosts")
    if not overview.agents:
        yield Item(line(("  none; start one with `flowctl up -d`", Tone.DIM)))
    size = _size((agent.name for agent in overview.agents), width)
    for agent in overview.agents:
        yield Item(
            _host(agent, overview.cpu.get(agent.name, ()), size, width), "agent", agent.name,
            document={"requested_status": str(agent.requested_status)},
        )  # fmt: skip


def _host(agent: Agent, cpu: Values, size: int, width: int) -> Line:
    found = agent.resources
    used = 100.0 - 100.0 * found.memory_available / found.memory_total if found.memory_total else 0
    spare = width - size - 50
    return line(
        "  ", (elide(agent.name, size).ljust(size), Tone.NAME),
        (f"  {agent.status:<8}", tone_of("status", agent.status)),
        "  cpu ", (gauge(found.cpu_percent, 100, 8), tone_of_load(found.cpu_percent)),
        f" {percent(found.cpu_percent, 100):>4}",
        f"  load {found.load:>4.1f}",
        "  mem ", (f"{used:>3.0f}%", tone_of_load(used)),
        (f"  {sparkline(cpu, min(_SPARK, spare), top=100.0)}" if spare > 6 else "", Tone.DIM),
    )  # fmt: skip


def _leader(overview: Overview) -> Iterator[Item]:
    yield from _head("Scheduler")
    lease = overview.leader
    if lease is None:
        yield Item(line("  ", ("no leader", Tone.BAD)), view="schedulers")
        return
    ends = age(lease.expires_at, overview.at)
    shown = line(
        "  ",
        (lease.holder, Tone.NAME),
        f" is the leader, term {lease.term}",
        (f"  lease ends {ends}", Tone.DIM),
    )
    yield Item(shown, "scheduler", lease.holder)


def _size(names: Iterator[str] | Sequence[str], width: int) -> int:
    return max(8, min(max(map(len, names), default=8), width // 2 - 8))
