"""What the key of a filter's term means in a listing: a column, a path, a label or a tag."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from flowctl.errors import InvalidInput
from flowctl.model.addresses import SocketName, address_of, has_socket, short_name_of
from flowctl.model.networks.naming import nearest
from flowctl.model.states import CallStatus
from flowctl.model.synonyms import current, spellings
from flowctl.output.render.basics.columns import value_at
lazy from flowctl.model.calls.run_queries import parse_statuses, parse_waits

_ALSO = {"depth": ("ready", "waiting"), "app": ("network",), "task": ("socket",)}
"""Other names of columns: in trees and graphs, and for the user of an App."""
_SELECTORS = ("age", "ran-by", "tag", "waits")
"""The keys of terms that only some listings apply; they are not taken for absent labels."""
_ID = re.compile(r"[0-9a-f]{32}")
_SHOWN_ID = 12


class FilterKeys(NamedTuple):
    """The keys of one listing."""

    columns: Sequence[str]
    kind: str
    """The plural noun."""
    documents: Sequence[Mapping[str, Any]]

    def column(self, key: str) -> str:
        """Return the column for a key: an exact match, or the first that starts with it."""
        if (named := current(key, self.columns)) in self.columns:
            return named
        meant = [name for name in _ALSO.get(key.lower(), ()) if name in self.columns]
        begun = [name for name in self.columns if name.startswith(key.lower())]
        return next(iter([*meant, *begun]), key)

    def check_number(self, key: str) -> None:
        """Raise `InvalidInput` if a key cannot be compared with a number."""
        column = self.column(key)
        if self.columns and "." not in key and column not in self.columns:
            raise _unknown_column(key, self._nearest(key))
        if column.endswith("_at"):
            raise InvalidInput(f"{column} is a time, not a number")

    def check_text(self, key: str, *, excludes: bool) -> None:
        """Raise `InvalidInput` if no row has a key, unless it may be a label of other rows."""
        if not self.documents or self.column(key) in self.columns:
            return
        fields = {field for document in self.documents for field in document}
        labels = {name for document in self.documents for name, _ in _labels(document)}
        if key in labels or key.partition(".")[0] in fields:
            return
        near = self._nearest(key, *sorted(labels))
        if fields.isdisjoint(("labels", "tags")) or key in _SELECTORS or (excludes and near):
            raise _unknown_column(key, near)

    def _nearest(self, key: str, *labels: str) -> str:
        return current(nearest(key, [*spellings(self.columns), *labels]), self.columns)

    def patterns(self, column: str, value: str) -> Sequence[str]:
        """Return the patterns that a value stands for, such as the statuses for `open`.

        Raises:
            InvalidInput: the column never has this value.
        """
        if not value or re.search(r"[*?\[]", value):
            return [value]
        if (self.kind, column) == ("runs", "status"):
            return parse_statuses(value.split(","))
        if (self.kind, column) == ("runs", "waits"):
            return parse_waits(value.split(","))
        if (self.kind, column) == ("calls", "status") and value not in set(CallStatus):
            raise InvalidInput(f'invalid call status "{value}"')
        return [value]


def _unknown_column(key: str, near: str) -> InvalidInput:
    return InvalidInput(f"unknown column {key}" + (f' (did you mean "{near}"?)' if near else ""))


def texts_at(document: Mapping[str, Any], key: str, column: str) -> list[str]:
    """Return the texts, in lower case, of which one must match for `key=value`."""
    return [_as_text(value) for value in _values(document, key, column)]


def _values(document: Mapping[str, Any], key: str, column: str) -> Iterator[object]:
    labels = _labels(document)
    labelled = [value for name, value in labels if name == key]
    if column not in document and column.partition(".")[0] not in document:
        yield from labelled or [""]
        return

    stored = value_at(document, column)
    yield from stored if isinstance(stored, list | tuple) else [stored]
    if column in ("tags", "labels"):
        yield from (text for name, value in labels for text in (value, f"{name}={value}"))
    elif column == "waits" and isinstance(document.get("waiting"), list | tuple):
        yield from (wait["kind"] for wait in document["waiting"])
    elif key == "task":
        yield from _task_names(document)
    elif column != "status":
        yield from labelled

    if isinstance(stored, str) and _ID.fullmatch(stored):
        yield stored[:_SHOWN_ID]


def _task_names(document: Mapping[str, Any]) -> list[str]:
    socket = SocketName(document.get("socket") or "")
    names = [socket, short_name_of(socket)] if has_socket(socket) else []
    return [*names, *(address_of(document.get("network", ""), name) for name in names)]


def _labels(document: Mapping[str, Any]) -> list[tuple[str, object]]:
    """Return the names and values of the labels of a row, or of its tags."""
    stored = document.get("labels") or document.get("tags") or ()
    if not isinstance(stored, Mapping):
        return [(tag["name"], tag["value"]) for tag in stored if isinstance(tag, Mapping)]
    return [
        (name, value)
        for name, values in stored.items()
        for value in (values if isinstance(values, list) else [values])
    ]


def _as_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "" if value is None else str(value).lower()
