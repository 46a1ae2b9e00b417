"""The connections and the network of a `Flow`, shared by its sockets and handles."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from flowctl.config.settings import Settings
from flowctl.errors import Refused
from flowctl.forking import Lock, ProcessBound
from flowctl.model.addresses import address_of, has_network
from flowctl.model.networks.flow import Socket
from flowctl.services.calls import calls
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control, current_revision, open_control
from flowctl.services.maintenance import database
from flowctl.services.networks import sockets
from flowctl.services.outages import LastKnown, needing_database

FRESH = 1.0
"""Seconds for which a socket is cached."""


class _Known(NamedTuple):
    """A cached socket."""

    until: float
    """Time until which the entry is used without a check."""
    revision: int
    """Revision of the desired state; the socket is unchanged while the revision is."""
    socket: Socket


class ClientSession(ProcessBound):
    """The connections of a `Flow`, opened and closed with it. A forked process opens new ones."""

    def __init__(
        self,
        settings: Settings,
        control: Control | None = None,
        on_use: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__()
        self._on_use = on_use
        self.settings = settings
        self._lock = Lock()
        self._opened = ExitStack()
        self._control = control
        self._requester: Requester | None = None
        self._known: dict[tuple[str, bool, bool], _Known] = {}
        self._last = LastKnown[Socket]()
        """By address."""
        self._revisions: dict[str, int] = {}
        """By network: the revision at which all of its sockets were read."""

    @property
    def control(self) -> Control:
        """The argument of services.

        Raises:
            Refused: the flow is not open.
        """
        if self._control is None:
            raise Refused("this flow is not open", remedy="use it inside of `with Flow(...)`")
        self._on_use()
        return self._control

    @property
    def control_if_open(self) -> Control | None:
        """The same, or None.

        A known result can be read after the flow was closed, unless it is large.
        """
        return self._control

    @property
    def requester(self) -> Requester:
        """The receiver of replies to calls.

        Raises:
            Refused: the flow is not open.
        """
        control = self.control
        with self._lock:
            if self._requester is None:
                self._requester = Requester(control)
            return self._requester

    def socket(self, name: str, *, is_awaited: bool = False, follows: bool = True) -> Socket:
        """Return a socket by name.

        It may be `FRESH` seconds old, or older while the database is unreachable.

        With `follows`, a former name of the socket is accepted, too.

        Raises:
            NotFound: the socket does not exist.
            Refused: its result is requested, but its processor does not record results.
        """
        control = self.control
        known = self._known.get((name, is_awaited, follows))
        if known is not None and control.clock.monotonic() < known.until:
            return known.socket
        look_up = partial(self._look_up, name, is_awaited=is_awaited, follows=follows)
        if is_awaited:  # no outcome is recorded in an outage
            with needing_database(control, "a call that waits for its result"):
                return look_up()
        return self._last.read(control, self.address(name), look_up, f"the first send to {name}")

    def _look_up(self, name: str, *, is_awaited: bool, follows: bool) -> Socket:
        control = self.control
        until = control.clock.monotonic() + FRESH
        cache_key = name, is_awaited, follows
        known = self._known.get(cache_key)
        # Read before the socket, so that a change in between is noticed the next time.
        revision = current_revision(control)
        # Workers report the function of a socket without a new revision.
        if known is not None and known.revision == revision and known.socket.task:
            socket = known.socket
        else:
            find = sockets.find_target if follows else sockets.find
            socket = find(control, self.address(name))
            if is_awaited:
                calls.refuse_unrecorded(control, socket)
        self._read_sockets(socket.network, revision)
        self._known[cache_key] = _Known(until, revision, socket)
        return socket

    def prepare_for_outage(self) -> None:
        """Read the sockets of all networks, as a send does for those of its own."""
        self._read_sockets("", current_revision(self.control))

    def _read_sockets(self, network: str, revision: int) -> None:
        """Replace the last known sockets of a network, or of all, once for each revision."""
        if self._revisions.get(network) == revision:
            return
        present = sockets.list_sockets(self.control, network)
        queues = {socket.queue for socket in present}
        # A sender may know a socket by another name, such as one without its network.
        answers = {
            name: socket
            for name, socket in self._last.answers.copy().items()
            if socket.queue in queues or network not in ("", socket.network)
        }
        for socket in present:
            answers[socket.address] = socket
        self._last.answers = answers
        self._revisions[network] = revision

    def forget(self) -> None:
        """Clear the cache of sockets."""
        self._known.clear()

    def open(self) -> None:
        """Open the state; the broker is opened at its first use. Repeated calls have no effect.

        Raises:
            SchemaMismatch: the database is older than 0.6.0, or a later migration excludes this
                program.
        """
        self._on_use()
        with self._lock:
            if self._control is None:
                self._control = self._open()

    def _open(self) -> Control:
        if self.settings.state.startswith("sqlite:"):
            self.settings.paths.make()
        with ExitStack() as opening:
            control = opening.enter_context(open_control(self.settings, name="flowctl-client"))
            database.make_ready(control, allow_older=True)
            self._opened = opening.pop_all()
        return control.for_user("python")

    def close(self) -> None:
        """Close the connections; sent calls continue."""
        with self._lock:
            self._control = self._requester = None
            self.forget()
            self._opened.close()

    def in_child(self) -> None:
        """Drop the receiver of replies after a fork; it belongs to the parent process."""
        self._requester = None

    def address(self, name: str) -> str:
        """Return the name of a processor or socket with its network."""
        network = self.settings.network
        return address_of(network, name) if network and not has_network(name) else name
