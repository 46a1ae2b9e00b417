"""Library entries: a table, and everything about one entry."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import clock_time, one_line, printable
from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.hidden_variables import shown_document, shown_network
from flowctl.model.networks.library import LibraryEntry, Outdated
from flowctl.output.render.basics.highlighting import numbered
from flowctl.output.render.basics.lines import EMPTY, Line, line
from flowctl.output.render.basics.table import Field, Sheet, Table, build, builtin, values_table
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks.functions import signature
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.tasks import text_of
from flowctl.recipe.syntax.functions import Function, functions


def entries(listed: Sequence[LibraryEntry], outdated: Sequence[Outdated], now: datetime) -> Table:
    """Return the table of entries; `outdated` are the processors with an older version of them."""

    def older(entry: LibraryEntry) -> list[str]:
        return [processor.address for processor in outdated if processor.origin.entry == entry.name]

    users = Field("outdated", older, _format_list, wide=not outdated)
    return build("library entries", (*_FIELDS, users), listed, now)


def entry_sheet(entry: LibraryEntry, versions: Sequence[int]) -> Sheet:
    """Return everything about an entry: its sockets, their parameters, and its recipe."""
    created = f"{clock_time(entry.created_at)} by " if entry.created_at else ""
    pairs = (
        ("name", entry.name),
        ("version", f"{entry.version} of {', '.join(map(str, versions))}"),
        ("created", f"{created}{entry.created_by}"),
        ("description", entry.description or "-"),
    )

    sockets = [row for spec in entry.recipe.processors for row in _sockets(spec)]
    tables = [values_table("sockets", "socket parameters description", sockets)] if sockets else []

    document = shown_document(builtin(entry))
    # The key `version` of a document is that of its format.
    document["number"] = document.pop("version")

    return Sheet(
        kind="library entry",
        name=entry.address,
        properties=pairs,
        document=document,
        tables=tuple(("Sockets", table) for table in tables),
        texts=(("Recipe", dump(shown_network(entry.recipe))),),
    )


def _sockets(spec: ProcessorSpec) -> Iterator[tuple[str, str, str]]:
    for name, function in _functions(spec):
        yield (name, signature(function), function.doc) if function else (name, "-", "-")


def _functions(spec: ProcessorSpec) -> Iterator[tuple[str, Function | None]]:
    """Yield each socket with its function, if its code is known."""
    text = text_of(spec.source, None)
    module = functions(text[0], spec.source.module.partition(":")[2]) if text else None
    for socket in spec.sockets:
        yield socket_name(spec.name, socket.name), module.find(socket.task) if module else None


def short_entries(listed: Sequence[LibraryEntry], now: datetime) -> Table:
    """Return the table of entries for a narrow panel."""
    fields = Field("name"), Field("description"), Field("version", wide=True)
    return build("library entries", fields, listed, now)


def about_lines(entry: LibraryEntry) -> list[Line]:
    """Return the description of an entry, the parameters of its sockets, and what it needs."""
    title = line(
        (entry.name, Tone.STRONG),
        (printable(f"  version {entry.version} by {entry.created_by}"), Tone.DIM),
    )
    lines = [title, line(printable(entry.description) or "no description")]
    for spec in entry.recipe.processors:
        for name, function in _functions(spec):
            parameters = f"({signature(function)})" if function else ""
            lines += [EMPTY, line((name, Tone.NAME), parameters)]
            if function and function.doc not in ("", entry.description):
                lines.append(line(printable(function.doc)))
        needs = ("variables", ", ".join(spec.env)), ("packages", ", ".join(spec.requirements))
        lines += [line((f"{what}: ", Tone.DIM), printable(text)) for what, text in needs if text]
    return lines


def code_lines(entry: LibraryEntry) -> list[Line]:
    """Return the code of the processors of an entry, under their names if there are several."""
    lines: list[Line] = []
    for spec in entry.recipe.processors:
        if len(entry.recipe.processors) > 1:
            lines.append(line((spec.name, Tone.HEAD)))
        code = spec.source.code
        lines += numbered(code) if code.strip() else [line(("no code: see its recipe", Tone.DIM))]
        lines.append(EMPTY)
    return lines[:-1]


def recipe_lines(entry: LibraryEntry) -> list[Line]:
    """Return the recipe of an entry."""
    return [line(printable(row)) for row in dump(shown_network(entry.recipe)).splitlines()]


def _format_list(value: Any, _now: datetime) -> str:
    return ", ".join(value) or "-"


_FIELDS = (
    Field("name"),
    Field("number", lambda entry: entry.version, right=True, title="VERSION"),
    Field(
        "processors",
        lambda entry: [p.name for p in entry.recipe.processors],
        _format_list,
        wide=True,
    ),
    Field("description", show=lambda value, _now: one_line(value, 70) or "-"),
    Field("created_by", title="BY"),
)
