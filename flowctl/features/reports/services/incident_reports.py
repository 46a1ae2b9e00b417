"""Writes incident reports: what a colleague needs to find the cause of a problem, without secrets.

If a part of the cluster does not respond, the report contains the rest and names what is missing.
Recipes and graphs are written from the cleaned copy of the database, so they contain no more than
it does.
"""

import platform
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import fields
from datetime import datetime
from importlib.metadata import distributions
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from msgspec import Struct

import flowctl
from flowctl.base import decoding
from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError, TooLarge
from flowctl.features.reports.services.opened_reports import ABOUT, QUEUES, STATE
from flowctl.model.ids import new_id
from flowctl.services.access.redaction import Redactor
from flowctl.services.control import Control
from flowctl.services.logs.log_tail import Tail
from flowctl.services.logs.logs import Filter, Line
lazy from flowctl.features.graph.drawing import wrap
lazy from flowctl.features.graph.drawing.picture import PictureOptions
lazy from flowctl.features.monitoring.services import doctor, flow_graphs, status
lazy from flowctl.features.monitoring.services.card_numbers import CardMeter
lazy from flowctl.features.reports.services import opened_reports, report_archive
lazy from flowctl.features.reports.storage.excerpts import Excerpts, lines
lazy from flowctl.services.access import redaction
lazy from flowctl.services.logs import logs, remote_logs
lazy from flowctl.services.networks import networks, recipes
lazy from flowctl.services.queues import queues

if TYPE_CHECKING:
    from flowctl.features.reports.storage.excerpts import TableExcerpt

_MOST_LINES = 20_000
"""Log lines of this host, and of the others together."""
_LOGS_TIMEOUT = 5.0
"""Seconds to wait for the logs of other hosts."""


class ReportRequest(Struct, frozen=True, kw_only=True):
    """What a report contains."""

    since: datetime
    """The time of the earliest log lines."""
    payloads: bool = False
    """Whether to include inputs and printed output of calls."""
    environ: Mapping[str, str] = {}
    """The environment variables of this process; secrets in them are removed everywhere."""


def write(control: Control, file: Path, request: ReportRequest) -> list[str]:
    """Write a report to a new file; return what is missing in it.

    Raises:
        Refused: the file exists.
        InvalidInput: it cannot be written.
    """
    with (
        report_archive.create(file) as archive,
        TemporaryDirectory(prefix="flowctl-report-") as copy,
    ):
        return _Report(control, archive, request, Path(copy)).write()


class _Report:
    """One report while it is written."""

    def __init__(
        self,
        control: Control,
        archive: report_archive.ArchiveWriter,
        request: ReportRequest,
        folder: Path,
    ) -> None:
        self._control = control
        self._archive = archive
        self._request = request
        self._folder = folder
        """Contains the copy of the database."""
        self._missing: list[str] = []
        self._redactor = Redactor(redaction.of_machine(control.settings, request.environ))

    def write(self) -> list[str]:
        """Write all members; return what is missing."""
        at = self._control.clock.now()
        findings = doctor.examine(self._control)
        failed = [f for f in findings if f.check == "database" and f.grade == "fail"]
        if failed:  # the other parts would only wait for it
            self._missing.append(f"state of the cluster: {failed[0].text}")
        else:
            with self._part("state of the cluster"):
                self._write_state()

        results = [
            {
                "check": finding.check,
                "grade": finding.grade,
                "said": finding.text,
                "remedy": finding.remedy,
            }
            for finding in findings
        ]
        self._document("doctor.json", results)

        if not failed:
            self._write_status()
        self._write_logs(only_here=bool(failed))
        if (self._folder / STATE).exists():
            self._write_networks(at)

        self._archive.free_reserve()
        self._document(ABOUT, self._about(at))
        return self._missing

    @contextmanager
    def _part(self, name: str) -> Iterator[None]:
        """Continue without a part that fails."""
        try:
            yield
        except FlowError as error:
            self._missing.append(self._redactor.text(f"{name}: {error.message}"))

    def _document(self, name: str, value: object) -> None:
        clean = self._redactor.value(msgspec.to_builtins(value))
        with self._part(name):
            self._archive.add(name, [msgspec.json.format(msgspec.json.encode(clean))])

    def _about(self, at: datetime) -> dict[str, Any]:
        settings = self._control.settings
        return {
            "created_at": at,
            "flowctl": flowctl.__version__,
            "python": platform.python_version(),
            "system": platform.platform(),
            "host": platform.node(),
            "settings": {
                field.name: str(getattr(settings, field.name))
                for field in fields(settings)
                if field.name not in ("paths", "origin")
            },
            "origin": dict(settings.origin),
            "packages": dict(
                sorted((package.metadata["Name"], package.version) for package in distributions())
            ),
            "missing": self._missing,
        }

    def _write_state(self) -> None:
        sockets = self._control.store.flows.sockets()
        # A webhook from before 0.7.0 has the ID of its socket as its address.
        other_ids = {socket.id: new_id() for socket in sockets if socket.spec.webhook}
        secrets = [
            *other_ids,
            *redaction.of_machine(self._control.settings, self._request.environ),
            *redaction.of_cluster(self._control),
        ]
        self._redactor = Redactor(secrets)  # also for the logs, if the rest fails
        account = self._control.store.accounts.current()
        excerpts = Excerpts(self._control.store.dumps.database).newest(
            payloads=account is None or not account.hides_payloads
        )
        excerpts = [_with_other_ids(table, other_ids) for table in excerpts]
        if not self._request.payloads:
            self._redactor = Redactor(secrets, _inputs_of_failures(excerpts))
        cleaned = [
            clean(table, self._redactor, payloads=self._request.payloads) for table in excerpts
        ]
        copy = self._folder / STATE
        with copy.open("wb") as stream:
            stream.writelines(lines(cleaned))
        if copy.stat().st_size > report_archive.MOST_BYTES // 2:
            copy.unlink()  # a part of it could not be read
            raise TooLarge("it exceeds the maximum size of a report")
        with copy.open("rb") as stream:
            self._archive.add(STATE, stream)

    def _write_status(self) -> None:
        with self._part("status"):
            summary = status.read(self._control)
            self._document(
                "status.json",
                {
                    "leader": summary.leader,
                    "workers": summary.workers,
                    "waiting messages": summary.ready,
                    "dead letters": summary.dead,
                    "failed calls": summary.failed,
                    "has more failed calls": summary.has_more_failed,
                    "problems": summary.problems,
                    "notes": summary.notes,
                },
            )

        with self._part("depths of the queues"):
            rows = msgspec.json.encode(queues.list_with_orphans(self._control))
            (self._folder / QUEUES).write_bytes(rows)
            self._archive.add(QUEUES, [rows])

    def _write_logs(self, *, only_here: bool) -> None:
        log_filter = Filter(since=self._request.since)
        here = Tail(log_filter, _MOST_LINES).poll(self._control)
        if here.is_cut:
            self._missing.append("earlier log lines of this host: only the newest are read")

        log_lines = list(here.lines)
        if not only_here:
            with self._part("logs of other hosts"):
                log_lines += self._other_logs(log_filter)
        texts: dict[str, list[str]] = defaultdict(list)
        for line in logs.in_order(log_lines):
            if self._request.payloads or not (line.from_code or line.level == "print"):
                texts[line.source].append(_record(line, self._redactor))
        for source, log in texts.items():
            folder = "logs/workers" if logs.network_of(source) else "logs"
            name = f"{folder}/{quote(source, safe='')}.log"
            with self._part(name):
                self._archive.add(name, (line.encode() for line in log))

    def _other_logs(self, log_filter: Filter) -> list[Line]:
        hosts = remote_logs.request_logs(self._control, log_filter)
        try:
            log_lines, silent = hosts.gather(self._control, _LOGS_TIMEOUT)
        finally:
            hosts.end()
        if silent:
            self._missing.append(f"logs of {first_of(silent)}: no response")
        if hosts.cuts or len(log_lines) > _MOST_LINES:
            self._missing.append("earlier log lines of other hosts: only the newest are read")
        return log_lines[-_MOST_LINES:]

    def _write_networks(self, at: datetime) -> None:
        """Write the recipe and the picture of each network."""
        with (
            self._part("recipes and graphs"),
            opened_reports.open_copy(self._control.settings, self._folder, at) as copy,
        ):
            for network in copy.store.flows.networks():
                name = quote(network.name, safe="")
                for member, text in (
                    (f"recipes/{name}.yaml", recipes.export),
                    (f"graphs/{name}.txt", _picture),
                ):
                    with self._part(member):
                        self._archive.add(member, [text(copy, network.name).encode()])


def _picture(control: Control, network: str) -> str:

    topology = networks.topology(control, network)
    shape = flow_graphs.graph(topology, flow_graphs.GraphSelection())
    overlay = CardMeter().measure(control, topology).overlay
    return "".join(
        f"{line}\n"
        for line in wrap.lines(wrap.sheets(shape, PictureOptions(has_numbers=True)), overlay)
    )


def _record(line: Line, redactor: Redactor) -> str:
    """Return a log line as daemons write it, without secrets."""
    # Not after encoding: escaped quotes would hide what surrounds a secret.
    record = {"at": line.at, "level": line.level, "message": redactor.text(line.text)}
    if line.call_id:
        stream = "stdout" if line.level == "print" else line.level
        record |= {"stream": stream, "socket": line.source, "call": line.call_id}
    return msgspec.json.encode(record).decode() + "\n"


def _with_other_ids(table: TableExcerpt, other_ids: Mapping[str, str]) -> TableExcerpt:
    """Return an excerpt in which IDs are replaced wherever they occur.

    Thus rows still refer to each other.
    """
    if not other_ids:
        return table
    id_pattern = re.compile("|".join(other_ids))

    def replaced(cell: Any) -> Any:
        is_text = isinstance(cell, str)
        return id_pattern.sub(lambda match: other_ids[match[0]], cell) if is_text else cell

    return table._replace(rows=[list(map(replaced, row)) for row in table.rows])


def _inputs_of_failures(tables: Iterable[TableExcerpt]) -> Iterator[str]:
    """Yield the inputs of failed calls: error messages may quote them."""
    for table in tables:
        if table.table == "call":
            status = table.columns.index("status")
            given = table.columns.index("input")
            yield from (row[given] for row in table.rows if row[status] == "failed")


def clean(table: TableExcerpt, redactor: Redactor, *, payloads: bool) -> TableExcerpt:
    """Return an excerpt without secrets and, unless `payloads` is set, without data of calls."""
    omitted = dict(_EARLIER_VALUES) if table.table == "journal" else {}
    if table.table == "processor":  # the secrets of the code before a rollout are unknown, too
        omitted["stable"] = lambda _value: None
    if table.table == "rollout":
        omitted |= dict.fromkeys(("tried", "deferred"), lambda _value: "[]")
    if table.table == "call" and not payloads:
        omitted |= dict.fromkeys(("output", "input", "input_type"), lambda _value: "")

    cells: list[Callable[[Any], Any]] = []
    for column in table.columns:
        if column in omitted:
            cells.append(omitted[column])
        elif column in table.documents:
            cells.append(_json_cell(redactor, table.table, payloads=payloads))
        elif column in table.texts or (table.table, column) == ("rulebook", "body"):
            cells.append(redactor.text)
        else:
            cells.append(lambda value: value)

    rows = [
        [None if value is None else cell(value) for cell, value in zip(cells, row, strict=True)]
        for row in table.rows
    ]
    return table._replace(rows=rows)


_EARLIER_VALUES: Mapping[str, Callable[[Any], Any]] = {
    "command": lambda value: " ".join(str(value).split()[:2]),
    "differences": lambda _value: "[]",
    "shift": lambda _value: "null",
}
"""Columns of the change log with unused recipes and options, whose secrets are unknown."""


def _json_cell(redactor: Redactor, table: str, *, payloads: bool) -> Callable[[str], str]:
    def cell(text: str) -> str:
        value: Any = decoding.decode(text, Any)
        if not payloads and isinstance(value, dict):
            if table == "call":
                value |= {"input": None, "details": None}
            if table == "socket" and value.get("schedule"):
                value["schedule"]["payload"] = "null"
        return msgspec.json.encode(redactor.value(value)).decode()

    return cell
