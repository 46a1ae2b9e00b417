"""What views may use of the screen around them and of the application.

Views cannot import those two, which import the views. `Cockpit` (`app.py`) is the `Application`,
and `MainScreen` the `ViewScreen`; the other protocols describe their parts.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Protocol

from flowctl.base.clock import Clock
from flowctl.base.config.settings import Settings
from flowctl.model.cluster.journal import Entry
from flowctl.model.local_run import Trial
from flowctl.model.networks.words import Words
from flowctl.output.render.basics.layouts import Layouts
from flowctl.output.render.basics.lines import Line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.editing.draft_store import DraftStore
from flowctl.tui.core.actions import Action, Registry
from flowctl.tui.core.background_reads import ThreadPool
from flowctl.tui.core.input_history import InputHistory
from flowctl.tui.core.keymap import Keymap
from flowctl.tui.core.scale_staging import ScaleStaging
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.core.view_tabs import ViewTab
from flowctl.tui.widgets.panels import Panel
from flowctl.tui.widgets.prompt import Question
from flowctl.tui.widgets.themes import ColorTheme


class UserSettings(Protocol):
    """The user's own settings of the cockpit."""

    @property
    def layouts(self) -> Layouts:
        """Columns of listings."""


class Application(Protocol):
    """The application: what outlives views, and stays when another cluster is shown."""

    ascii: bool
    """Whether only ASCII characters are shown."""
    alert_bell: bool
    """Whether the terminal bell rings for new alerts."""
    begun: datetime
    """When the cockpit was started."""
    clock: Clock
    environ: Mapping[str, str]
    folder: Path
    """The folder with the user's own settings."""
    color_theme: ColorTheme
    threads: ThreadPool
    session_readonly: bool
    """Whether read-only mode is on until the end of the session."""
    denied: frozenset[str]
    """The IDs of the actions that the user has no right for, and that are not offered."""
    input_history: InputHistory
    settings: Settings
    """The settings of the cluster that is shown."""
    shows_past: bool
    """Whether the view shows the past, in which nothing can be changed."""
    shell: Mapping[str, str]
    """The commands of flowctl with their descriptions."""
    ticks: bool
    """Whether the screen is updated every second."""

    @property
    def user_config(self) -> UserSettings:
        """The user's own settings."""

    @property
    def cluster(self) -> str:
        """The name of the cluster; empty for the default context."""

    @property
    def guard(self) -> str:
        """The name to type to confirm a change in production; empty elsewhere."""

    @property
    def keymap(self) -> Keymap:
        """The keys of all actions."""

    def key_label(self, name: str) -> str:
        """Return the key of the action with this ID, as hints show it."""

    def threads_of(self, name: str) -> ThreadPool:
        """Return threads for the cluster of another context; the caller closes them."""

    @property
    def readonly(self) -> bool:
        """Whether changes are disabled."""

    @property
    def registry(self) -> Registry:
        """All actions."""

    @property
    def views(self) -> Mapping[str, ViewTab]:
        """The tabs of all views by name."""

    @property
    def is_remote(self) -> bool:
        """Whether another person uses it in a browser, who must not use files and programs here."""

    @property
    def is_developing(self) -> bool:
        """Whether it shows the instance of `flowctl dev`, which applies each saved file."""

    @property
    def after_quitting(self) -> str:
        """What becomes of the daemons when the user quits."""

    def refuse_remote(self, what: str) -> None:
        """Refuse what uses files, programs or other clusters of this machine."""

    def move(self, name: str) -> None:
        """Connect to the cluster of another context."""

    def reload(self) -> None:
        """Read the user's own settings again."""

    def set_theme(self, name: str) -> None:
        """Change the theme."""

    def handle_interrupt(self) -> None:
        """Handle Ctrl-C."""


class Navigator(Protocol):
    """Navigation between views."""

    def go(self, location: ViewLocation, *, inside: bool = False) -> None:
        """Open a view."""

    def move(self, cluster: str) -> None:
        """Connect to another cluster and show its overview."""

    def do_view(self, name: str) -> None:
        """Open a view by its name."""

    def do_open(self, name: str) -> None:
        """Open a view about the object under the cursor."""

    def do_enter(self) -> None:
        """Open the object under the cursor."""

    def copy(self, text: str, what: str = "") -> None:
        """Copy a text to the clipboard."""

    def set_network(self, name: str) -> None:
        """Show only this network; an empty name means all."""

    def do_leave(self) -> None:
        """Quit after a confirmation."""


class Reversal(Protocol):
    """Undoes or redoes changes, and returns them."""

    def __call__(self, control: Control, *, report: Callable[[str], None]) -> Sequence[Entry]:
        """Make the change; `report` receives what is left to do."""


class ChangeRunner(Protocol):
    """Runs actions that change something."""

    def start_with(
        self,
        action: Action,
        targets: Sequence[Target],
        hidden: Sequence[Target] = (),
        argument: str = "",
    ) -> None:
        """Run an action on some targets, after a confirmation if it needs one."""

    def carry_out(
        self, act: Callable[[Control], str], command: str, *, is_atomic: bool = False
    ) -> None:
        """Run a function in a thread and report its result."""

    def reversal_refusal(self, verb: str) -> str:
        """Return why no undo or redo is possible now; empty if it is."""

    def shift(self, verb: str, command: str, act: Reversal) -> None:
        """Undo or redo changes in a thread."""

    def undo_with(self, act: Callable[[], None]) -> None:
        """Let the next undo run a function, unless a change comes first."""

    def do_undo(self) -> None:
        """Undo the user's last change."""

    def do_redo(self) -> None:
        """Redo the user's last undone change."""


class TypeAheadQueue(Protocol):
    """Keys that wait for the first data of a view."""

    def start(self) -> None:
        """Apply the kept keys: the data has arrived."""

    def defer(self, typed: str, act: Callable[[], None]) -> bool:
        """Keep a function that needs the selection if there is no data yet.

        Return whether it was kept.
        """


class ViewScreen(Protocol):
    """The main screen, as views use it."""

    network: str
    """The network that the user has chosen to see; empty for all."""
    stage: ScaleStaging
    """The changes of concurrency that wait for Enter."""
    drafts: DraftStore
    """The user's edits of each network that are not applied yet."""
    trials: dict[str, Trial]
    """The trial run that the graph of each network shows."""

    @property
    def cockpit(self) -> Application:
        """The application."""

    @property
    def words(self) -> Words:
        """The words for the selected network, or for all."""

    @property
    def typeahead(self) -> TypeAheadQueue:
        """Keys that wait for the first data of the view."""

    @property
    def threads(self) -> ThreadPool:
        """The threads that read and change state."""

    @property
    def navigation(self) -> Navigator:
        """Navigation between views."""

    @property
    def action_runner(self) -> ChangeRunner:
        """Runs actions that change something."""

    def now(self) -> datetime:
        """Return the current time."""

    def repaint_bars(self) -> None:
        """Paint the bars again."""

    def run(self, action: Action) -> None:
        """Run an action on the selection."""

    def show_message(self, text: str, tone: Tone = Tone.PLAIN, command: str = "") -> None:
        """Show a message in the bottom bar and add it to the list of messages."""

    def open_prompt(self, question: Question) -> None:
        """Open the prompt."""

    def open_panel(self, panel: Panel) -> None:
        """Open a panel; an open one is closed first."""

    def confirm(
        self,
        lines: Sequence[Line],
        yes: Callable[[], None],
        name: str = "",
        title: str = "",
        commands: Sequence[str] = (),
    ) -> None:
        """Ask for confirmation with `y`, or by typing `name`.

        The equivalent `commands` can be copied.
        """
