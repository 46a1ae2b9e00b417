"""The session of a command: global options, settings, and the connection to the cluster."""

import os
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import BinaryIO

import typer

from flowctl.base.clock import within
from flowctl.base.config.settings import Settings, load
from flowctl.base.system import ssh_calls
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.handled_options import note_handled
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import InvalidInput, NotFound, Refused
lazy from flowctl.base.text import texts
lazy from flowctl.services import object_names
lazy from flowctl.services.control import Control, open_control, without_cluster
lazy from flowctl.services.maintenance import database
lazy from flowctl.services.outages import sending
lazy from flowctl.services.records import send_warnings

BEFORE_COMMAND = "flowctl.before_command"
"""The key in `ctx.meta` of a function that gets the parsed command before it runs."""
CONNECT_TIMEOUT = 4.0
"""Seconds to wait for the broker before reporting it as unreachable."""
type _UseOfControl = Callable[[Control], None]
"""As an alias, it does not load the services for the field of a dataclass."""


@dataclass
class Session:
    """One run of the command line."""

    flags: Flags
    on_open: _UseOfControl | None = None
    """Called once, when the command first opens the cluster."""
    is_for_cluster: bool = False
    """Whether the command ignores the environment, since its objects belong to no network."""
    omits_copies: bool = False
    """Whether the command lists or selects the objects of production only."""

    @property
    def _overrides(self) -> dict[str, str]:
        flags = self.flags
        return {
            "network": flags.network,
            "context": flags.context,
            "environment": flags.environment,
        }

    @cached_property
    def settings(self) -> Settings:
        """The settings, overridden by the command line."""
        note_handled("--context")
        return load(overrides=self._overrides)

    @cached_property
    def own_settings(self) -> Settings:
        """The settings for commands that manage contexts.

        Unlike `settings`, they never default to the cluster that `host install` set up on this
        host, which not every user may open.
        """
        return load(overrides=self._overrides, uses_host=False)

    @contextmanager
    def control(
        self,
        *,
        prepare: _UseOfControl | None = None,
        timeout: float = 0.0,
        allow_newer: bool = False,
        allow_older: bool = False,
    ) -> Iterator[Control]:
        """Open the control; create an embedded database if it does not exist.

        `prepare` is called before the schema is checked. `timeout` limits all operations together,
        in seconds; 0 means no limit. `allow_newer` accepts a schema with which daemons of this
        version work, and `allow_older` also that of the previous release.
        """
        if ssh_calls.is_client():
            yield without_cluster(self.settings)
            return
        if self.settings.state.startswith("sqlite:"):
            self.settings.paths.make()
        with (
            within(timeout or None),
            send_warnings.shown_by(lambda text: write_stderr(f"warning: {text}\n")),
            open_control(self.settings, name="flowctl", connect_timeout=CONNECT_TIMEOUT) as control,
        ):
            if prepare:
                prepare(control)
            database.make_ready(control, allow_newer=allow_newer, allow_older=allow_older)
            limited = control if self.is_for_cluster else control.in_environment()
            limited = limited.without_copies() if self.omits_copies else limited
            if on_open := self.on_open:
                self.on_open = None
                on_open(limited)
            typed = os.fsencode(shlex.join(["flowctl", *sys.argv[1:]]))
            try:
                yield limited.for_user("cli", typed.decode(errors="replace"))
            except NotFound as error:
                raise object_names.reworded(limited, error) from error.__cause__

    @contextmanager
    def control_for_send(self, timeout: float = 0.0) -> Iterator[Control]:
        """Do the same as `control` for a command that sends.

        An error while opening it reports that nothing was sent.
        """
        with ExitStack() as stack:
            with sending():
                control = stack.enter_context(self.control(timeout=timeout, allow_newer=True))
            yield control

    def confirm(self, question: str, *, yes: bool) -> None:
        """Ask for confirmation unless `yes` is set.

        In a production context, the user must type its name; `yes` has no effect.

        Raises:
            InvalidInput: there is no terminal to ask on.
            Refused: the user declined.
        """
        name = self.settings.context if self.settings.production else ""
        is_confirmed = self.flags.confirm == name if name else yes
        if is_confirmed:
            return

        if self.flags.confirm and name:
            raise Refused(
                f"--confirm {self.flags.confirm} does not match context {name}: nothing was changed"
            )

        given = f"--confirm {name}" if name else "-y"
        if not self.flags.is_interactive or not sys.stdin.isatty():
            raise InvalidInput(
                f"confirmation required: {question}", remedy=f"add {given} to confirm"
            )

        sys.stderr.write(f"{question} [type {name}] " if name else f"{question} [y/N] ")
        sys.stderr.flush()
        answer = sys.stdin.readline().strip()

        is_accepted = answer == name if name else answer.lower() in ("y", "yes")
        if not is_accepted:
            raise Refused("nothing was changed")

    def confirm_despite(self, warning: str, question: str, *, yes: bool) -> bool:
        """Print a warning, if there is one, and on a terminal ask whether to continue.

        Returns whether the user has confirmed it, there or with `yes`.

        Raises:
            Refused: the user declined.
        """
        prompts = self.flags.is_interactive and sys.stdin.isatty() and not yes
        if warning and (prompts or not self.flags.quiet):
            write_stderr(f"warning: {warning}\n")
        if warning and prompts:
            self.confirm(question, yes=False)
            return True
        return yes


def session_of(ctx: typer.Context) -> Session:
    """Return the session of the command line."""
    session = ctx.find_object(Session)
    assert session is not None
    return session


@ssh_calls.on_client
def read_text(place: str) -> str:
    """Return the text of a file, or of stdin for `-`.

    Raises:
        InvalidInput: it cannot be read or is not text.
    """
    ssh_calls.require_named("" if place == "-" else place)
    try:
        return texts.read_stream(_stdin(), texts.STDIN) if place == "-" else texts.read(Path(place))
    except OSError as error:
        raise InvalidInput(f"cannot read {place}: {error.strerror}") from error


@ssh_calls.on_client
def read_bytes(file: str) -> bytes:
    """Return the content of a file.

    Raises:
        InvalidInput: it cannot be read.
    """
    ssh_calls.require_named(file)
    try:
        return Path(file).read_bytes()
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error


def read_code(place: str) -> str:
    """Return the code in a file, or on stdin for `-`.

    Raises:
        InvalidInput: it cannot be read or is empty.
    """
    text = read_text(place)
    if not text.strip():
        raise InvalidInput(f"{'stdin' if place == '-' else place} is empty")
    return text


def read_stdin() -> bytes:
    """Return all of stdin.

    Raises:
        InvalidInput: stdin is a terminal, so nothing was piped in.
    """
    return _stdin().read()


def _stdin() -> BinaryIO:
    if sys.stdin.isatty():
        raise InvalidInput(
            "nothing was piped in", remedy="give the data as an argument, or pipe it"
        )
    return sys.stdin.buffer
