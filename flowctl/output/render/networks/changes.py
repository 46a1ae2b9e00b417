"""A plan as text, as a diff and as a JSON document.

The plan lists what applying a recipe would change. `waiting` has the number of messages in each
queue that loses its consumer, and `affected` the work of the processors that are removed or
restarted.
"""

import difflib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from flowctl.base.config.settings import redact_urls
from flowctl.base.text.formatting import plain, plural, printable
from flowctl.model.addresses import QueueName
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.hidden_variables import shown_document, shown_network
from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.model.summaries import AffectedWork
from flowctl.model.synonyms import by_stored_name, current_of
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.table import Document, builtin, to_document
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.basics.yaml import to_yaml
from flowctl.recipe.changes.change_text import SIGNS, replaces_executors, summary
from flowctl.recipe.changes.diff import Change, Changes
lazy from flowctl.recipe.load.dump import recipe_values, text_of

_DONE = {"remove": "removed", "restart": "restarted"}
_DEEP = frozenset({"sockets"})
"""Fields whose parts are listed as separate changes."""
_TONES = {"+": Tone.GOOD, "~": Tone.NOTE, "-": Tone.BAD, "!": Tone.WARN, "@": Tone.DIM}
_SHORT = 60
"""Maximum length of values that are shown side by side."""
_MOST_REPEATED = 3
"""Lines of a change that are shown again for each further object."""
_CONTEXT = 2
"""Unchanged lines before and after changed ones."""


def plan_text(
    changes: Changes,
    waiting: Mapping[QueueName, int],
    affected: Sequence[AffectedWork] = (),
    words: Words = OF_RECIPES,
) -> str:
    """Return a plan as text, without the passwords of URLs."""
    if changes.is_empty and not changes.new:
        unchanged = [f"{words.network} {changes.network}: nothing to change", *_left_lines(waiting)]
        return "\n".join(unchanged) + "\n"

    new = " (new)" if changes.new else ""
    lines = [f"{words.network} {changes.network}{new}"]
    lines += [f"  ~ processor {old}: new name {new}" for old, new in changes.names.items()]

    first_names: dict[tuple[str, ...], str] = {}
    for change in changes.changes:
        if change.kind != "network" or change.action == "update":
            title, *details = _change_lines(change, words)
            first = first_names.setdefault((change.kind, *details), change.name)
            is_repeated = first != change.name and len(details) > _MOST_REPEATED
            lines += [f"{title}  as {first}"] if is_repeated else [title, *details]

    lines += _left_lines(waiting)
    lines += [f"  ! {work_text(work)}" for work in affected]
    return redact_urls("\n".join([*lines, summary(changes)])) + "\n"


def _left_lines(waiting: Mapping[QueueName, int]) -> list[str]:
    return [
        f"  ! {queue} will have no consumer and contains {plural(count, 'message')}"
        for queue, count in waiting.items()
    ]


def work_text(work: AffectedWork) -> str:
    """Return the work of a processor that a change removes or restarts.

    >>> work_text(AffectedWork(processor="price", action="restart", calls=3, messages=1))
    'price is restarted with 3 running calls and 1 waiting message'
    """
    counts = (work.calls, "running call"), (work.messages, "waiting message")
    counted = " and ".join(plural(count, what) for count, what in counts if count)
    return f"{work.processor} is {_DONE[work.action]} with {counted}"


def _change_lines(change: Change, words: Words) -> Iterator[str]:
    yield f"  {SIGNS[change.action]} {words.of(change.kind)} {change.name}" + (
        "  (new executors)" if replaces_executors(change) else ""
    )
    yield from (f"      edited: {path}" for path in change.edited)
    for field in change.fields:
        if field not in _DEEP:
            yield from _field_lines(
                current_of(change.kind, field),
                *(_plainly(spec, field) for spec in (change.before, change.after)),
            )


def _field_lines(field: str, old: Any, new: Any) -> Iterator[str]:
    """Show a field: of mappings the keys that differ, of long values the lines that differ."""
    if isinstance(old, dict) and isinstance(new, dict) and old and new:
        for key in sorted(old.keys() | new.keys()):
            if old.get(key) != new.get(key):
                sides = [old.get(key), new.get(key)]
                if any(side is True for side in sides):  # `_plainly` has dropped False
                    sides = [False if side is None else side for side in sides]
                yield from _field_lines(f"{field}.{key}", *sides)
        return

    texts = ["" if value in (None, "", [], (), {}) else plain(value) for value in (old, new)]
    if all(len(text) <= _SHORT and "\n" not in text for text in texts):
        yield f"      {field}: {' -> '.join(printable(text) or '(none)' for text in texts)}"
        return

    before, after = (
        to_yaml(value) if text and isinstance(value, dict | list | tuple) else text
        for value, text in zip((old, new), texts, strict=True)
    )
    yield f"      {field}:"
    yield from (f"        {row}" for row in changed_lines(before, after))


def changed_lines(old: str, new: str) -> list[str]:
    r"""Return the lines that differ between two texts, with their numbers and context lines.

    >>> changed_lines("def f(x):\n    return 1\n", "def f(x):\n    return 2\n")
    ['  1  def f(x):', '- 2      return 1', '+ 2      return 2']
    """
    before, after = (text.removesuffix("\n").split("\n") if text else [] for text in (old, new))
    width = len(str(max(len(before), len(after))))

    def rows(sign: str, lines: list[str], first: int, last: int) -> Iterator[str]:
        for number in range(first, last):
            yield f"{sign} {number + 1:>{width}}  {printable(lines[number].rstrip())}".rstrip()

    shown: list[str] = []
    for group in difflib.SequenceMatcher(None, before, after).get_grouped_opcodes(_CONTEXT):
        if shown:
            shown.append("  ...")
        for tag, old_first, old_last, first, last in group:
            if tag != "equal":
                shown += rows("-", before, old_first, old_last)
            shown += rows(" " if tag == "equal" else "+", after, first, last)
    return shown or ["only the line break at the end differs"]


def with_tone(row: str, sign: str = "") -> Line:
    """Return a line of a plan or diff in the tone of its sign.

    By default, the sign is its first visible character.
    """
    return line((printable(row), _TONES.get(sign or row.strip()[:1], Tone.PLAIN)))


def _plainly(spec: object, name: str) -> Any:
    """Return a field of a spec as a JSON value; a mapping loses its empty entries."""
    value = shown_document({name: builtin(by_stored_name(spec)[name])})[name]
    if isinstance(value, dict):
        value = {key: item for key, item in value.items() if item not in ("", [], 0, None)}
    return value


def diff_text(
    changes: Changes, old: str = "current", new: str = "recipe", words: Words = OF_RECIPES
) -> str:
    """Return a plan as a unified diff; `old` and `new` are the names of the compared states."""
    lines: list[str] = []
    for change in changes.changes:
        if change.kind == "processor" or change.kind in ("plug", "deployment", "agent", "network"):
            name = f"{words.of(change.kind)}/{change.name}"
            before, after = (
                _recipe_lines(change.kind, spec, words) for spec in (change.before, change.after)
            )
            lines += difflib.unified_diff(
                before, after, f"{old} {name}", f"{new} {name}", lineterm="", n=2
            )
            lines += [f"edited {name}: {path}" for path in change.edited]
    return "".join(f"{row}\n" for row in lines)


def _recipe_lines(kind: str, spec: Any, words: Words) -> list[str]:
    """Return an object as a recipe has it, with its outermost keys in the words of its user."""
    if spec is None:
        return []
    if kind == "network":
        values = recipe_values(spec)
        del values["version"]
        return text_of(_with_worded_keys(values, words)).splitlines()
    parts: dict[str, Any] = {f"{kind}s": (spec,)}
    section = recipe_values(shown_network(NetworkSpec(name="", **parts)))[f"{kind}s"]
    if kind == "processor":  # a recipe omits the default, which depends on other objects
        section = {"concurrency": spec.concurrency} | _with_worded_keys(section[spec.name], words)
    return text_of(section).splitlines()


def _with_worded_keys(values: Mapping[str, Any], words: Words) -> dict[str, Any]:
    return {words.of(key): value for key, value in values.items()}


def plan_document(
    changes: Changes,
    waiting: Mapping[QueueName, int],
    revision: int | None,
    affected: Sequence[AffectedWork] = (),
) -> Document:
    """Return a plan as a JSON document."""
    return {
        "network": changes.network,
        "new": changes.new,
        "revision": revision,
        "changes": [_change_document(change) for change in changes.changes],
        "waiting": dict(waiting),
        "affected": to_document(affected),
    }


def _change_document(change: Change) -> Document:
    fields = [current_of(change.kind, field) for field in change.fields]
    return {**to_document(change), "fields": fields}
