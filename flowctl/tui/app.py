"""The Textual application: settings, threads, keys and theme, which outlive views."""

import asyncio
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue

from textual.app import App

from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.contexts import DEFAULT
from flowctl.base.config.settings import Settings, load
from flowctl.base.system import terminal
from flowctl.errors import Denied
from flowctl.model.cluster.access import Role, Token
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control, open_control
from flowctl.tui.commands import user_config
from flowctl.tui.commands.user_config import UserConfig
from flowctl.tui.core.actions import Registry
from flowctl.tui.core.background_reads import Opener, ThreadPool
from flowctl.tui.core.input_history import InputHistory
from flowctl.tui.core.keymap import Keymap
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.main_screen import MainScreen
from flowctl.tui.registry import registry
from flowctl.tui.views.all_views import VIEW_TABS
from flowctl.tui.widgets.textual_internals import adapt_driver, filter_controls
from flowctl.tui.widgets.themes import THEMES, choose, is_plain

CONNECT_TIMEOUT = 2.0
"""Seconds until the broker counts as unreachable."""
_LOCAL = frozenset({"clusters"})
"""Views that show settings of this machine."""


@dataclass(frozen=True)
class CockpitOptions:
    """Options of `flowctl ui`."""

    command: str = ""
    """Command to run at the start."""
    reopened: bool = False
    """Whether a page was reloaded: the command ran before, so only its view is opened."""
    readonly: bool = False
    theme: str = ""
    keymap: str = ""
    ascii: bool | None = False
    """Whether only ASCII characters are shown; None detects the terminal."""
    bell: bool = False
    """Whether the terminal bell rings for new alerts."""
    shell: Mapping[str, str] = field(default_factory=dict)
    """The commands of flowctl with their descriptions."""
    is_remote: bool = False
    """Whether another person uses it in a browser, who must not use files and programs here."""
    token: Token | None = None
    """The token of this person, whose rights the cockpit has; None if an account limits them."""
    report: str = ""
    """What is shown instead of a cluster: an incident report."""
    tour: bool = False
    """Whether the tour of `flowctl demo` is offered."""
    statuses: SimpleQueue[tuple[str, bool]] | None = None
    """The messages of `flowctl dev`, and whether each is an error, which stays until the next."""
    hint: str = ""
    """Follows each of these messages that is no error."""


class Cockpit(App[None], inherit_bindings=False):
    """The Textual application."""

    ENABLE_COMMAND_PALETTE = False
    TITLE = "flowctl"
    shows_past = False
    """Whether the view shows the past, in which nothing can be changed."""
    denied: frozenset[str] = frozenset()
    """The IDs of the actions that the user has no right for, and that are not offered."""

    def __init__(
        self,
        settings: Settings,
        options: CockpitOptions = CockpitOptions(),
        *,
        clock: Clock | None = None,
        opener: Opener | None = None,
        ticks: bool = True,
        environ: Mapping[str, str] | None = None,
    ) -> None:
        environ = os.environ if environ is None else environ
        theme = choose(options.theme or settings.theme, environ)

        super().__init__(ansi_color=True)
        adapt_driver(self.driver_class)
        filter_controls(self)

        self.settings, self.options, self.environ = settings, options, environ
        self._first_paths = settings.paths
        self.clock = clock or SystemClock()
        self.begun = self.clock.now()
        """Earlier changes are undone only after a confirmation."""
        self.ticks = ticks
        """Whether the screen is updated every second; tests do it themselves."""
        self.session_readonly = options.readonly
        """Whether read-only mode is on until the end of the session."""

        encoding = sys.stdout.encoding or ""
        self.ascii = is_plain(environ, encoding) if options.ascii is None else options.ascii
        self.color_theme = THEMES[theme]
        self.alert_bell = options.bell

        history = Path(os.devnull) if self.is_remote else settings.paths.data / "ui-history"
        self.input_history = InputHistory(history)
        self.shell = options.shell
        left_out = _LOCAL if self.is_remote else frozenset()
        self.views = {tab.name: tab for tab in VIEW_TABS if tab.name not in left_out}
        self.folder = Path(settings.paths.config).parent
        """The folder with the user's own settings."""

        self.user_config = self._load_user_config()
        self.threads = ThreadPool(opener or self._opener(settings))
        self._interrupts = 0.0

        for color_theme in THEMES.values():
            self.register_theme(color_theme.theme())
        self.theme = f"flowctl-{theme}"

    def _opener(self, settings: Settings) -> Opener:
        return partial(self._open, settings)

    @contextmanager
    def _open(self, settings: Settings) -> Iterator[Control]:
        with open_control(
            settings, name="flowctl ui", clock=self.clock, connect_timeout=CONNECT_TIMEOUT
        ) as control:
            unlimited = replace(control.in_environment(), is_remote=self.is_remote)
            yield unlimited.limit_to(self.options.token) if self.options.token else unlimited

    @property
    def readonly(self) -> bool:
        """Whether changes are disabled."""
        token = self.options.token
        return (
            self.session_readonly
            or self.shows_past
            or self.settings.readonly
            or (token is not None and token.role is Role.VIEWER)
        )

    @property
    def is_remote(self) -> bool:
        """Whether files, programs and other clusters of this machine must not be used.

        That is if another person uses the cockpit in a browser, or if it shows a report.
        """
        return self.options.is_remote or bool(self.options.report)

    def refuse_remote(self, what: str) -> None:
        """Refuse what uses files, programs or other clusters of this machine.

        Raises:
            Denied: another person uses it in a browser, or it shows a report.
        """
        if self.is_remote:
            medium = "report" if self.options.report else "browser"
            raise Denied(f"{what}: not available in a {medium}", remedy="use flowctl in a shell")

    @property
    def guard(self) -> str:
        """The name to type to confirm a change in production; empty elsewhere."""
        return self.settings.context if self.settings.production else ""

    @property
    def cluster(self) -> str:
        """The name of the cluster; empty for the default context."""
        if self.options.report:
            return self.options.report
        return "" if self.settings.context == DEFAULT else self.settings.context

    def move(self, name: str) -> None:
        """Connect to the cluster of another context, without waiting for threads of the former one.

        Raises:
            FlowError: there is no such context, or it cannot be used; nothing was changed.
        """
        self.refuse_remote("another cluster")
        settings = self._settings_of(name)
        theme = choose(self.options.theme or settings.theme, self.environ)
        former_threads = self.threads
        self.threads = ThreadPool(self._opener(settings))
        self.settings = settings
        former_threads.shutdown()
        if theme != self.color_theme.name:
            self.set_theme(theme)

    def _settings_of(self, name: str) -> Settings:
        environ = {**self.environ, "FLOWCTL_CONFIG": str(self.settings.paths.config)}
        return load(environ, {"context": name, "environment": self.settings.environment_name})

    def threads_of(self, name: str) -> ThreadPool:
        """Return threads for the cluster of another context; the caller closes them.

        Raises:
            FlowError: there is no such context, or it cannot be used.
        """
        return ThreadPool(self._opener(self._settings_of(name)))

    def _load_user_config(self) -> UserConfig:
        # Plugins run programs of this machine.
        folder = Path(os.devnull) if self.options.is_remote else self.folder
        return user_config.load(registry(), folder, self.options.keymap, VIEW_TABS)

    @property
    def registry(self) -> Registry:
        """All actions."""
        return self.user_config.registry

    @property
    def keymap(self) -> Keymap:
        """The keys of all actions."""
        return self.user_config.keymap

    def key_label(self, name: str) -> str:
        """Return the key of the action with this ID, as hints show it."""
        return self.keymap.key_label(self.registry[name])

    def reload(self) -> None:
        """Read keys, columns and plugins again.

        Raises:
            Misconfigured: a file is invalid; nothing was changed.
        """
        self.user_config = self._load_user_config()

    def get_default_screen(self) -> MainScreen:
        """Return the main screen with the first view."""
        return MainScreen(self, ViewLocation(VIEW_TABS[0].name), tour=self.options.tour)

    def on_load(self) -> None:
        """Restore the terminal on SIGTERM, too."""
        terminal.handle_termination(asyncio.get_running_loop(), self.exit)

    def on_ready(self) -> None:
        """Run the command given on the command line."""
        if self.options.command and isinstance(self.screen, MainScreen):
            self.screen.command_line.run(self.options.command, reopened=self.options.reopened)
        if self.options.statuses and isinstance(self.screen, MainScreen):
            self.set_interval(0.2, partial(self._show_statuses, self.screen, self.options.statuses))

    def _show_statuses(self, screen: MainScreen, statuses: SimpleQueue[tuple[str, bool]]) -> None:
        while not statuses.empty():
            text, is_error = statuses.get()
            screen.lasting = Notice(screen.now(), text, Tone.BAD) if is_error else None
            hint = self.options.hint
            shown = f"{text}; {hint}" if hint and not is_error else text
            screen.report(shown, Tone.BAD if is_error else Tone.PLAIN)

    def set_theme(self, name: str) -> None:
        """Change the theme."""
        self.color_theme = THEMES[name]
        self.theme = f"flowctl-{name}"
        self.screen.refresh(layout=True)
        for widget in self.screen.query("*"):
            widget.refresh()

    @property
    def is_developing(self) -> bool:
        """Whether it shows the instance of `flowctl dev`, which applies each saved file."""
        return self.options.statuses is not None and self.settings.paths == self._first_paths

    @property
    def after_quitting(self) -> str:
        """What becomes of the daemons when the user quits."""
        if self.options.tour:
            return "the example stops and is removed"
        if self.options.statuses is not None:
            return "the instance of flowctl dev stops, and keeps its data"
        return "all daemons and their work keep running"

    def handle_interrupt(self) -> None:
        """Handle Ctrl-C: the second within two seconds quits."""
        now = self.clock.monotonic()
        if now - self._interrupts < 2.0 and self._interrupts:
            self.exit()
            return
        self._interrupts = now
        if isinstance(self.screen, MainScreen):
            self.screen.show_message(f"press Ctrl-C again to quit; {self.after_quitting}")

    async def action_quit(self) -> None:
        """Quit."""
        self.exit()

    def on_unmount(self) -> None:
        """End the threads."""
        self.threads.close()
