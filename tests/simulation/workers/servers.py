"""Outages of the database and the broker, as the daemons meet them. Users and laws still reach both.

An outage begins at a request of a daemon. That request may take effect although it fails, as when its answer is lost.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from math import inf
from typing import Any
from unittest.mock import patch

from flowctl.errors import FlowError, OutcomeUnknown, StateUnavailable, Unavailable
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from tests.simulation.graph import Outage
from tests.simulation.workers.stepping import Process, Threads

_LATEST_BEGIN = 1.0
"""Seconds after which an outage that is due begins without a request."""


class Server:
    def __init__(self, threads: Threads, error: Callable[[str], Unavailable]) -> None:
        self.is_down = False
        self.on_down: list[Callable[[float], None]] = []
        """Each gets the seconds that the outage will last."""
        self._threads = threads
        self._error = error
        self._due: Outage | None = None
        self._answers_left = 0

    @property
    def is_troubled(self) -> bool:
        """Whether a request may fail now."""
        return self.is_down or self._due is not None

    def fail_soon(self, outage: Outage) -> None:
        """Begin an outage after its `requests`; call it between steps."""
        self._due = outage
        self._answers_left = outage.requests
        self._after(_LATEST_BEGIN, partial(self._go_down, outage))

    def request[T](
        self, work: Callable[[], T], unanswered: Callable[[str], Unavailable] | None = None
    ) -> T:
        """Return the result of a request; `unanswered` is the error if it may have taken effect."""
        if not (self.is_troubled and self._threads.is_in_daemon):
            return work()
        if self.is_down:
            raise self._error("the connection was refused")
        if self._answers_left:
            self._answers_left -= 1
            return work()

        outage = self._due
        if self._threads.random.random() < 0.5:
            with suppress(FlowError):
                work()
        self._go_down(outage)
        raise (unanswered or self._error)("the connection was lost")

    def _go_down(self, outage: Outage) -> None:
        if self._due is not outage:
            return

        self._due = None
        self.is_down = True
        self._threads.note_move()
        self._after(outage.seconds, self._return)
        with self._threads.outside_daemons():
            for act in self.on_down:
                act(outage.seconds)

    def _return(self) -> None:
        self.is_down = False
        self._threads.note_move()

    def _after(self, seconds: float, act: Callable[[], None]) -> None:
        thread = self._threads.start(Process(), act, is_punctual=True)
        thread.due = self._threads.clock.seconds + seconds


class DatabaseServer(Server):
    def __init__(self, threads: Threads, store: Store) -> None:
        super().__init__(threads, StateUnavailable)
        self._database = store._database
        self._run = store._database.run
        self._session = store._database._session()
        self._lost_at: dict[Process, float] = {}
        self._last_lost_at: defaultdict[Process, float] = defaultdict(lambda: -inf)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Pass each unit of work through `request`."""
        lost_at = property(lambda _store: self._lost_at.get(self._threads.process))
        last_lost_at = property(lambda _store: self._last_loss(self._threads.process))
        with ExitStack() as stack:
            stack.enter_context(patch.object(Store, "last_lost_at", last_lost_at))
            stack.enter_context(patch.object(self._database, "run", self._run_unit))
            # A step that can pause has its own thread, which would get a second connection.
            stack.enter_context(patch.object(self._database, "_session", lambda: self._session))
            stack.enter_context(patch.object(Store, "lost_at", lost_at))
            yield

    def _last_loss(self, process: Process) -> float:
        is_lost = process in self._lost_at
        return self._threads.clock.seconds if is_lost else self._last_lost_at[process]

    def _run_unit(self, work: Callable[[], Any], mode: Mode) -> Any:
        # A function runs within one step, so its own requests cannot wait for the end of an outage.
        if self._session.working or self._threads.is_atomic:
            return self._run(work, mode)

        process = self._threads.process
        unanswered = OutcomeUnknown if mode is Mode.WRITE else None
        try:
            result = self.request(partial(self._run, work, mode), unanswered)
        except StateUnavailable:
            self._lost_at[process] = min(
                self._lost_at.get(process, inf), self._threads.clock.seconds
            )
            raise

        # Its last attempt may be long ago here, because polls are late while nothing moves.
        if self._threads.is_in_daemon and self._lost_at.pop(process, None) is not None:
            self._last_lost_at[process] = self._threads.clock.seconds
        return result


class Servers:
    """Begins the outages of a flow when they are due."""

    def __init__(self, threads: Threads, database: DatabaseServer, broker: Server) -> None:
        self.database = database
        self.broker = broker
        self._threads = threads
        self._planned: list[tuple[int, Outage]] = []
        threads.may_pause = lambda: database.is_troubled or broker.is_troubled

    @property
    def is_any_down(self) -> bool:
        return self.database.is_down or self.broker.is_down

    def plan(self, outages: list[Outage]) -> None:
        self._planned = [(self._threads.moves + outage.moves, outage) for outage in outages]

    def hasten(self) -> None:
        """Make the next outage due now, with one of the other server that begins together with it."""
        first = min((moves for moves, _ in self._planned), default=0)
        self._planned = [(0 if moves == first else moves, own) for moves, own in self._planned]

    def begin_due(self) -> None:
        for moves, outage in self._planned.copy():
            server = self.database if outage.server == "database" else self.broker
            if self._threads.moves >= moves and not server.is_troubled:
                self._planned.remove((moves, outage))
                server.fail_soon(outage)
