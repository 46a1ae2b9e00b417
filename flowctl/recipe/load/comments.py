"""Comments in recipes that flowctl writes.

A comment belongs to the path of a value, such as `processors.price.retry` or `plugs[0]`. A network
stores the comments of its recipe (`kept_comments.py`), with the name of a plug in place of its
number.
"""

import re
from collections import defaultdict
from collections.abc import Iterator

from flowctl.base.text.formatting import printable
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load.parse import compose
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import Listing, MappingNode, Node

END = "end"
"""The path of comments after all keys."""
_BLOCKS = (":", "|", "|-", "|+")
"""How a line ends whose value begins in the next line; a comment can follow."""


class Comments:
    """Comments by the path of the key or item that they explain."""

    def __init__(self) -> None:
        self._above = defaultdict[str, list[str]](list)
        self._beside = defaultdict[str, list[str]](list)

    @classmethod
    def of(cls, spec: NetworkSpec) -> Comments:
        """Return the comments of a network, without those of objects that it no longer has."""
        comments = cls()
        names = {f"plugs[{plug_name(plug)}]": n for n, plug in enumerate(spec.plugs)}
        processors = {processor.name for processor in spec.processors}

        for comment in spec.comments:
            path = comment.path
            if path.startswith("plugs["):
                path = f"plugs[{names[path]}]" if path in names else ""
            elif path.startswith("processors."):
                path = path if path.split(".")[1] in processors else ""
            if not path:
                continue

            if comment.beside:
                comments.beside(path, comment.text)
            else:
                comments.above(path, comment.text)

        return comments

    def above(self, path: str, text: str) -> None:
        """Add a line above a key or item."""
        self._above[path].append(_line(text))

    def beside(self, path: str, text: str) -> None:
        """Add a comment at the end of the line of a key or item."""
        self._beside[path].append(_line(text))

    def insert(self, recipe: str) -> str:
        """Return the text of a recipe with the comments.

        The comment of a key that the recipe omits moves to the object that it belongs to.
        """
        lines = recipe.splitlines()
        positions = {**dict(paths_and_lines(compose(recipe, Notes()))), END: len(lines) + 1}
        starts = set(positions.values())
        above = _by_line(self._above, positions)
        beside = _by_line(self._beside, positions)

        commented: list[str] = []
        for number, line in enumerate(lines, 1):
            indent = line[: len(line) - len(line.lstrip())]
            commented += [f"{indent}# {text}".rstrip() for text in above[number]]

            following = "".join(lines[number : number + 1])
            is_text = number + 1 not in starts and not line.endswith(_BLOCKS)
            if line.endswith(",") or (following and is_text):  # the value continues there
                commented += [f"{indent}# {text}" for text in beside[number]]
                commented.append(line)
            elif beside[number]:
                commented.append(f"{line}  # {'; '.join(beside[number])}")
            else:
                commented.append(line)

        commented += [f"# {text}".rstrip() for text in above[positions[END]]]
        return "".join(f"{line}\n" for line in commented)


def _line(text: str) -> str:
    """Return a text as one line, so that it cannot end the comment."""
    return printable(re.sub(r"\s*[\n\r]\s*", " ", text))


def paths_and_lines(node: Node, path: str = "") -> Iterator[tuple[str, int]]:
    """Yield the path and the line of each key and item."""
    if isinstance(node, MappingNode):
        for entry in node.entries:
            inner = f"{path}.{entry.key}" if path else entry.key
            yield inner, entry.position.line
            yield from paths_and_lines(entry.value, inner)
    elif isinstance(node, Listing):
        for index, item in enumerate(node.items):
            yield f"{path}[{index}]", item.position.line
            yield from paths_and_lines(item, f"{path}[{index}]")


def _by_line(comments: dict[str, list[str]], positions: dict[str, int]) -> dict[int, list[str]]:
    texts_by_line = defaultdict[int, list[str]](list)
    for path, texts in comments.items():
        while path and path not in positions:
            path = path[: max(path.rfind("."), path.rfind("["), 0)]
        texts_by_line[positions.get(path, 1)] += texts
    return texts_by_line
