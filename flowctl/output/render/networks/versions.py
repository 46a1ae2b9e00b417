"""Versions of networks: a table, and everything about one version."""

from collections.abc import Sequence
from datetime import datetime

from flowctl.base.text.formatting import age, clock_time, one_line
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.snapshots import CodeChange
from flowctl.model.networks.words import Words
from flowctl.output.render.basics.table import Field, Sheet, Table, build, builtin
from flowctl.output.render.networks.changes import plan_document
from flowctl.output.render.networks.code_changes import diff_with_code
from flowctl.recipe.changes.diff import Changes

_Compared = tuple[Changes, Sequence[CodeChange]]
"""The changes of a recipe, and those of its files."""


def versions(entries: Sequence[Entry], now: datetime, processor: str = "") -> Table:
    """Return the table of versions of networks, or of a processor."""

    def name(entry: Entry) -> str:
        return f"{entry.network}{processor and f'/{processor}'}@{entry.version}"

    has_commits = any(entry.checkout for entry in entries)
    commit = Field("commit", _commit, text=_commit_text, wide=not has_commits)
    fields = (Field("name", name), *_FIELDS[:4], commit, *_FIELDS[4:])
    return build("versions", fields, entries, now, name=name)


def version_sheet(
    name: str, entry: Entry, made: _Compared, since: _Compared, now: datetime, words: Words
) -> Sheet:
    """Return everything about a version: what it changed, and what was changed since then."""
    (changes, code), (later, later_code) = made, since
    pairs = (
        ("version", name),
        ("at", f"{clock_time(entry.at)} ({age(entry.at, now)} ago)"),
        ("who", entry.who),
        ("commit", _commit_text(entry, is_full=True)),
        ("command", entry.command or "-"),
        ("comment", entry.comment or "-"),
        ("change", f"{entry.id} of flowctl history"),
    )

    document = versions([entry], now).items[0] | {
        "name": name,
        "changes": plan_document(changes, {}, None)["changes"],
        "later": plan_document(later, {}, None)["changes"],
        "code": builtin(code),
        "later_code": builtin(later_code),
    }

    texts = (
        ("Changes", diff_with_code(changes, code, "before", name, words) or "none\n"),
        (
            "Changed since then",
            diff_with_code(later, later_code, name, "now", words) or "nothing\n",
        ),
    )

    return Sheet(kind="version", name=name, properties=pairs, document=document, texts=texts)


def _commit(entry: Entry) -> str | None:
    return entry.checkout.commit if entry.checkout else None


def _commit_text(entry: Entry, *, is_full: bool = False) -> str:
    """Return the commit of a version, with `-dirty` as in `git describe` if files differed."""
    if (checkout := entry.checkout) is None:
        return "-"
    name = checkout.commit if is_full else checkout.short_id
    return f"{name}-dirty" if checkout.is_dirty else name


_FIELDS = (
    Field("number", lambda entry: entry.version, right=True, wide=True),
    Field("network", wide=True),
    Field("at", show=age, title="AGE"),
    Field("who"),
    Field("dirty", lambda entry: entry.checkout and entry.checkout.is_dirty, wide=True),
    Field("action", wide=True),
    Field("result", show=lambda value, _now: one_line(value, 70), title="CHANGE"),
    Field("comment", show=lambda value, _now: one_line(value, 60) or "-"),
    Field("change", lambda entry: entry.id, right=True, wide=True, title="ID"),
)
