"""Collapsible trees of networks and of the upstream objects of an object.

The key of a row begins with that of its parent, which is how parents and children are found.
"""

from collections.abc import Mapping
from typing import Any

from flowctl.base.text.formatting import count, plural
from flowctl.features.monitoring.services import trees
from flowctl.features.monitoring.text.trees import CollapsedRows, Forest, forest, visible
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import Row
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import look
from flowctl.tui.widgets.grid import Grid
lazy from flowctl.services import object_names

_GROWS = frozenset(trees.KINDS)
_USED = _GROWS - {"network"}


class CollapsibleGrid(Grid):
    """Rows that can be collapsed."""

    def __init__(self) -> None:
        super().__init__()
        self.forest = Forest()
        self.levels = 0
        """The number of expanded levels; 0 until the user changes it."""
        self.notices: dict[str, bool] = {}
        """Key of a row to whether the user expanded or collapsed it."""

    @property
    def folds(self) -> CollapsedRows:
        """The current state of the tree."""
        return CollapsedRows(self.levels or self.forest.levels, self.notices)

    def arrange_rows(self) -> tuple[Row, ...]:
        """Return the visible rows."""
        return visible(self.forest, self.folds, self.filter, self.order, faults=self.faults)


class Tree(ListView):
    """Networks, processors, sockets, plugs, workers and agents below each other.

    The tab `users` has the upstream objects of an object instead; for a host, its processors.
    """

    scopes = ListView.scopes | {"folds"}
    signs = (
        ("▾ ▸", "expanded, collapsed"),
        ("→ ←", "plug to another socket, plug from another socket"),
        ("CONC. 2/4", "concurrency: 2 of 4 running; for an agent, its slots"),
        ("BUSY", "part of the concurrency in use; for a host, CPU"),
        ("DEPTH", "messages waiting or in progress"),
        ("IN, OUT", "messages per second received, processed"),
    )
    grid: CollapsibleGrid
    kind = "object"

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        fold = Binder(Tree, Group.MOVE, "folds")

        return (
            look("tree", "x", "tree: its parts and workers", _GROWS),
            look("users", "u", "used by: its upstream sockets and plugs", _USED),
            fold("tree.right", "right", "expand, then go to the first child", Tree.do_unfold),
            fold("tree.left", "left", "collapse, then go to the parent", Tree.do_fold),
            fold("tree.in", "}", "expand one more level", lambda view: view.do_level(1)),
            fold("tree.out", "{", "collapse one level", lambda view: view.do_level(-1)),
        )

    def make_grid(self) -> Grid:
        """Return rows that can be collapsed."""
        return CollapsibleGrid()

    # Reading

    def reader(self) -> Read:
        """Read the trees."""
        about = self.location.about
        network = self.main_screen.network
        tree_of = trees.upstream_tree if self.view_name == "users" else trees.of

        def read(control: Control) -> Forest:
            if about is None:
                items = trees.network_tree(control, network)
            else:
                items = tree_of(control, about.kind, about.address)

            return forest(items, object_names.words(control, network))

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows."""
        self.grid.forest = value
        super().show(value, stale=stale)

    def row_target(self, row: Row) -> Target:
        """Return the object of a row."""
        return Target(str(row.document["kind"]), row.name, row.network, row.document)

    def heading(self) -> list[Span]:
        """Show the object, the number of rows and the filters."""
        grid = self.grid
        about = self.location.about
        total = len(grid.board.rows)
        words = self.main_screen.words
        title = "upstream of" if self.view_name == "users" else "tree of"
        spans = [
            Span(
                f"{title} {words.of(about.kind)} {about.address}" if about else self.view_name,
                Tone.STRONG,
            )
        ]
        spans.append(Span(f"  {plural(total, 'object')}, {count(len(grid.rows))} shown", Tone.DIM))
        return [*spans, *self.selection_notes()]

    def command(self) -> str:
        """Return the same as a command."""
        about = self.location.about
        if about is None:
            return line(
                "flowctl", "tree", *([self.main_screen.network] if self.main_screen.network else [])
            )
        options = ["--users"] if self.view_name == "users" else []
        return line("flowctl", "tree", f"{about.kind}/{about.address}", *options)

    def memory(self) -> dict[str, Any]:
        """Keep which rows are collapsed."""
        return {
            **super().memory(),
            "levels": self.grid.levels,
            "overrides": dict(self.grid.notices),
        }

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore the state."""
        super().recall(memory)
        self.grid.levels = memory.get("levels", 0)
        self.grid.notices = dict(memory.get("overrides", {}))

    # Expand and collapse

    def do_unfold(self) -> None:
        """Expand the row; if it is expanded, go to its first child."""
        row = self.grid.row
        if row is None:
            return
        below = self.grid.rows[self.grid.at + 1 : self.grid.at + 2]
        if below and below[0].key.startswith(row.key):
            self.grid.move(1)
        else:
            self._set_open(row.key, opened=True)

    def do_fold(self) -> None:
        """Collapse the row; if it is collapsed, go to its parent."""
        row = self.grid.row
        if row is None:
            return
        below = self.grid.rows[self.grid.at + 1 : self.grid.at + 2]
        if below and below[0].key.startswith(row.key) and not self.grid.filter.text:
            self._set_open(row.key, opened=False)
            return
        above = [n for n in range(self.grid.at) if row.key.startswith(self.grid.rows[n].key)]
        if above:
            self.grid.move(above[-1] - self.grid.at)

    def _set_open(self, key: str, *, opened: bool) -> None:
        self.grid.notices[key] = opened
        self.grid.apply_filter()

    def do_level(self, step: int) -> None:
        """Expand or collapse a whole level."""
        levels = self.grid.folds.levels + step
        self.grid.levels = max(1, min(levels, self.grid.forest.deepest))
        self.grid.notices = {}
        self.grid.apply_filter()
        self.main_screen.repaint_bars()
