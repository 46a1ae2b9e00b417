"""Which socket of a composition leads to which, for the graph. Pure."""

from __future__ import annotations

from collections.abc import Set
from itertools import product

from flowctl.model.calls.canvas import Canvas, Funnel, Node, Parallel, Pipeline, Step

Link = tuple[str, str]
"""A socket, and one that runs after it."""


def links_of(canvas: Canvas) -> tuple[Link, ...]:
    """Return the links of a composition, also those from the task that returned it to its first steps.

    A canvas of a recipe has none: the graph draws it from its declaration.
    """
    if canvas.exit and not canvas.is_returned:
        return ()
    found: set[Link] = set()
    _follow(canvas.program, {canvas.name} if canvas.is_returned else set(), found)
    prefix = f"{canvas.network}/"
    return tuple(sorted((one.removeprefix(prefix), two.removeprefix(prefix)) for one, two in found))


def _follow(node: Node, before: Set[str], found: set[Link]) -> Set[str]:
    """Add the links of a node that runs after the sockets `before`; return the sockets at which it ends."""
    if isinstance(node, Step):
        found.update(product(before, [node.socket]))
        return {node.socket}
    if isinstance(node, Pipeline):
        for step in node.steps:
            before = _follow(step, before, found)
        return before
    if not isinstance(node, Parallel | Funnel):
        return _follow(node.step, before, found)
    ends = {end for branch in node.branches for end in _follow(branch, before, found)} or before
    return _follow(node.final, ends, found) if isinstance(node, Funnel) else ends
