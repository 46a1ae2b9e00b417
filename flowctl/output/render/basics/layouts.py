"""`views.toml`: the columns, widths and sort order of tables.

    [processors]                      # a listing of the cockpit
    columns = ["name", "concurrency", "labels.zone", {key = "error", width = 40, title = "WHY"}]
    sort = "-concurrency"

    [ls.queues]                       # the same for `flowctl ls queues`
    columns = ["name", "ready"]

Columns are named by their key in `-o json`, or by a path into it.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.config.toml_source import Written
from flowctl.errors import Misconfigured
from flowctl.model.networks.naming import nearest
from flowctl.model.synonyms import current
from flowctl.output.render.basics.columns import (
    DEFAULT_LOOK,
    Listed,
    Look,
    Pick,
    column_keys,
    complaint,
)
from flowctl.output.render.basics.kinds import KINDS

FILE = "views.toml"
_SHELL = "ls"
_KEYS = ("columns", "sort")
_PARTS = {"key": str, "title": str, "width": int}


class Layouts(Struct, frozen=True):
    """The layouts in the file, by listing."""

    source: Written
    looks: Mapping[str, Look] = {}
    """By the word of a view, or `ls.` and the plural of a kind."""

    def of(self, listing: str) -> Look:
        """Return the layout of a listing."""
        return self.looks.get(listing, DEFAULT_LOOK)

    def check_layout(self, listing: str, table: Listed) -> Look:
        """Return the layout of a listing, after checking its columns.

        Raises:
            Misconfigured: it has no such column.
        """
        look = self.of(listing)
        used_keys = [("columns", pick.key) for pick in look.columns]
        if look.sort:
            used_keys.append(("sort", look.sort))
        for part, key in used_keys:
            if wrong := complaint(table, key.removeprefix("-")):
                place = [*listing.split("."), part]
                remedy = "one of " + ", ".join(column_keys(table))
                raise self.source.wrong(place, wrong, remedy=remedy, word=key)
        key = look.sort.removeprefix("-")
        if not key:
            return look
        return replace(look, sort=look.sort.replace(key, current(key, column_keys(table))))


def layouts_of(source: Written, views: Iterable[str] = ()) -> Layouts:
    """Return the layouts in a file; `views` are the names of the cockpit's listings, if known.

    Raises:
        Misconfigured: it is invalid, or contains unknown names.
    """
    looks = {}
    for name, value in source.document.items():
        if name == _SHELL:
            for kind, declaration in _table(source, [name], value).items():
                _check_name(source, [name, kind], kind, [words[0] for words in KINDS.values()])
                looks[f"{name}.{kind}"] = _look(source, [name, kind], declaration)
        else:
            _check_name(source, [name], name, [*views, _SHELL] if views else ())
            looks[name] = _look(source, [name], value)
    return Layouts(source, looks)


def _check_name(source: Written, place: list[str], name: str, known_names: Iterable[str]) -> None:
    names = list(known_names)
    if names and name not in names:
        near = nearest(name, names)
        hint = f' (did you mean "{near}"?)' if near else ""
        raise source.wrong(
            place, f'unknown listing "{name}"{hint}', remedy="one of " + ", ".join(names)
        )


def _table(source: Written, place: list[str], value: Any) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise source.wrong(place, f"{'.'.join(place)} must be a table", remedy="[processors]")
    return value


def _look(source: Written, place: list[str], value: Any) -> Look:
    declaration = _table(source, place, value)
    for key in declaration:
        if key not in _KEYS:
            raise source.wrong([*place, key], f'unknown key "{key}"', remedy="columns and sort")

    columns = declaration.get("columns", [])
    sort = declaration.get("sort", "")
    if not isinstance(sort, str):
        raise source.wrong(
            [*place, "sort"], "sort must be the key of a column", remedy='sort = "-concurrency"'
        )
    if not isinstance(columns, list):
        raise source.wrong(
            [*place, "columns"], "columns must be a list", remedy='columns = ["name"]'
        )

    return Look(tuple(_pick(source, [*place, "columns"], column) for column in columns), sort)


def _pick(source: Written, place: list[str], value: Any) -> Pick:
    declaration = {"key": value} if isinstance(value, str) else value
    if not isinstance(declaration, dict) or not declaration.get("key"):
        raise _odd(source, place, value)
    if any(not isinstance(part, _PARTS.get(key, type(None))) for key, part in declaration.items()):
        raise _odd(source, place, value)
    return Pick(**declaration)


def _odd(source: Written, place: list[str], value: Any) -> Misconfigured:
    """Return the error for an invalid column."""
    return source.wrong(
        place,
        f"invalid column {value!r}",
        remedy='"name" or {key = "error", width = 40, title = "WHY"}',
    )
