"""What the parts of the main screen may use of it.

They do not import the screen, which is made of them.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from textual.app import App
from textual.geometry import Size

from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Action
from flowctl.tui.core.confirmation import ActionState
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.protocols import ViewScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import History
from flowctl.tui.widgets.panels import Panel


class PartScreen(ViewScreen, Protocol):
    """The screen, as each of its parts uses it."""

    notices: list[Notice]

    @property
    def app(self) -> App[Any]:
        """The Textual application."""

    @property
    def view(self) -> View:
        """The present view."""

    @property
    def panel(self) -> Panel | None:
        """The open panel."""

    def active(self) -> list[Action]:
        """Return the actions that are available now."""

    def action_state(self, targets: Sequence[Target], hidden: Sequence[Target]) -> ActionState:
        """Return what decides whether an action is possible."""

    def run_command(self, text: str) -> None:
        """Run a command line of the cockpit."""

    def in_shell(self, command: str) -> str:
        """Return a command with the options that select the present cluster."""

    def report(self, text: str, tone: Tone, command: str = "") -> None:
        """Show a message from another thread, and refresh the view."""

    def take(self, key: str, character: str | None) -> None:
        """Handle a key."""

    def call_later(self, callback: Callable[..., Any], *args: Any) -> bool:
        """Call a function in the thread of the screen; may be used from other threads."""

    def call_after_refresh(self, callback: Callable[..., Any], *args: Any) -> bool:
        """Call a function after the screen was painted."""

    def refresh(self, *, layout: bool) -> object:
        """Paint the screen again."""


class NavigationScreen(PartScreen, Protocol):
    """The screen, as navigation uses it."""

    history: History

    def mount_view(self, view: View) -> None:
        """Replace the present view."""


class CommandScreen(PartScreen, Protocol):
    """The screen, as the command line, the menu and the choice of a cluster use it."""

    @property
    def context(self) -> str:
        """The network that is shown, or a word for all."""

    @property
    def size(self) -> Size:
        """The size of the screen."""

    def begin_tour(self) -> None:
        """Show the tour of `flowctl demo`, or how to get to it."""

    def reset(self) -> None:
        """Discard all state of the former cluster."""
