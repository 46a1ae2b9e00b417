"""A plan as text, as a diff and as a JSON document."""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from flowctl.model.summaries import AffectedWork
from flowctl.model.synonyms import by_stored_name, current_of
from flowctl.recipe.changes.change_text import SIGNS, replaces_executors, summary
from flowctl.recipe.changes.diff import Change, Changes
from flowctl.render.basics.table import Document, builtin, to_document
from flowctl.render.basics.yaml import to_yaml
from flowctl.text.formatting import one_line, plain, plural

_DONE = {"remove": "removed", "restart": "restarted"}
_DEEP = frozenset({"sockets"})
"""Fields whose parts are listed as separate changes."""


def plan_text(
    changes: Changes, waiting: Mapping[str, int], affected: Sequence[AffectedWork] = ()
) -> str:
    """Return a plan as text."""
    if changes.is_empty and not changes.new:
        return f"network {changes.network}: nothing to change\n"
    new = " (new)" if changes.new else ""
    lines = [f"network {changes.network}{new}"]
    lines += [f"  ~ processor {old}: new name {new}" for old, new in changes.names.items()]
    for change in changes.changes:
        if change.kind != "network" or change.action == "update":
            lines += _change_lines(change)
    for queue, count in waiting.items():
        lines.append(f"  ! {queue} will have no consumer and contains {plural(count, 'message')}")
    lines += [f"  ! {work_text(item)}" for item in affected]
    return "\n".join([*lines, summary(changes)]) + "\n"


def work_text(work: AffectedWork) -> str:
    """Return the work of a processor that a change removes or restarts.

    >>> work_text(AffectedWork(processor="price", action="restart", calls=3, messages=1))
    'price is restarted with 3 running calls and 1 waiting message'
    """
    counts = (work.calls, "running call"), (work.messages, "waiting message")
    words = " and ".join(plural(count, what) for count, what in counts if count)
    return f"{work.processor} is {_DONE[work.action]} with {words}"


def _change_lines(change: Change) -> Iterator[str]:
    yield f"  {SIGNS[change.action]} {change.kind} {change.name}" + (
        "  (new executors)" if replaces_executors(change) else ""
    )
    yield from (f"      edited: {path}" for path in change.edited)
    for field in change.fields:
        if field not in _DEEP:
            yield from _field_lines(
                current_of(change.kind, field),
                *(_plainly(it, field) for it in (change.before, change.after)),
            )


def _field_lines(field: str, old: Any, new: Any) -> Iterator[str]:
    """Show a field: for mappings only the keys that differ, for multi-line texts only that they differ."""
    if isinstance(old, dict) and isinstance(new, dict) and old and new:
        for key in sorted(old.keys() | new.keys()):
            if old.get(key) != new.get(key):
                yield from _field_lines(f"{field}.{key}", old.get(key), new.get(key))
    elif any("\n" in str(value) for value in (old, new)):
        yield f"      {field}: changed, see `flowctl diff`"
    else:
        yield f"      {field}: {' -> '.join(one_line(plain(value), 60) for value in (old, new))}"


def _plainly(spec: object, name: str) -> Any:
    value = builtin(by_stored_name(spec)[name])
    if isinstance(value, dict):
        value = {key: item for key, item in value.items() if item not in ("", [], 0, None)}
    return value


def diff_text(changes: Changes, old: str = "current", new: str = "recipe") -> str:
    """Return a plan as a unified diff; `old` and `new` are the names of the compared states."""
    lines: list[str] = []
    for change in changes.changes:
        if change.kind == "processor" or change.kind in ("plug", "deployment", "agent", "network"):
            name = f"{change.kind}/{change.name}"
            before, after = (
                _yaml_lines(change.kind, spec) for spec in (change.before, change.after)
            )
            lines += difflib.unified_diff(
                before, after, f"{old} {name}", f"{new} {name}", lineterm="", n=2
            )
            lines += [f"edited {name}: {path}" for path in change.edited]
    return "".join(f"{line}\n" for line in lines)


def _yaml_lines(kind: str, spec: object) -> list[str]:
    if spec is None:
        return []
    values = {current_of(kind, key): value for key, value in builtin(spec).items()}
    return to_yaml(_set_only(values)).splitlines()


def _set_only(value: Any) -> Any:
    """Return a document without empty values, as recipes omit them."""
    if isinstance(value, dict):
        pairs = ((key, _set_only(item)) for key, item in value.items())
        return {key: item for key, item in pairs if item not in (None, "", [], {}, 0, 0.0, False)}
    return [_set_only(item) for item in value] if isinstance(value, list) else value


def plan_document(
    changes: Changes,
    waiting: Mapping[str, int],
    revision: int | None,
    affected: Sequence[AffectedWork] = (),
) -> Document:
    """Return a plan as a JSON document."""
    return {
        "network": changes.network,
        "new": changes.new,
        "revision": revision,
        "changes": to_document(changes.changes),
        "waiting": dict(waiting),
        "affected": to_document(affected),
    }
