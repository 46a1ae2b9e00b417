"""Details of one object as a sheet or as YAML, and the output of a command."""

import sys
from collections.abc import Iterator, Sequence
from datetime import datetime
from math import ceil
from typing import Any, NamedTuple

from flowctl.base.text.formatting import age, clock_time, printable
from flowctl.model.addresses import QueueName, is_dead, network_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.cuts import titled
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.output.presenters.kinds import polled_sheet
from flowctl.output.render.basics import lines as text
from flowctl.output.render.basics.boxes import beside, fit
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.listing import table_lines
from flowctl.output.render.basics.table import Sheet, builtin, single
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.basics.yaml import to_yaml
from flowctl.output.render.calls.callpage import call_lines
from flowctl.output.render.calls.messagepage import message_lines
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Link, Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.textview import TextView
from flowctl.tui.core.view_history import PAGED, ViewLocation
from flowctl.tui.views.queued import find
lazy from flowctl.services.calls import calls, queued
lazy from flowctl.services.repairs import failures

_LEAST_ROWS = 4
_NESTED = ("spec", "source", "resources", "sockets", "processors", "plugs")
"""The fields of a document that consist of further fields."""


class _Letter(NamedTuple):
    message: Message
    queue: QueueName
    failure: Failure | None


class Describe(TextView):
    """Details of one object, or in the tab `yaml` its document. Actions use these values.

    Calls and messages have pages with their inputs and failures; all other objects have a sheet.
    """

    scopes = frozenset({"text", "object"})

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._is_yaml = location.view == "yaml"
        self._about = _about(self)
        self.pager.wrap = self._about.kind in PAGED and not self._is_yaml

        if self._about.kind == "message":
            self.period = 0.0  # reading a queue is expensive for the broker

    @property
    def active_scopes(self) -> frozenset[str]:
        """Add `call` or `message`, which plugins may name."""
        return super().active_scopes | (PAGED & {self._about.kind})

    def reader(self) -> Read:
        """Read the message, all records of the call, or else the sheet."""
        about = self._about
        if about.kind == "message":
            return lambda control: _read_letter(control, about.name)

        if about.kind == "call" and not self._is_yaml:
            return lambda control: queued.records(control, calls.find(control, about.name))

        return lambda control: polled_sheet(control, about.kind, about.address)

    def lines(self, value: Any) -> Sequence[Line]:
        """Return the page, the sheet, or the document without its empty fields."""
        if isinstance(value, _Letter):
            return message_lines(value.message, value.queue, self.main_screen.now(), value.failure)

        if isinstance(value, CallRecords):
            return call_lines(value, self.main_screen.words)

        if self._is_yaml:
            notes = [f"# {cut.note}" for cut in value.cuts]
            return [*map(yaml_line, notes + to_yaml(_filled(single(value))).splitlines())]

        return [*sheet_lines(value, self.pager.size.width - 1)]

    def on_resize(self) -> None:
        """Arrange the properties for the new width."""
        if isinstance(self.reading.value, Sheet):
            self.call_after_refresh(self.show, self.reading.value, stale=False)

    def heading(self) -> list[Span]:
        """Add for how long, and on which host, a running call has been running."""
        title, *notes = super().heading()
        records = self.reading.value
        is_running = isinstance(records, CallRecords) and records.call.status is CallStatus.RUNNING
        if is_running and self.reading.at:
            notes.insert(0, _running_note(records.call, self.reading.at))

        return [title, *notes]

    def target(self) -> Target:
        """Return the object, as it was read."""
        about = self._about
        value = self.reading.value
        if about.kind == "message":
            queue, _, name = about.name.partition(" ")
            fields = {"queue": queue, "id": name, "run_id": value.message.run_id if value else ""}
            return Target("message", name, network_of(QueueName(queue)), fields)

        if isinstance(value, CallRecords):
            return Target("call", value.call.id, value.call.network, builtin(value.call))

        document = value.document if isinstance(value, Sheet) else {}
        if about.kind == "run" and document:
            document = {**document["run"], "approvals": document["approvals"]}

        return Target(about.kind, about.name, about.network, document)

    def do_enter(self) -> None:
        """Open what the object contains; a call or message is open already."""
        if self._is_yaml or self._about.kind not in PAGED:
            super().do_enter()

    def command(self) -> str:
        """Return the same as a command."""
        about = self._about
        if about.kind == "message":
            return line("flowctl", "queue", "peek", about.name.partition(" ")[0], "--full")

        options = ["-o", "yaml"] if self._is_yaml else []
        return line("flowctl", "show", about.kind, about.address, *options)


def _read_letter(control: Control, queue_and_id: str) -> _Letter:
    """Find a message in its queue; of a dead letter also the failure."""
    queue_name, _, name = queue_and_id.partition(" ")
    queue = QueueName(queue_name)
    failure = failures.of_letter(control, name) if is_dead(queue) else None
    return _Letter(find(control, queue, name), queue, failure)


def _running_note(call: Call, now: datetime) -> Span:
    since = f" for {age(call.started_at, now)}" if call.started_at else ""
    host = f" on {printable(call.agent)}" if call.agent else ""
    return Span(f"  running{since}{host}", Tone.GOOD)


class CommandOutput(TextView):
    """The output of a flowctl command or of another program, which ran once."""

    period = 0.0

    def listen(self) -> None:
        """Wait for the end of the execution; nothing here starts another."""
        assert self.location.execution is not None
        self.location.execution.then(self._deliver)

    def lines(self, value: Any) -> Sequence[Line]:
        """Return the output as lines."""
        return [text.line(printable(row)) for row in value]

    def link(self) -> Link:
        """Nothing is read from the cluster, so nothing can be out of date."""
        return Link.CONNECTED

    def headline(self) -> list[Span]:
        """Show the command immediately."""
        return self.heading()

    def heading(self) -> list[Span]:
        """Begin with whether the command runs, or when it ended."""
        at = self.reading.at
        state = Span(f"ended at {clock_time(at)}  " if at else "running  ", Tone.DIM)
        return [state, *super().heading()]

    def do_refresh(self) -> None:
        """Keep the output: refreshing does not run the command again."""
        self.main_screen.show_message(
            "refreshing does not repeat a command; enter it again to run it again"
        )

    def target(self) -> None:
        """An output has no object."""

    def command(self) -> str:
        """Return the command itself."""
        about = _about(self)
        return about.name if about.kind == "program" else f"flowctl {about.name}"


def _about(view: TextView) -> Target:
    assert view.location.about is not None
    return view.location.about


def _property_lines(properties: Sequence[tuple[str, str]]) -> list[Line]:
    widest = max((len(key) for key, _ in properties), default=0)
    return [
        text.line(
            (f"{key:<{widest}}  ", Tone.DIM),
            (
                printable(value),
                tone_of(key.lower().replace(" ", "_"), "" if value == "-" else value),
            ),
        )
        for key, value in properties
    ]


def _in_columns(properties: Sequence[tuple[str, str]], width: int) -> list[Line]:
    for number in (3, 2):
        rows = max(_LEAST_ROWS, ceil(len(properties) / number))
        parts = [_property_lines(properties[n : n + rows]) for n in range(0, len(properties), rows)]
        if parts and all(size(row.text) + 2 <= width // number for part in parts for row in part):
            *left, last = parts
            return beside(*([fit(row, width // number) for row in part] for part in left), last)
    return _property_lines(properties)


def sheet_lines(shown: Sheet, width: int, table_width: int = sys.maxsize) -> Iterator[Line]:
    """Yield everything about one object; its properties fill `width` in columns."""
    yield from _in_columns(shown.properties, width)
    for title, table in shown.tables:
        yield from (text.EMPTY, text.line((titled(title, table.cuts), Tone.HEAD)))
        rows = (
            table_lines(table, table_width - 2) if table.rows else [text.line(("none", Tone.DIM))]
        )
        yield from (text.line("  ", *row.spans) for row in rows)
    for title, body in shown.texts:
        yield from (text.EMPTY, text.line((title, Tone.HEAD)))
        yield from (text.line(f"  {printable(row)}") for row in body.splitlines())


def _filled(document: Any) -> Any:
    """Return a document without the fields that have no value; users' data in it stays whole.

    >>> _filled({"name": "a", "error": "", "spec": {"retries": 0, "tags": [], "env": {"A": ""}}})
    {'name': 'a', 'spec': {'retries': 0, 'env': {'A': ''}}}
    """
    if isinstance(document, list | tuple):
        return [*map(_filled, document)]
    if not isinstance(document, dict):
        return document
    fields = ((key, _filled(v) if key in _NESTED else v) for key, v in document.items())
    return {key: value for key, value in fields if value not in (None, "", [], (), {})}


def yaml_line(shown: str) -> Line:
    """Return a line of YAML with its key in another tone."""
    key, colon, value = shown.partition(":")
    if not colon or key.strip().startswith('"'):
        return text.line(printable(shown))
    tone = tone_of(key.strip(" -"), value.strip())
    tone = Tone.PLAIN if tone in (Tone.NAME, Tone.DIM) else tone
    return text.line((f"{key}:", Tone.NOTE), (printable(value), tone))
