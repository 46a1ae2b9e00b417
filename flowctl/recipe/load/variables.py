"""Insert the `variables` of a recipe where its values contain `${NAME}`."""

from __future__ import annotations

import re

from msgspec.structs import replace

from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import Listing, MappingNode, Node, Scalar

_REFERENCE = re.compile(r"\$\{(\w+)\}")
_MOST_INSERTED = 1 << 20
"""Characters, over all references."""


def with_variables(document: Node, notes: Notes) -> Node:
    """Return a document with its variables inserted.

    Other names stay, since shells and pip use the syntax too.
    """
    entries = document.entries if isinstance(document, MappingNode) else ()
    table = next((entry.value for entry in entries if entry.key == "variables"), None)
    if not isinstance(table, MappingNode):
        return document
    values: dict[str, Scalar] = {}
    left = _MOST_INSERTED

    def insert(match: re.Match[str]) -> str:
        nonlocal left
        text = values[match[1]].text if match[1] in values else match[0]
        left -= len(text)
        return text if left >= 0 else ""

    def expand(node: Node) -> Node:
        if isinstance(node, Listing):
            return replace(node, items=tuple(map(expand, node.items)))
        if isinstance(node, MappingNode):
            return replace(
                node, entries=tuple(replace(e, value=expand(e.value)) for e in node.entries)
            )
        if (text := _REFERENCE.sub(insert, node.text)) == node.text:
            return node
        whole = _REFERENCE.fullmatch(node.text)  # then a number stays a number
        return replace(node, text=text, value=values[whole[1]].value if whole and text else text)

    # Lazily, so that each variable may use earlier ones.
    expanded_variables = ((entry.key, expand(entry.value)) for entry in table.entries)
    values.update((name, node) for name, node in expanded_variables if isinstance(node, Scalar))
    expanded = expand(document)
    if left < 0:
        notes.add(
            "variables", f"they insert more than {_MOST_INSERTED:,} characters", place=table.place
        )
    return expanded
