"""The change history: sentences, a table and a sheet.

The JSON keys `face` (the interface), `standing` (`undo_status`) and `shift` (messages that the
change moved between queues) must not change, nor the texts of `undo_status`. People see those of
`_UNDO` instead.
"""

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import age, clock_time, one_line, plural
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.hidden_variables import shown_document
from flowctl.output.render.basics.table import Field, Sheet, build, builtin
from flowctl.recipe.changes.change_text import difference_text


def undo_status(entry: Entry) -> str:
    """Return whether a change can be undone, or was; JSON output contains this text.

    >>> undo_status(Entry(at=None, who="", interface="", command="", action="undo", undoes=4))
    'undo of 4'
    """
    if entry.undoes:
        return f"{entry.action} of {entry.undoes}"
    if entry.undone_by:
        return f"undone by {entry.undone_by}"
    if _is_cut_off(entry):
        return "cut off"
    return "can be undone" if entry.can_be_undone else "for good"


def _is_cut_off(entry: Entry) -> bool:
    """Return whether a move of messages was interrupted; other changes are single transactions."""
    return entry.shift is not None and not entry.result


def _undo(value: Any, _now: datetime) -> str:
    return _UNDO.get(value, str(value))


_UNDO = {"can be undone": "possible", "for good": "not possible", "cut off": "interrupted"}

_FIELDS = (
    Field("id", right=True),
    Field("at", show=age, title="AGE"),
    Field("who"),
    Field("face", lambda entry: entry.interface, wide=True),
    Field("action"),
    Field("network", wide=True),
    Field("result", show=lambda value, _now: one_line(value, 70)),
    Field("standing", undo_status, _undo, title="UNDO"),
    Field("command", show=lambda value, _now: one_line(value, 80) or "-"),
    Field("comment", show=lambda value, _now: one_line(value, 60) or "-", wide=True),
    Field("network_version", lambda entry: entry.version, right=True, wide=True, title="VERSION"),
    Field(
        "objects",
        lambda entry: list(entry.objects),
        lambda value, _: plural(len(value), "object"),
        wide=True,
    ),
)
history = partial(build, "changes", _FIELDS, name=lambda entry: str(entry.id))


def entry_sheet(entry: Entry, now: datetime) -> Sheet:
    """Return everything about one change."""
    table = history([entry], now)
    pairs = (
        ("id", str(entry.id)),
        ("at", f"{clock_time(entry.at)} ({age(entry.at, now)} ago)"),
        ("who", f"{entry.who} by {entry.interface}"),
        ("command", entry.command or "-"),
        ("network", entry.network or "-"),
        ("objects", ", ".join(entry.objects) or "-"),
        *([("version", f"{entry.network}@{entry.version}")] if entry.version else []),
        *([("comment", entry.comment)] if entry.comment else []),
        ("result", entry.result or ("interrupted" if _is_cut_off(entry) else "-")),
        ("undo", _undo(undo_status(entry), now)),
    )

    parts = [text for difference in entry.differences if (text := difference_text(difference))]
    document = table.items[0] | {
        "differences": shown_document(builtin(entry.differences)),
        "shift": builtin(entry.shift),
    }
    texts = (("Changes", "\n".join(parts) + "\n"),) if parts else ()

    return Sheet(
        kind="change", name=str(entry.id), properties=pairs, document=document, texts=texts
    )
