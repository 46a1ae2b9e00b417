"""Chooses the rows of a run (`run_nodes.py`) that a screen shows.

Lists and loops are folded, and so is everything inside them. To reveal a node, just enough is
unfolded: each list around the node shows only the child that contains the node, and the children
with problems.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from flowctl.model.calls.run_nodes import PAGE, NodeKind, RunNode, RunTree
from flowctl.model.calls.runs import RunStatus

_FIRST_ROWS = 24
"""Rows up to which the calls outside of lists are unfolded at first."""
_FEW_BRANCHES = 6
_PROBLEM_PARTS = 8
"""The parts with problems that a list shows beside a revealed one."""
_LAST_PARTS = 3
"""A list also shows its other open parts, once they are so few."""
_QUIET_WAITS = (RunStatus.HELD, RunStatus.DELAYED, RunStatus.EVENT, RunStatus.KEPT, RunStatus.JOIN)


@dataclass(frozen=True)
class Unfolding:
    """What a user has chosen to see."""

    sizes: Mapping[str, int] = field(default_factory=dict)
    """By the key of a node, how many of its children are shown; 0 folds it."""
    revealed: tuple[str, ...] | None = None
    """The keys of nodes; None stands for the `focus`."""
    search: str = ""
    only_problems: bool = False

    def with_size(self, node: RunNode, size: int) -> Unfolding:
        """Return it with a node folded or unfolded."""
        return replace(self, sizes={**self.sizes, node.key: size})

    def revealing(self, node: RunNode) -> Unfolding:
        """Return it with one more node revealed."""
        above = {ancestor.key for ancestor in node.ancestors()}
        sizes = {key: size for key, size in self.sizes.items() if size or key not in above}
        return replace(self, sizes=sizes, revealed=(*(self.revealed or ()), node.key))


class FoldedRow(NamedTuple):
    """A row on the screen."""

    node: RunNode
    more: int = 0
    """If set, the row stands for so many children of the node that are not shown."""

    @property
    def key(self) -> str:
        """Its identity."""
        return f"{self.node.key}/more" if self.more else self.node.key


def problems(tree: RunTree) -> list[RunNode]:
    """Return the nodes that have failed or wait for a person or a retry, in the order of rows."""
    return [node for node in tree.nodes.values() if node.is_problem]


def focus(tree: RunTree, start: str = "") -> RunNode | None:
    """Return the node that a user looks for: the call `start`, or else what failed or waits."""
    if start in tree.nodes:
        return _origin(tree, tree.nodes[start])
    if urgent := min(problems(tree), key=_urgency, default=None):
        return _origin(tree, urgent)
    is_moving = any(node.own_status is RunStatus.QUEUED for node in tree.nodes.values())
    return tree.root.cause if tree.root.status in _QUIET_WAITS and not is_moving else None


def _origin(tree: RunTree, node: RunNode) -> RunNode:
    """Return the step whose failure a handler has passed on to a node, or else the node."""
    failure = node.call.failure if node.call and node.has_own_failure else None
    step = tree.nodes.get(failure.call_id) if failure else None
    return step if step and step.has_own_failure and node in step.ancestors() else node


def _urgency(node: RunNode) -> int:
    if node.own_status is RunStatus.FAILED:
        return 2 if node.call and node.call.is_caught else 0
    return 1 if node.own_status is RunStatus.APPROVAL else 3


def found_nodes(tree: RunTree, matches: Iterable[str]) -> list[RunNode]:
    """Return the nodes for the calls that match a search: a part if its first call does."""
    ids = set(matches)
    nodes = []
    stack = [tree.root]
    while stack:
        node = stack.pop()
        first = node.first_call if node.is_part or node.kind is NodeKind.CALL else None
        is_match = first is not None and first.id in ids
        if is_match:
            nodes.append(node)
        if not (is_match and node.is_part):
            stack += reversed(node.children)
    # The input of the call that has started a list often contains those of all parts.
    above = _keys_above(nodes)
    return [node for node in nodes if node.key not in above]


def _keys_above(nodes: Iterable[RunNode]) -> set[str]:
    keys = set[str]()
    for node in nodes:
        for ancestor in node.ancestors():
            if ancestor.key in keys:
                break
            keys.add(ancestor.key)
    return keys


class Folding:
    """The rows of a tree for an `Unfolding`; `matches` are the calls that its search has found."""

    def __init__(
        self, tree: RunTree, unfolding: Unfolding, matches: Sequence[str] = (), start: str = ""
    ) -> None:
        self._sizes = unfolding.sizes
        self._is_filtered = bool(unfolding.search or unfolding.only_problems)
        self.targets = _targets(tree, unfolding, matches, start)
        """The nodes that are revealed or found."""
        self._unfolded = _keys_above(self.targets)
        self._on_the_way = self._unfolded | {node.key for node in self.targets}
        self._whole = set() if self._is_filtered else _unfolded_at_first(tree.root)
        if start in tree.nodes and not self._is_filtered:
            self._whole.add(start)
        parts = [node for node in self.targets if node.is_part]
        if unfolding.search and len(parts) == 1:
            self._whole.add(parts[0].key)
        self.root = FoldedRow(tree.root)

    def below(self, row: FoldedRow) -> list[FoldedRow]:
        """Return the rows directly below a row; there are none if it is folded."""
        node = row.node
        size = self._sizes.get(node.key)
        if row.more or size == 0:
            return []

        is_on_the_way = node.key in self._unfolded
        if size is None and is_on_the_way and self._is_filtered:
            return [FoldedRow(child) for child in node.children if child.key in self._on_the_way]
        if size is None and (node.key in self._whole or (is_on_the_way and not node.has_parts)):
            size = PAGE
        if size is None and not is_on_the_way:
            return []

        chosen = {*node.children[: size or 0], *self._notable(node)}
        rows = [FoldedRow(child) for child in node.children if child in chosen]
        if more := len(node.children) - len(rows) + node.missing:
            is_between = node.kind is NodeKind.LOOP and bool(rows)
            rows.insert(len(rows) - is_between, FoldedRow(node, more))
        return rows

    def _notable(self, node: RunNode) -> Iterator[RunNode]:
        """Yield the children that are shown wherever they are in a long list."""
        yield from (child for child in node.children if child.key in self._on_the_way)
        yield from [child for child in node.children if child.problems][:_PROBLEM_PARTS]
        remaining = [child for child in node.children if child.is_open and not child.problems]
        if len(remaining) <= _LAST_PARTS:
            yield from remaining
        if node.kind is NodeKind.LOOP:
            yield node.children[-1]

    def rows(self) -> Iterator[FoldedRow]:
        """Yield all rows, each before those below it."""
        stack = [self.root]
        while stack:
            row = stack.pop()
            yield row
            stack += reversed(self.below(row))


def _targets(
    tree: RunTree, unfolding: Unfolding, matches: Sequence[str], start: str
) -> list[RunNode]:
    if unfolding.search:
        nodes = found_nodes(tree, matches)
        return [node for node in nodes if node.problems or not unfolding.only_problems]
    if unfolding.only_problems:
        return problems(tree)
    if unfolding.revealed is None:
        return list(filter(None, [focus(tree, start)]))
    return [tree.nodes[key] for key in unfolding.revealed if key in tree.nodes]


def _unfolded_at_first(root: RunNode) -> set[str]:
    """Return the upper nodes outside of lists, as far as their rows fit on a screen."""
    keys = set[str]()
    rows = 0
    waiting = deque([root])
    while waiting and rows < _FIRST_ROWS:
        node = waiting.popleft()
        if not node.has_parts or (is_mixed(node) and len(node.children) <= _FEW_BRANCHES):
            keys.add(node.key)
            rows += len(node.children)
            waiting += node.children
    return keys


def is_mixed(node: RunNode) -> bool:
    """Return whether the parts of a list begin with different tasks, or only some are lists."""
    beginnings = {
        (call.socket, part.kind is NodeKind.LIST)
        for part in node.children
        if (call := part.first_call)
    }
    return len(beginnings) > 1
