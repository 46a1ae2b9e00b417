"""The order of the rows of a tree, and the lines that connect them."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple


class RailStyle(NamedTuple):
    """The pieces of the lines, all of one width."""

    through: str
    tee: str
    corner: str


WIDE = RailStyle("│  ", "├─ ", "└─ ")
NARROW = RailStyle("│ ", "├ ", "└ ")
ASCII = RailStyle("|  ", "|- ", "`- ")


@dataclass(frozen=True, slots=True)
class Branch[T]:
    """An item at its place in a tree."""

    item: T
    continues: tuple[bool, ...] = ()
    """For each level below the root, down to this item: whether a sibling follows."""

    @property
    def depth(self) -> int:
        """0 for a root."""
        return len(self.continues)

    def rails(self, style: RailStyle = WIDE) -> str:
        """Return the lines before the item."""
        if not self.continues:
            return ""
        *above, continues = self.continues
        return _through(above, style) + (style.tee if continues else style.corner)

    def rails_below(self, *, has_children: bool) -> str:
        """Return the lines before further rows of the item, which precede its children."""
        return _through((*self.continues, has_children), WIDE)


def walk[T](roots: Sequence[T], children: Callable[[T], Sequence[T]]) -> Iterator[Branch[T]]:
    """Yield the items of trees of any depth, each before its children."""
    stack = [Branch(root) for root in reversed(roots)]
    while stack:
        branch = stack.pop()
        yield branch
        stack += [
            Branch(child, (*branch.continues, index > 0))
            for index, child in enumerate(reversed(children(branch.item)))
        ]


def _through(levels: Sequence[bool], style: RailStyle) -> str:
    blank = " " * len(style.through)
    return "".join(style.through if continues else blank for continues in levels)
