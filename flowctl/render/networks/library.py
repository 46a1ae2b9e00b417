"""Library entries: a table, and everything about one entry."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.library import LibraryEntry, Outdated
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.tasks import text_of
from flowctl.recipe.syntax.functions import functions
from flowctl.render.basics.table import Field, Sheet, Table, build, builtin, values_table
from flowctl.render.networks.functions import signature
from flowctl.text.formatting import clock_time, one_line


def entries(found: Sequence[LibraryEntry], outdated: Sequence[Outdated], now: datetime) -> Table:
    """Return the table of entries; `outdated` are the processors with an older version of them."""

    def older(entry: LibraryEntry) -> list[str]:
        return [item.address for item in outdated if item.origin.entry == entry.name]

    users = Field("outdated", older, _format_list, wide=not outdated)
    return build("library entries", (*_FIELDS, users), found, now)


def entry_sheet(entry: LibraryEntry, versions: Sequence[int]) -> Sheet:
    """Return everything about an entry: its sockets, their parameters, and its recipe."""
    created = f"{clock_time(entry.created_at)} by " if entry.created_at else ""
    pairs = (
        ("name", entry.name),
        ("version", f"{entry.version} of {', '.join(map(str, versions))}"),
        ("created", f"{created}{entry.created_by}"),
        ("description", entry.description or "-"),
    )
    sockets = [row for item in entry.recipe.processors for row in _sockets(item)]
    tables = [values_table("sockets", "socket parameters description", sockets)] if sockets else []
    document = builtin(entry)
    document["number"] = document.pop("version")
    return Sheet(
        kind="library entry",
        name=entry.address,
        properties=pairs,
        document=document,
        tables=tuple(("Sockets", table) for table in tables),
        texts=(("Recipe", dump(entry.recipe)),),
    )


def _sockets(spec: ProcessorSpec) -> Iterator[tuple[str, str, str]]:
    text = text_of(spec.source, None)
    module = functions(text[0], spec.source.module.partition(":")[2]) if text else None
    for socket in spec.sockets:
        found = module.find(socket.task) if module else None
        parts = (signature(found), found.doc) if found else ("-", "-")
        yield (f"{spec.name}.{socket.name}", *parts)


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
