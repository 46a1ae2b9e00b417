"""Changes of a network in one line of text."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from flowctl.base import decoding
from flowctl.base.config.settings import redact_urls
from flowctl.base.text.formatting import one_line, plain
from flowctl.model.cluster.journal import Difference
from flowctl.model.networks.locks import Lock
from flowctl.model.synonyms import current_of
from flowctl.recipe.changes.diff import Change, Changes

SIGNS = {"add": "+", "update": "~", "remove": "-"}
"""The sign of each action, in the order in which they are counted."""
_FIRST = 3
_OBJECTS = {"requested": "processor", "pause": "socket", "serving": "agent"}
"""The kinds of the objects whose status a difference contains."""


def describe_change(changed: Sequence[Difference]) -> str:
    """Return a short description of a change.

    >>> paused = Difference(kind="requested", name="parse", before="running", after="paused")
    >>> describe_change([paused])
    'processor parse running > paused'
    >>> describe_change([Difference(kind="plug", name="a.b-c.d", after={})])
    'plug a.b-c.d added'
    """
    shown = [text for change in changed if (text := difference_text(change))]
    more = f" and {len(shown) - _FIRST} more" if len(shown) > _FIRST else ""
    return "; ".join(shown[:_FIRST]) + more


def difference_text(difference: Difference) -> str:
    """Return one difference in a few words.

    The text is empty if the object was added or removed with its processor.
    """
    kind = _OBJECTS.get(difference.kind, difference.kind)
    if difference.formerly:
        return f"processor {difference.formerly} renamed to {difference.name}"
    sides = difference.before, difference.after  # equal if only code files were edited
    if sides[0] == sides[1] or (difference.kind in {"requested", "gate"} and None in sides):
        return ""
    if difference.kind == "lock":
        return _lock_text(difference)
    if difference.before is None:
        return f"{kind} {difference.name} added"
    if difference.after is None:
        return f"{kind} {difference.name} removed"
    values = (msgspec.to_builtins(value, enc_hook=str) for value in sides)
    return f"{kind} {difference.name} {_fields_text(kind, *values)}"


def _lock_text(difference: Difference) -> str:
    locked = difference.name.replace("/", " ")
    value = difference.after or difference.before
    lock = value if isinstance(value, Lock) else decoding.convert(value, Lock)
    return f"{locked} {'' if difference.after else 'unlocked, was '}{lock.sentence}"


def _fields_text(kind: str, before: Any, after: Any) -> str:
    if not isinstance(before, dict) or not isinstance(after, dict):
        return f"{before} > {after}"
    return ", ".join(
        _field(current_of(kind, name), before.get(name), after.get(name))
        for name in _differing_keys(before, after)
    )


def _differing_keys(before: dict[str, Any], after: dict[str, Any]) -> list[str]:
    return [name for name in {**before, **after} if before.get(name) != after.get(name)]


def _field(name: str, before: Any, after: Any) -> str:
    """Return the change of one field.

    >>> _field("concurrency", 2, 4), _field("schedule", None, {"every": 600.0})
    ('concurrency 2 > 4', 'schedule added')
    >>> code = "def total(order): return order"
    >>> _field("source", {"code": f"{code}[0]"}, {"code": f"{code}[1]"})
    'source.code changed'
    >>> _field("source", {"project": "/a", "snapshot": "1"}, {"project": "/b", "snapshot": "2"})
    'source.snapshot 1 > 2'
    >>> _field("description", "", "checks the shelf"), _field("host", "h1", "")
    ('description set to checks the shelf', 'host removed')
    """
    if name == "pages":
        return "pages changed"
    if name == "env":  # values may be secret
        before, after = (sorted(value or {}) for value in (before, after))

    if isinstance(before, dict) and isinstance(after, dict):
        parts = _differing_keys(before, after)
        if name == "source" and "snapshot" in parts:  # each runner has another folder
            parts = [part for part in parts if part != "project"]
        return ", ".join(
            _field(f"{name}.{part}", before.get(part), after.get(part)) for part in parts
        )
    if isinstance(before, dict) or isinstance(after, dict):
        return f"{name} {'removed' if isinstance(before, dict) else 'added'}"

    old = _value_text(before)
    new = _value_text(after)
    if old == new or any(isinstance(text, str) and "\n" in text for text in (before, after)):
        return f"{name} changed"
    if not (old and new):
        return f"{name} set to {new}" if new else f"{name} removed"
    return f"{name} {old} > {new}"


def _value_text(value: Any) -> str:
    if isinstance(value, list):
        value = msgspec.json.encode(value).decode()
    # Redacted first: a shortened URL may lack the `@` that ends its password.
    return one_line(redact_urls(plain(value)), 24) if value not in (None, "") else ""


def summary(changes: Changes, *, applied: bool = False) -> str:
    """Return the counts of a planned or applied change in one line."""
    counted = [
        change
        for change in changes.changes
        if change.kind != "network" or change.action == "update"
    ]
    counts = {action: sum(change.action == action for change in counted) for action in SIGNS}
    restarts = sorted({change.owner for change in changes.changes if replaces_executors(change)})
    labels = ("added", "changed", "removed") if applied else ("to add", "to change", "to remove")
    parts = [f"{counts[action]} {label}" for action, label in zip(SIGNS, labels, strict=True)]
    renamed = renamed_text(changes.names) if applied else f"{len(changes.names)} to rename"
    if changes.names:
        parts = [*parts, renamed] if counted else [renamed]
    return ", ".join(parts) + (f"; new executors for {', '.join(restarts)}" if restarts else "")


def renamed_text(names: Mapping[str, str]) -> str:
    """Return the new names of processors in words.

    >>> renamed_text({"store": "depot"})
    'store renamed to depot'
    """
    return ", ".join(f"{old} renamed to {new}" for old, new in names.items())


def replaces_executors(change: Change) -> bool:
    """Return whether a change of a processor needs new executors."""
    return change.restarts and change.action == "update" and change.kind == "processor"
