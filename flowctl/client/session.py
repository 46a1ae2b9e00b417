"""The connections of a client, and the sockets that it has read from the database.

A `Flow` or an `App` shares one session with its sockets and handles. The session keeps sockets in
two places, for two purposes:

- A cache saves queries. An entry is used for `FRESH` seconds. After that it is renewed without
  reading the socket, if no network has changed (`current_revision`). One such check serves all
  entries, so a sender of many tasks needs no query for each send.
- `LastKnown` lets sends continue while the database is unreachable. The first use of a socket reads
  all sockets of its network, so that a send to any of them works in an outage.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from math import inf
from typing import NamedTuple

from flowctl.base.config.settings import Settings
from flowctl.base.forking import Lock, ProcessBound, prepare_for_forks_in_c
from flowctl.base.text.environments import address_in
from flowctl.errors import Refused
from flowctl.model.addresses import address_of, has_network
from flowctl.model.networks.flow import Socket
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control, current_revision, open_control
from flowctl.services.outages import LastKnown, needing_database
lazy from flowctl.services.calls import calls
lazy from flowctl.services.maintenance import database
lazy from flowctl.services.networks import sockets

FRESH = 1.0
"""Seconds for which a socket is cached."""


class _CachedRevision(NamedTuple):
    fresh_until: float
    revision: int


_UNCHECKED = _CachedRevision(-inf, -1)


class _CachedSocket(NamedTuple):
    fresh_until: float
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
        """With a `control`, the session is open already. `on_use` is called before each use."""
        super().__init__()
        self._on_use = on_use
        self.settings = settings
        self._lock = Lock()
        self._connections = ExitStack()
        self._control = control
        self._requester: Requester | None = None
        self._cache: dict[tuple[str, bool, bool], _CachedSocket] = {}
        """By the arguments of `socket`: name, `is_awaited` and `follows`."""
        self._revision = _UNCHECKED
        self._last_known = LastKnown[Socket]()
        """By address."""
        self._last_known_revisions: dict[str, int] = {}
        """By network: the revision at which all of its sockets were read."""

    @property
    def control(self) -> Control:
        """The open database and broker, which every service takes as its first argument.

        Raises:
            Refused: the flow is not open.
        """
        if self._control is None:
            raise Refused("this flow is not open", remedy="use it inside of `with Flow(...)`")
        self._on_use()
        return self._control

    @property
    def control_if_open(self) -> Control | None:
        """`control`, or None if the session is not open.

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

        `is_awaited` means that the caller will wait for a result, which needs the database. With
        `follows`, a former name of the socket is accepted, too.

        Raises:
            NotFound: the socket does not exist.
            Refused: its result is requested, but its processor does not record results.
        """
        control = self.control
        cached = self._cache.get((name, is_awaited, follows))
        if cached is not None and control.clock.monotonic() < cached.fresh_until:
            return cached.socket
        look_up = partial(self._read_socket, name, is_awaited=is_awaited, follows=follows)
        if is_awaited:  # no outcome is recorded in an outage
            with needing_database(control, "a call that waits for its result"):
                return look_up()
        return self._last_known.read(
            control, self.address(name), look_up, f"the first send to {name}"
        )

    def _read_socket(self, name: str, *, is_awaited: bool, follows: bool) -> Socket:
        """Return the present socket, and renew the cache and the last known sockets."""
        control = self.control
        cache_key = name, is_awaited, follows
        cached = self._cache.get(cache_key)

        # Read before the socket, so that a change in between is noticed the next time.
        fresh_until, revision = self._recent_revision()
        # Workers report the function of a socket without a new revision.
        if cached is not None and cached.revision == revision and cached.socket.task:
            socket = cached.socket
        else:
            find = sockets.find_target if follows else sockets.find
            socket = find(control, self.address(name))
            if is_awaited:
                calls.refuse_unrecorded(control, socket)

        self._renew_last_known(socket.network, revision)
        self._cache[cache_key] = _CachedSocket(fresh_until, revision, socket)
        return socket

    def _recent_revision(self) -> _CachedRevision:
        now = self.control.clock.monotonic()
        cached = self._revision
        if now >= cached.fresh_until:
            cached = self._revision = _CachedRevision(now + FRESH, current_revision(self.control))
        return cached

    def prepare_for_outage(self) -> None:
        """Read the sockets of all networks, so that even a first send works in an outage."""
        self._renew_last_known("", current_revision(self.control))

    def _renew_last_known(self, network: str, revision: int) -> None:
        """Replace the last known sockets of a network (empty: of all), once for each revision."""
        if self._last_known_revisions.get(network) == revision:
            return
        present = sockets.list_sockets(self.control, network)
        queues = {socket.queue for socket in present}
        # Keep the entries of other networks, and those of sockets that still exist: a sender may
        # know a socket by another name, such as one without its network.
        last_known = {
            name: socket
            for name, socket in self._last_known.answers.copy().items()
            if socket.queue in queues or network not in ("", socket.network)
        }
        for socket in present:
            last_known[socket.address] = socket
        self._last_known.answers = last_known
        self._last_known_revisions[network] = revision

    def forget(self) -> None:
        """Clear the cache of sockets."""
        self._cache.clear()
        self._revision = _UNCHECKED

    def open(self) -> None:
        """Open the state; the broker is opened at its first use. Repeated calls have no effect.

        Raises:
            SchemaMismatch: the database is older than this program, or a migration excludes it.
        """
        self._on_use()
        with self._lock:
            if self._control is None:
                self._control = self._open_control()

    def _open_control(self) -> Control:
        prepare_for_forks_in_c()  # uWSGI may fork after the broker has started its threads

        if self.settings.state.startswith("sqlite:"):
            self.settings.paths.make()
        with ExitStack() as opening:
            control = opening.enter_context(open_control(self.settings, name="flowctl-client"))
            database.make_ready(control, allow_newer=True)
            control = control.in_environment()
            control.visible_names()  # read now: a send needs them, also in an outage
            self._connections = opening.pop_all()
        return control.for_user("python")

    def close(self) -> None:
        """Close the connections; sent calls continue."""
        with self._lock:
            self._control = self._requester = None
            self.forget()
            self._connections.close()

    def in_child(self) -> None:
        """Drop the receiver of replies after a fork; it belongs to the parent process."""
        self._requester = None

    def address(self, name: str) -> str:
        """Return the name of a processor or socket with its network."""
        network = self.settings.network
        if has_network(name):
            return address_in(name, self._control.environment if self._control else "")
        return address_of(network, name) if network else name
