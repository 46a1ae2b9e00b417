"""The changes between two versions as a unified diff: first the recipe, and then the files."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.base.text.formatting import harmless, printable
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.snapshots import CodeChange
from flowctl.model.networks.words import Words
from flowctl.output.render.networks.changes import diff_text
from flowctl.recipe.changes.diff import Change, Changes


def diff_with_code(
    changes: Changes, code: Sequence[CodeChange] | None, old: str, new: str, words: Words
) -> str:
    """Return a unified diff; `old` and `new` are the names of the compared states."""
    if not code:
        return diff_text(changes, old, new, words)

    recipe = replace(changes, changes=tuple(map(_without_inline_code, changes.changes)))
    rows = (row for change in code for row in _rows(change, old, new))
    return diff_text(recipe, old, new, words) + "".join(f"{row}\n" for row in rows)


def _without_inline_code(change: Change) -> Change:
    """Return a change without the difference of its inline code, which is shown as a file."""
    before, after = change.before, change.after
    if not (isinstance(before, ProcessorSpec) and isinstance(after, ProcessorSpec)):
        return change
    if not (before.source.code and after.source.code):
        return change

    source = replace(before.source, code=after.source.code)
    return replace(change, before=replace(before, source=source))


def _rows(change: CodeChange, old: str, new: str) -> Iterator[str]:
    processors = ", ".join(change.processors)
    if not change.path:
        yield f"code of {processors}: {change.note}"
        return

    file = f"{printable(change.path)} ({processors})"
    yield "--- /dev/null" if change.action == "add" else f"--- {old} {file}"
    yield "+++ /dev/null" if change.action == "remove" else f"+++ {new} {file}"

    if change.note:
        yield f"\\ {change.note}"
    for row in change.lines:
        # `harmless` drops a whole escape sequence, in which code could be hidden.
        yield harmless(row.removesuffix("\r").replace("\x1b", "·"))
