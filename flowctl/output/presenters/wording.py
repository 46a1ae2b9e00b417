"""Tables and sheets for the user of an App: app and task instead of network and socket.

Keys and documents stay the same.
"""

import re
from functools import cache, partial

from msgspec.structs import replace

from flowctl.model.networks.words import GATHER, OF_RECIPES, Words
from flowctl.output.render.basics.searches import RowFilter
from flowctl.output.render.basics.table import Column, Document, Sheet, Table
from flowctl.services.control import Control
lazy from flowctl.services import object_names

_NAMING_KINDS = {
    "change": ("objects", "result"),
    "changes": ("result",),
    "versions": ("result",),
    "events": ("kind",),
    "queue": ("role", "reason"),
    "queues": ("role", "reason", "note"),
}
"""For each kind of sheet or table, the keys whose values name kinds of objects."""
_KIND = re.compile(r"(^|; |, (?=\w+/))(network|socket)(?=[ /]|$)")
_NAMING_JOINS = {"runs": ("status", "note", "places"), "waits": ("reason",)}
"""For each kind of table, the keys whose values may have the status `join`."""
_JOIN = re.compile(r"^join$|(?:^|(?<=[,;] ))join(?= \(\d| at )")
_CHANGED_SOCKETS = re.compile(r"\bsockets(?=,|$)")


def table(control: Control, listed: Table, network: str = "") -> Table:
    """Return a table of one network, or of the selected ones, in the words of its user."""
    listed = _with_gathers(control, listed)
    if not _names_kinds(listed):
        return listed
    return _table(listed, object_names.words(control, object_names.scope(control, network)))


def row_filter(control: Control, matching: RowFilter | None, network: str = "") -> RowFilter | None:
    """Return a filter that compares the cells as the user sees them."""
    return matching and (lambda page: matching(table(control, page, network)))


def event(document: Document, words: Words) -> Document:
    """Return an event of the stream for its line of text."""
    worded = document | {"kind": words.of(document["kind"])}
    if document["action"] == "updated" and document.get("note"):
        worded["note"] = _changed_fields(document["note"], words)
    return worded


def sheet(control: Control, details: Sheet) -> Sheet:
    """Return the details of an object in the words of the user of its network."""
    network = _network_of(details)
    if not network:  # such as an agent, which serves several
        tables = tuple((title, table(control, listed)) for title, listed in details.tables)
        return replace(details, tables=tables)

    details = _with_gather(control, details, network)
    if (words := object_names.words(control, network)) == OF_RECIPES:
        return details

    title_of_sockets = "Queue and schedule" if details.kind == "task" else "Tasks"
    labels = [label for label, _ in details.properties]
    naming_kinds = _NAMING_KINDS.get(details.kind, ())
    return replace(
        details,
        properties=tuple(
            (_label(label, labels, words), sentence(text, words) if label in naming_kinds else text)
            for label, text in details.properties
        ),
        tables=tuple(
            (title_of_sockets if title == "Sockets" else title, _table(listed, words))
            for title, listed in details.tables
            if listed.rows or not title.startswith("Plugs")
        ),
        texts=tuple(
            (title, _sentences(text, words) if details.kind == "change" else text)
            for title, text in details.texts
        ),
    )


def sentence(text: str, words: Words) -> str:
    """Return a text whose clauses begin with kinds of objects, such as a change, in these words.

    What follows a colon may be from a user, and is unchanged.

    >>> apps = Words("app", "task")
    >>> sentence("network shop added; socket tasks.socket added", apps)
    'app shop added; task tasks.socket added'
    >>> sentence("network/shop, socket/tasks.price", apps)
    'app/shop, task/tasks.price'
    >>> sentence("network shop locked by ana: new switch; network is down", apps)
    'app shop locked by ana: new switch; network is down'
    """
    if words == OF_RECIPES:
        return text
    clauses, colon, rest = text.partition(": ")
    clauses = _KIND.sub(lambda match: match[1] + words.of(match[2]), clauses)
    return clauses.replace("its socket or plug", "its task") + colon + rest


def _sentences(text: str, words: Words) -> str:
    return "\n".join(sentence(line, words) for line in text.split("\n"))


def _with_gathers(control: Control, listed: Table) -> Table:
    """Return a table that says `gather` instead of `join` where the values wait in one."""
    if not (keys := _NAMING_JOINS.get(listed.kind)):
        return listed
    gathers = cache(partial(object_names.has_only_gathers, control))

    def text(cell: str, column: Column, document: Document) -> str:
        is_join = column.key in keys and _JOIN.search(cell)
        return _JOIN.sub(GATHER, cell) if is_join and gathers(document["network"]) else cell

    rows = tuple(
        tuple(
            text(cell, column, document) for cell, column in zip(row, listed.columns, strict=True)
        )
        for row, document in zip(listed.rows, listed.items, strict=True)
    )
    return replace(listed, rows=rows)


def _with_gather(control: Control, details: Sheet, network: str) -> Sheet:
    label = {"run": "status", "wait": "reason"}.get(details.kind, "")
    in_join = (label, "join")
    if in_join not in details.properties or not object_names.has_only_gathers(control, network):
        return details
    properties = ((label, GATHER) if pair == in_join else pair for pair in details.properties)
    return replace(details, properties=tuple(properties))


def _changed_fields(text: str, words: Words) -> str:
    return _CHANGED_SOCKETS.sub(words.of("sockets"), text)


def _names_kinds(listed: Table) -> bool:
    return listed.kind in _NAMING_KINDS or any(map(_is_titled_by_kind, listed.columns))


def _is_titled_by_kind(column: Column) -> bool:
    return column.title.lower().removesuffix("s") in Words._fields


def _network_of(details: Sheet) -> str:
    """Return the network of an object; a task or a run has it only in one of its tables."""
    if details.kind == "network":
        return details.name
    listed = dict(details.tables).get("Calls" if details.kind == "run" else "Sockets")
    document = listed.items[0] if listed and listed.items else details.document
    return str(document.get("network") or "")


def _table(listed: Table, words: Words) -> Table:
    if words == OF_RECIPES:
        return listed
    columns = tuple(_column(column, listed, words) for column in listed.columns)
    if listed.kind not in _NAMING_KINDS:
        return replace(listed, columns=columns)
    rows = tuple(_row(row, listed, words) for row in listed.rows)
    return replace(listed, columns=columns, rows=rows)


def _row(row: tuple[str, ...], listed: Table, words: Words) -> tuple[str, ...]:
    cells = {column.key: cell for column, cell in zip(listed.columns, row, strict=True)}
    for key in cells.keys() & _NAMING_KINDS[listed.kind]:
        cells[key] = sentence(cells[key], words)
    if listed.kind == "events" and cells["action"] == "updated":
        for key in cells.keys() & ("note", "what"):
            cells[key] = _changed_fields(cells[key], words)
    return tuple(cells.values())


def _column(column: Column, listed: Table, words: Words) -> Column:
    if (listed.kind, column.key) == ("sockets", "task"):  # the row itself is the task
        return replace(column, title="FUNCTION")
    if (listed.kind, column.key) == ("runs", "socket") and _has_column(listed, "task"):
        return replace(column, title="FULL NAME")
    if column.key in ("plug", "plugs"):
        return replace(column, title=column.title.replace("PLUG", "CONNECTION"))
    if not _is_titled_by_kind(column):
        return column
    titles = [other.title.lower() for other in listed.columns]
    return replace(column, title=_label(column.title.lower(), titles, words).upper())


def _has_column(listed: Table, key: str) -> bool:
    return any(column.key == key for column in listed.columns)


def _label(label: str, labels: list[str], words: Words) -> str:
    """Return the user's word for a label, unless another label already is that word."""
    worded = f"{words.network} version" if label == "network version" else words.of(label)
    return label if worded in labels else worded
