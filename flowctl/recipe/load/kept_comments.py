"""Reads the comments of a recipe, which its network keeps for the next export."""

from collections.abc import Iterator

from msgspec import Struct, structs

from flowctl.base.text.formatting import printable
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load import canvases
from flowctl.recipe.load.build import plug_within
from flowctl.recipe.load.comments import END, paths_and_lines
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import compose, spans
from flowctl.recipe.load.read import read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import Listing, MappingNode, Node
from flowctl.recipe.syntax.schema import PLUG


class _FoundComment(Struct, frozen=True):
    """A comment with the line of what it explains; lines count from 1."""

    line: int
    text: str
    beside: bool


def with_comments(spec: NetworkSpec, *texts: str) -> NetworkSpec:
    """Return the network of a valid recipe with the comments in the texts of its files."""
    comments = tuple(comment for text in dict.fromkeys(texts) for comment in _comments(spec, text))
    if not comments:
        return spec
    # As an export writes them, so that reading an export changes nothing.
    written = dump(structs.replace(spec, comments=comments))
    return structs.replace(spec, comments=_comments(spec, written))


def _comments(spec: NetworkSpec, text: str) -> tuple[Comment, ...]:
    comments = list(_scan(text)) if "#" in text else []
    if not comments:
        return ()
    node = compose(text.removeprefix("\ufeff"), Notes(), source="")
    paths: dict[int, str] = {}
    for path, line in paths_and_lines(node):
        paths.setdefault(line, path)
    names = _names_of_plugs(spec, node)
    last = max(paths, default=0)

    def path_of(comment: _FoundComment) -> str:
        step = -1 if comment.beside else 1
        lines = range(comment.line, 0 if comment.beside else last + 1, step)
        path = next((paths[line] for line in lines if line in paths), END)
        item_path = path.partition("]")[0] + "]"
        return names.get(item_path, path)

    return tuple(
        Comment(path=path_of(comment), text=comment.text, beside=comment.beside)
        for comment in comments
    )


def _names_of_plugs(spec: NetworkSpec, node: Node) -> dict[str, str]:
    """Return the path with the name of each plug, by the path with its number."""
    entries = node.entries if isinstance(node, MappingNode) else ()
    value = next((entry.value for entry in entries if entry.key == "plugs"), None)
    paths = {}
    for number, item in enumerate(value.items if isinstance(value, Listing) else ()):
        values = read(PLUG, item, "", Notes()) or {}
        name = values.get("name", "")
        if {"from", "to"} <= values.keys():  # unless it has variables, or only refines a plug
            plug = plug_within(spec.name, values)
            name = plug_name(canvases.from_completion(spec.processors, plug))
        paths[f"plugs[{number}]"] = f"plugs[{name}]"
    return paths


def _scan(text: str) -> Iterator[_FoundComment]:
    """Yield the comments: all text between the tokens of YAML that is not blank."""
    end = 0
    line = 0
    for start, stop in spans(text):
        if "#" in (gap := text[end : start.index]):
            first, *rest = gap.split("\n")
            is_alone = not text[:end].rpartition("\n")[2].strip()
            if "#" in first:
                yield _FoundComment(
                    start.line + 1 if is_alone else line + 1, _comment_text(first), not is_alone
                )
            yield from (
                _FoundComment(start.line + 1, _comment_text(other), False)
                for other in rest
                if "#" in other
            )

        if stop.index > end:
            end = stop.index
            line = stop.line


def _comment_text(line: str) -> str:
    """Return the text of a comment without its sign; control characters become visible."""
    return printable(line.partition("#")[2].removeprefix(" ").rstrip())
