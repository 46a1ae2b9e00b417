"""Turns the notes of one side into fields that do not depend on IDs, times and processes."""

import json
import re
import socket
from collections import Counter, defaultdict
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

ABSENT = "<absent>"
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_VARYING = {
    r"(?!2020)\d{4}-\d\d-\d\d[T ][\d:.]+(?:\+[\d:]+)?": "<time>",
    rf"gen\d+@{re.escape(socket.gethostname())}": "<sender>",
    rf"\w+@{re.escape(socket.gethostname())}": "<worker>",
    r"succeeded in [\d.e-]+s": "succeeded",
    r"0x[0-9a-f]+": "<address>",
    r"(?s)Traceback \(most recent call last\).*": "<traceback>",
    r"on_(?:celery|flowctl)\b": "<application>",
    r"Worker-\d+": "Worker",
}
_NUMBERS = ("pid", "worker_pid", "time_start", "time_accepted", "runtime", "uptime")
"""The fields of which only the type is compared."""
_OWN_TASKS = "flowctl."


class Field(NamedTuple):
    """One value that the application has observed."""

    case: str
    path: str
    """The kind of the note, and the keys that lead to the value."""
    task: str = ""
    number: int = 0
    """Counts the notes of this kind for the task."""

    def matches(self, pattern: str) -> bool:
        """Return whether `PATH` or `CASE:PATH` names this field, or one that contains it."""
        case, _, path = pattern.rpartition(":")
        is_within = fnmatchcase(self.path, path) or fnmatchcase(self.path, f"{path}.*")
        return is_within and case in ("", self.case)


Note = dict[str, Any]


class Observations:
    """The notes of one side."""

    def __init__(self, path: Path) -> None:
        self._notes: list[Note] = [json.loads(line) for line in path.read_text().splitlines()]
        self._labels = _labels(self._notes)
        self.kinds = {note["kind"] for note in self._notes}

    def by_subject(self) -> dict[Field, Any]:
        """Return the fields of each note, and the order of the notes."""
        notes_by_label: defaultdict[tuple[str, str], list[Note]] = defaultdict(list)
        for note in self._notes:
            if label := self._label_of(note):
                notes_by_label[label].append(note)
        own = {note["task"] for note in self._notes if note["task"].startswith(_OWN_TASKS)}
        values: dict[Field, Any] = {Field("worker", "own_tasks"): sorted(own)}
        for (case, task), notes in notes_by_label.items():
            values |= _of_worker(notes) if case == "worker" else _of_task(case, task, notes)
        return {field: self._normalized(value) for field, value in values.items()}

    def _label_of(self, note: Note) -> tuple[str, str] | None:
        if note["id"] == "command":
            return "commands", ""
        if note["kind"].startswith("log.") and not note["id"]:
            named = _UUID.search(note["fields"]["message"])
            return self._labels.get(named[0]) if named else None
        if not note["id"] and note["kind"] != "case":
            return "worker", ""
        return self._labels.get(note["id"])

    def _normalized(self, value: Any, name: str = "") -> Any:
        if isinstance(value, dict):
            return {self._normalized(k): self._normalized(v, k) for k, v in value.items()}
        if isinstance(value, list):
            return [self._normalized(item) for item in value]
        if name in _NUMBERS:
            return f"<{type(value).__name__}>"
        if not isinstance(value, str):
            return value
        for pattern, replacement in _VARYING.items():
            value = re.sub(pattern, replacement, value)
        return _UUID.sub(lambda id_: f"<{self._labels.get(id_[0], ('', 'ID'))[1]}>", value)


def _labels(notes: list[Note]) -> dict[str, tuple[str, str]]:
    """Return the case and the name of each task that was sent."""
    labels: dict[str, tuple[str, str]] = {}
    case = ""
    for note in notes:
        if note["kind"] == "case":
            case = note["fields"]["name"]
        elif note["kind"] in ("before_task_publish", "unsent"):
            labels.setdefault(note["id"], (case, note["fields"]["sender"]))
    return labels


def _of_task(case: str, task: str, notes: list[Note]) -> dict[Field, Any]:
    # Attempts may overlap each other, and the signals of their sender.
    notes = sorted(notes, key=lambda note: (note["retries"], bool(note["task"])))
    counts: Counter[str] = Counter()
    values = {}
    for note in notes:
        values[Field(case, note["kind"], task, counts[note["kind"]])] = note["fields"]
        counts[note["kind"]] += 1
    # Only the notes of the task's own thread have an order.
    kinds = [note["kind"] for note in notes if note["task"] and not note["kind"].startswith("log.")]
    if case != "commands":
        values[Field(case, "order", task)] = " ".join(kinds)
    return values


def _of_worker(notes: list[Note]) -> dict[Field, Any]:
    """Return the first note of each signal of the start, and the last of each of the shutdown."""
    chosen: dict[str, Note] = {}
    for note in notes:
        if "shut" in note["kind"]:
            chosen.pop(note["kind"], None)
        chosen.setdefault(note["kind"], note)
    values: dict[Field, Any] = {
        Field("worker", kind): {**note["fields"], "is_in_main": note["is_in_main"]}
        for kind, note in chosen.items()
    }
    kinds = [kind for kind, note in chosen.items() if note["is_in_main"] and "process" not in kind]
    start = [kind for kind in kinds if kind.startswith(("celeryd", "after", "worker_init"))]
    values[Field("worker", "order")] = start + [kind for kind in kinds if "shut" in kind]
    return values


def differences(
    expected: dict[Field, Any], actual: dict[Field, Any]
) -> Iterator[tuple[Field, Any, Any]]:
    """Yield each innermost field that differs, with both values.

    A note that one side lacks is a difference in the field `count` of its kind.
    """
    for field in sorted({*expected, *actual}):
        if field in expected and field in actual:
            yield from _compare(field, expected[field], actual[field])
        else:
            missing = field._replace(path=f"{field.path}.count")
            yield missing, expected.get(field, ABSENT), actual.get(field, ABSENT)


def _compare(field: Field, expected: Any, actual: Any) -> Iterator[tuple[Field, Any, Any]]:
    if isinstance(expected, dict) and isinstance(actual, dict):
        for name in sorted({*expected, *actual}):
            inner = field._replace(path=f"{field.path}.{name}")
            yield from _compare(inner, expected.get(name, ABSENT), actual.get(name, ABSENT))
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for pair in zip(expected, actual, strict=True):
            yield from _compare(field, *pair)
    elif expected != actual:
        yield field, expected, actual
