"""The panel about the selection in a graph: its state, remedies with keys, and facts. Pure.

A `Note` states a problem or the state, with the keys that help; the facts are labels with values,
and empty ones are left out. `numbers` are the measurements of the selection. `limit` is the
bottleneck of the network, and `sides` are the two versions during a rollout.
"""

import statistics
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from flowctl.base.text.formatting import duration, one_line, plural, printable, time_of_day
from flowctl.base.text.short_numbers import rate
from flowctl.features.graph.drawing import cards
from flowctl.features.graph.drawing.labels import span
from flowctl.features.monitoring.rules.bottleneck import Limit
from flowctl.features.monitoring.rules.build import DELAY
from flowctl.features.monitoring.rules.live import SILENT, STALLED, PlugLive, ProcessorLive
from flowctl.features.monitoring.rules.tasks import task_names
from flowctl.features.monitoring.services.flow_graphs import SPAN, Reading, gathering_sockets
from flowctl.model.addresses import processor_of
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.calls.waits import Wait
from flowctl.model.cluster.evidence import Side, Sides
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.model.networks.flow import (
    Plug,
    Processor,
    Socket,
    Source,
    SourceKind,
    Topology,
    join_text,
    on_failure_text,
    schedule_text,
)
from flowctl.model.summaries import Activity, Trend
from flowctl.output.render.basics.boxes import beside, fit
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.targets import Target
lazy from flowctl.planning import socket_state

Keys = Callable[[str], str]
"""Returns the key of an action by its ID; empty if the action is not available."""
_LABEL = 12
_TWO_COLUMNS = 72
_MOST_PRESSES = 3


class Note(NamedTuple):
    """A statement, and what to do about it."""

    sign: str
    text: str
    tone: Tone
    advice: str = ""
    keys: Sequence[tuple[str, str]] = ()


def _obstacle_note(
    sign: str, finding: Finding, tone: Tone, keys: Sequence[tuple[str, str]] = ()
) -> Note:
    """Return the note for a finding; keys replace its remedy."""
    return Note(sign, finding.text, tone, "" if keys else finding.remedy, keys)


@dataclass(frozen=True)
class Selected:
    """The selected object, with all that is known about it."""

    target: Target
    topology: Topology
    reading: Reading
    activity: Activity | None
    key: Keys
    now: datetime

    def lines(self, width: int) -> list[Line]:
        """Return the notes, wrapped, and then the facts."""
        name = self.target.name
        plug = next((plug for plug in self.topology.plugs if plug.name == name), None)
        owner = self.target.processor
        processor = next(
            (record for record in self.topology.processors if record.name == owner), None
        )
        numbers = self.reading.overlay.of(name)

        if self.target.kind == "plug" and plug:
            plug_numbers = self.reading.overlay.plugs.get(name, PlugLive())
            notes = [self._plug_note(plug, plug_numbers)]
            facts = [
                ("from", Span(self._names(plug.spec.source), Tone.NAME)),
                ("to", Span(self._names(plug.spec.target), Tone.NAME)),
                *_plug_facts(plug, plug_numbers),
            ]
        elif self.target.kind != "network" and processor and numbers:
            notes = [*self._notes(processor, numbers)]
            facts = [*self._facts(processor, numbers)]
        else:
            return []

        notes += self._other_notes(name if self.target.kind != "plug" else "")
        return [*note_lines(notes, width), EMPTY, *_fact_lines(facts, width)]

    def _keys(self, *hints: tuple[str, str]) -> list[tuple[str, str]]:
        return [
            (self.key(action), description) for action, description in hints if self.key(action)
        ]

    def _processor_keys(self, action: str, description: str, command: str) -> list[tuple[str, str]]:
        """Return the key of an action on processors; on the card of a socket, its command."""
        keys = self._keys((action, description))
        return [(f":{command}", description)] if keys and self.target.kind == "socket" else keys

    def _notes(self, processor: Processor, numbers: ProcessorLive) -> Iterator[Note]:
        notes = [*self._obstacles(processor), *self._failures(numbers)]
        if numbers.status in (SILENT, STALLED):
            notes.insert(0, Note("✗", numbers.finding, Tone.BAD))

        limit = self.reading.limit
        if limit and self._is_about(limit) and numbers.status != STALLED:
            notes.append(self._bottleneck(processor, limit))
        if numbers.incomplete:
            notes.append(self._incomplete(numbers))
        if numbers.is_task and numbers.waiting and not numbers.limiting:
            notes.append(Note("◇", f"{plural(numbers.waiting, 'call')} waiting", Tone.WAITING))

        if sides := self.reading.overlay.processors[processor.name].sides:
            notes.insert(0, _canary(sides))
        notes += map(self._wait, numbers.waits)

        if not notes:
            state = cards.state(numbers)
            keeps_up = "Keeps up" if numbers.rate else cards.without_rate(numbers).capitalize()
            text = keeps_up if state.role is cards.Role.GOOD else state.wordings[0].capitalize()
            notes.append(Note(state.sign, text, Tone(state.role)))

        yield from notes
        if numbers.lock:
            yield Note("◆", numbers.lock, Tone.PLAIN)

    def _incomplete(self, numbers: ProcessorLive) -> Note:
        noun = "incomplete gather" if numbers.gathers else "incomplete join"
        cause = "a value is slower" if numbers.gathers else "another branch is slower"
        text = f"{plural(numbers.incomplete, noun)}: {cause}, or failed"
        return Note("◌", text, Tone.WAITING, "", self._keys(("graph.next", "next problem")))

    @cached_property
    def _task_names(self) -> dict[str, str]:
        return task_names(self.topology)

    def _names(self, *sockets: str) -> str:
        return ", ".join(self._task_names.get(socket, socket) for socket in dict.fromkeys(sockets))

    def _is_about(self, limit: Limit) -> bool:
        """Return whether the selection is the bottleneck, or a task that shares it evenly."""
        name = self.target.name
        if limit.socket:
            return name in (limit.processor, limit.socket)
        return self.target.processor == limit.processor

    def _wait(self, wait: Wait) -> Note:
        text = wait.sentence(self.now, with_socket=self.target.name != wait.socket)
        view = ":approvals" if wait.reason == HoldReason.APPROVAL else ":waits"
        return Note("◌", text, Tone.WAITING, "", [(view, "list them")])

    def _obstacles(self, processor: Processor) -> Iterator[Note]:
        for name, held in socket_state.held_sockets(processor).items():
            if self.target.name in (name, processor.name):
                has_key = self.target.name == name and held.traits.ends_on_resume
                keys = self._keys(("socket.resume", "resume")) if has_key else []
                yield _obstacle_note("‖", held.finding, Tone.WARN, keys)
        obstacle = socket_state.main_obstacle(processor, among=socket_state.BLOCKS)
        if obstacle is None:
            return
        if obstacle.finding.is_failure:
            keys = self._keys(("look.logs", "logs"), ("look.edit", "edit"))
            yield _obstacle_note("✗", obstacle.finding, Tone.BAD, keys)
        elif obstacle.traits.ends_on_resume:
            keys = self._processor_keys("processor.resume", "resume", f"resume {processor.name}")
            yield _obstacle_note("‖", obstacle.finding, Tone.WARN, keys)
        else:
            sign = "‖" if obstacle.reason in socket_state.SUSPENSIONS else "○"
            yield _obstacle_note(sign, obstacle.finding, Tone.WARN)

    def _failures(self, numbers: ProcessorLive) -> Iterator[Note]:
        if numbers.dead_letters:
            text = plural(numbers.dead_letters, "dead letter")
        elif numbers.failures:
            text = f"{plural(numbers.failures, 'call')} failed in the last {duration(SPAN)}"
        elif numbers.failed_runs:
            text = f"{plural(numbers.failed_runs, 'run')} failed here in the last minute"
        else:
            if numbers.has_failing_attempts:
                advice = "They are retried or caught, so their calls have not failed."
                yield Note("✗", "Most attempts fail", Tone.BAD, advice, [])
            return
        keys = self._keys(("look.failures", "traceback and input"))
        yield Note("✗", text, Tone.BAD, "", [*keys, *retry_hint(self.target, self.key)])

    def _bottleneck(self, processor: Processor, limit: Limit) -> Note:
        missing_concurrency = limit.concurrency - processor.spec.concurrency
        keys = []
        if 0 < missing_concurrency <= _MOST_PRESSES and self.key("stage.more"):
            presses = " ".join(
                [*[self.key("stage.more")] * missing_concurrency, self.key("look.open")]
            )
            keys = [(presses, f"scale to {limit.concurrency}")]
        elif missing_concurrency > 0:
            command = f"scale {processor.name}={limit.concurrency}"
            keys = self._processor_keys("processor.scale", "set the concurrency", command)
        advice = limit.advice and f"{limit.advice[0].upper()}{limit.advice[1:]}."
        is_shared = self.target.kind == "socket" and not limit.socket
        title = f"Processor {processor.name} is the bottleneck" if is_shared else "Bottleneck"
        return Note("▲", f"{title}: {limit.reason}", Tone.WARN, advice, keys)

    def _plug_note(self, plug: Plug, plug_numbers: PlugLive) -> Note:
        if plug_numbers.delay and not plug_numbers.has_backlog:
            keys = (
                self._keys(("look.messages", "show the messages")) if plug_numbers.delayed else []
            )
            return Note(
                DELAY, f"{plural(plug_numbers.delayed, 'message')} delayed", Tone.PLAIN, "", keys
            )

        if not plug_numbers.has_backlog:
            flows = bool(plug_numbers.in_rate or plug_numbers.out_rate)
            return Note("●", "Messages pass at once" if flows else "Idle", Tone.GOOD)

        trend = {Trend.GROWING: ", growing", Trend.SHRINKING: ", shrinking"}.get(
            plug_numbers.trend, ""
        )
        full = plug_numbers.fills_in
        empty = plug_numbers.drains_in
        until = f"; full in {span(full)}" if full is not None else ""
        until = until or (f"; empty in {span(empty)}" if empty else "")

        target = plug.spec.target
        advice = f"They wait for {self._task_names.get(target) or processor_of(target)}."
        keys = self._keys(("look.messages", "show the messages"))
        return Note(
            "◇", f"{plug_numbers.waiting:,} waiting{trend}{until}", Tone.WAITING, advice, keys
        )

    def _other_notes(self, card: str) -> Iterator[Note]:
        if not self.reading.broker:
            yield Note("✗", "The broker does not respond: depths are unknown", Tone.BAD)
        overlay = self.reading.overlay
        is_task = self.target.kind == "socket"
        numbers = overlay.sockets if is_task else overlay.processors
        dead = [
            name
            for name, plug_numbers in numbers.items()
            if plug_numbers.dead_letters and name != card
        ]
        if dead:
            keys = self._keys(("graph.next", "next problem"))
            yield Note("✗", f"{self._names(dead[0])} has dead letters", Tone.DIM, "", keys)
        if (limit := self.reading.limit) and not (card and self._is_about(limit)):
            cause = (is_task and limit.socket) or limit.processor
            keys = self._keys(("graph.bottleneck", "show why"))
            yield Note("▲", f"{self._names(cause)} limits the flow", Tone.DIM, "", keys)

    def _facts(self, processor: Processor, numbers: ProcessorLive) -> Iterator[tuple[str, Span]]:
        spec = processor.spec
        activity = self.activity

        yield from _load(processor, numbers)
        yield "calls", Span(f"{rate(numbers.rate)}/s" if numbers.rate else "", Tone.OUT)
        yield "duration", Span(_durations(activity), Tone.TIME)
        if sides := numbers.sides:
            yield from (("old version", _side(sides.old)), ("new version", _side(sides.new)))
        for label in ("waiting", "retrying", "delayed"):
            yield label, Span(f"{getattr(numbers, label) or '':}", Tone.WAITING)

        yield "hosts", Span(", ".join(activity.agents) if activity else "", Tone.NAME)
        yield "code", Span(f"network {spec.network}" if spec.network else _source(spec.source))
        if version := activity.version if activity else None:
            since = f"{time_of_day(version.at, self.now)} by {version.who}"
            yield "version", Span(f"{version.network}@{version.version}, {since}")
        yield "description", Span(one_line(spec.description, 200))
        yield "timeout", Span(duration(spec.timeout) if spec.timeout else "")
        yield "rate limit", Span(f"{rate(numbers.rate_limit)}/s" if numbers.rate_limit else "")

        name = self.target.name
        sockets = [
            socket for socket in self.topology.sockets if name in (socket.name, socket.processor)
        ]
        yield from self._connections(sockets)

    def _connections(self, sockets: Sequence[Socket]) -> Iterator[tuple[str, Span]]:
        names = {socket.name for socket in sockets}
        plugs = [p.spec for p in self.topology.plugs]
        inbound = [plug for plug in plugs if plug.target in names]
        if self.target.kind != "socket":
            label = "tasks" if self._task_names else "sockets"
            yield label, Span(", ".join(socket.spec.name for socket in sockets), Tone.NAME)
        for socket in sockets:
            yield "schedule", Span(schedule_text(socket.spec.schedule))
            is_fed = any(plug.argument and plug.target == socket.name for plug in inbound)
            if is_fed or socket.spec.join.field:
                gathers = socket.name in gathering_sockets(self.topology)
                yield "gather" if gathers else "join", Span(join_text(socket.spec))
        pairs = [(plug.source, plug.target) for plug in plugs]
        lines = [*pairs, *self.topology.sends, *self.topology.catches]
        yield "from", Span(self._names(*(one for one, two in lines if two in names)), Tone.NAME)
        yield "to", Span(self._names(*(two for one, two in lines if one in names)), Tone.NAME)


def _load(processor: Processor, numbers: ProcessorLive) -> Iterator[tuple[str, Span]]:
    """Return the concurrency of a processor and its use, or the part of it that a task uses."""
    used = "" if numbers.utilisation is None else f"{numbers.utilisation:.0%}"
    if numbers.is_task:
        yield "processor", Span(f"{processor.name}, concurrency {numbers.desired}")
        yield "share", Span(used and f"{used} of its time")
    else:
        running = "?" if numbers.running is None else numbers.running
        busy = used and f", {used} busy"
        yield "concurrency", Span(f"{running} of {numbers.desired}{busy}")


def _canary(sides: Sides) -> Note:
    text = f"Canary @{sides.new.version} gets {sides.new.share:g}% of the runs"
    if sides.status == RolloutState.UNDECIDED:
        return Note("▲", f"{text} and is undecided", Tone.WARN, "", [(":rollouts", "decide")])
    text += f"; {sides.progress:.0%} of the evidence for a promotion"
    return Note("◇", text, Tone.WAITING, "", [(":rollouts", "promote or abort")])


def _side(side: Side) -> Span:
    median = "" if side.median is None else f", p50 {duration(side.median)}"
    return Span(f"@{side.version}: {side.failed:,} of {side.calls:,} failed{median}")


def retry_hint(target: Target, key: Keys) -> list[tuple[str, str]]:
    """Return the key that retries all dead letters of a card, if it has any."""
    retry_key = key("queue.requeue")
    if retry_key and target.kind == "processor":
        retry_key = key("processor.retry")
    dead = target.document.get("dead")
    if not (retry_key and dead):
        return []
    return [(retry_key, f"retry all {dead:,}" if dead > 1 else "retry")]


def hint_lines(keys: Sequence[tuple[str, str]], width: int) -> list[Line]:
    """Return keys with their descriptions; none is split between lines."""
    lines: list[Line] = []
    for key, description in keys:
        spans = Span(key, Tone.KEY), Span(f" {description}")
        if lines and len(f"{lines[-1].text}   {key} {description}") <= width:
            lines[-1] = Line((*lines[-1].spans, Span("   "), *spans))
        else:
            lines += wrap_words(Line(spans), width)
    return lines


def note_lines(notes: Sequence[Note], width: int) -> Iterator[Line]:
    """Yield each note with its advice and its keys, wrapped."""
    room = max(8, width - 2)
    for note in notes:
        rows = wrap_words(line((printable(note.text), note.tone)), room)
        if note.advice:
            rows += wrap_words(line((printable(note.advice), Tone.STRONG)), room)
        rows += hint_lines(note.keys, room)
        for number, row in enumerate(rows):
            yield line(("  " if number else f"{note.sign} ", note.tone), *row.spans)


def _fact_lines(facts: Sequence[tuple[str, Span]], width: int) -> list[Line]:
    """Return the facts that have a value; in two columns if there is room."""
    column = (width - 2) // 2 if width >= _TWO_COLUMNS else width
    blocks = [
        [
            line((("" if number else label).ljust(_LABEL), Tone.DIM), *row.spans)
            for number, row in enumerate(
                wrap_words(line((printable(text), tone)), max(8, column - _LABEL))
            )
        ]
        for label, (text, tone) in facts
        if text
    ]
    if column == width:
        return [row for block in blocks for row in block]
    left, right = ([row for block in blocks[side::2] for row in block] for side in (0, 1))
    return beside([fit(row, column + 2) for row in left], right)


def _plug_facts(plug: Plug, plug_numbers: PlugLive) -> Iterator[tuple[str, Span]]:
    spec = plug.spec
    yield "in", Span(f"{rate(plug_numbers.in_rate)}/s", Tone.IN)
    yield "out", Span(f"{rate(plug_numbers.out_rate)}/s", Tone.OUT)
    yield "carries", Span(f"route {spec.route}" if spec.route else f"each {spec.kind}")
    yield "argument", Span(spec.argument)
    yield "delay", Span(spec.delay.text)
    yield "gathers", Span(spec.gather)
    yield "on failure", Span(on_failure_text(spec))
    yield "limit", Span(plural(plug_numbers.limit, "message") if plug_numbers.limit else "")


def _durations(activity: Activity | None) -> str:
    calls = activity.calls if activity else ()
    seconds = [call.duration for call in calls if call.duration is not None]
    if not seconds:
        return ""
    return f"p50 {duration(statistics.median(seconds))}, max {duration(max(seconds))}"


def _source(source: Source) -> str:
    if source.kind is SourceKind.GIT:
        return f"{source.module} @ {source.commit[:7] or source.ref or 'HEAD'}"
    return "in the recipe" if source.code else source.module or " ".join(source.command)
