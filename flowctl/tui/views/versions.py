"""The versions of a network; Enter shows the differences, and R restores one."""

from __future__ import annotations

from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import line
from flowctl.tui.core.view import opens


class Versions(ListView):
    """A row for each version, newest first."""

    word = "versions"
    words = "Versions of networks: who changed what and why, compare, restore"
    none = "no versions; every change of a recipe makes one"
    kind = "version"
    takes = True
    period = 2.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return tuple(
            Action(
                f"{view}.versions", ("v",), "versions: compare and restore", Group.LOOK, view,
                frozenset({kind}), handler=opens("versions"),
            )
            for view, kind in (("networks", "network"), ("processors", "processor"))
        )  # fmt: skip

    def command(self) -> str:
        """Return the same as a command."""
        about = self.place.about
        return line("flowctl", "versions", about.address) if about else super().command()
