"""The driver of workers: those of one agent share their connections to Postgres.

The first worker connects, and the others borrow its connection. A worker with much to record opens
another one, as far as the limits of the server allow, and closes it when it is calm again. If a
lender ends, the next worker that needs the database takes its place. The agent has no part in this,
so it may restart at any time.

Connections have numbers from 0 (`lending.py`), and calm workers return to lower ones. A *unit of
work* is one transaction or read (`db/database.py`), and stays on one connection.
"""

import os
import random
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any

from psycopg2 import OperationalError

from flowctl.base.clock import SystemClock, time_left
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.state.backends.lending import BorrowedConnection, OwnConnection
from flowctl.state.backends.postgres import PostgresDriver
from flowctl.state.backends.worker_channel import WorkerSockets
from flowctl.state.db.drivers import DriverError

BUSY = 0.1
"""The share of its time that a busy worker spends on the database, or waits for it."""
REVIEW_INTERVAL = 1.0
CALM_AFTER = 10.0
"""Seconds after which a worker that is no longer busy closes a further connection."""
FIRST_WAIT, LONGEST_WAIT = 2.0, 15.0
"""Seconds that a borrower waits for its turn: at its present connection, and then at another."""
_GLANCE = 0.1
"""Seconds for the answer of another lender, while the present connection works."""
_PAUSES = Backoff(0.002, 0.1)
_now = SystemClock.monotonic

Connection = OwnConnection | BorrowedConnection


class SharedPostgresDriver(PostgresDriver):
    """Runs each unit of work on a connection of the workers that use the same folder."""

    def __init__(self, url: str, direct: PostgresDriver, folder: Path) -> None:
        """Use `direct` for a connection of this worker."""
        super().__init__(url)
        self._direct = direct
        self._sockets = WorkerSockets(folder, f"{url} {os.environ.get('PGPASSWORD', '')}")
        self._present: Connection | None = None
        self._in_use: Connection
        self._began = self._used = self._review_at = 0.0
        self._reviewed = _now()
        self._busy_at = -inf
        self._is_loaded = False

    def connect(self) -> Any:
        """Return a placeholder: each unit of work finds a connection when it begins."""
        return self

    def cursor(self) -> Any:
        """Return a new cursor in the present unit of work."""
        return self._in_use.cursor()

    def is_usable(self, connection: Any) -> bool:
        """Return True: a lost connection is replaced when a unit of work begins."""
        return True

    def hang_up(self, connection: Any) -> None:
        """Close the connection, or stop borrowing."""
        self._change_to(None)

    def leave(self, connection: Any, *, is_busy: bool) -> None:
        """Do nothing: a worker forks only to start a program, which inherits no descriptor."""

    def understand(self, error: Exception) -> DriverError:
        """Classify an error, unless the lender did."""
        return getattr(error, "understood", None) or super().understand(error)

    def at_work(self) -> Any:
        """Keep a connection for the statements executed inside."""
        return self

    def __enter__(self) -> None:
        if self._present and _now() >= self._review_at:
            with suppress(self.errors):  # the unit of work meets a lasting error, too
                self._review(self._present)
        self._began = _now()
        present = self._present
        self._in_use = (
            present if present and present.begin(FIRST_WAIT) else self._begin_on_another()
        )

    def __exit__(self, *_error: object) -> None:
        self._in_use.end()
        self._used += _now() - self._began

    def _begin_on_another(self) -> Connection:
        failed = self._present.number if self._present else None
        for _ in poll(_PAUSES, timeout=time_left(LONGEST_WAIT), jitter=0.5):
            self._change_to(None)
            is_late = _now() - self._began >= FIRST_WAIT
            connection = self._find(failed, is_late=is_late)
            self._change_to(connection)
            if connection and connection.begin(LONGEST_WAIT if is_late else FIRST_WAIT):
                return connection
            failed = connection.number if connection else None
        self._change_to(None)
        raise OperationalError("the connections that the workers of this agent share do not answer")

    def _find(self, failed: int | None, *, is_late: bool) -> Connection | None:
        """Borrow or open a connection; the one with the number `failed` is tried last."""
        # A lender may be suspended or blocked, so a second connection is always allowed.
        allowed = [0, 1] if is_late else [0]
        with suppress(self.errors):
            if is_late and (opened := self._open(allowed)):
                return opened
        numbers = sorted(self._sockets.numbers(), key=lambda number: number == failed)
        return self._borrow(numbers, time_left(FIRST_WAIT)) or self._open(allowed)

    def _review(self, present: Connection) -> None:
        """Spread busy workers over the allowed connections, and gather calm ones at the first."""
        now = _now()
        was_loaded = self._is_loaded
        self._is_loaded = self._used >= BUSY * (now - self._reviewed)
        self._used = 0.0
        self._reviewed = now
        self._review_at = now + REVIEW_INTERVAL

        # Twice in a row: after a change, all idle workers read at once and wait for each other.
        if is_busy := was_loaded and self._is_loaded:
            self._busy_at = now
        is_calm = now - self._busy_at >= CALM_AFTER
        wants_own = is_busy and isinstance(present, BorrowedConnection)

        # Connection 0 is always allowed, so its user changes only to get a dedicated one.
        if not (present.number or wants_own):
            return

        limit = 1 if is_calm else _limit(present)
        replacement: Connection | None = None
        if wants_own:
            numbers = range(limit)
            other = {random.choice(numbers)} - {present.number}
            replacement = self._open(numbers) or self._borrow(other, _GLANCE)
        elif present.number >= limit:
            lower = [number for number in self._sockets.numbers() if number < present.number]
            replacement = self._borrow(lower, _GLANCE)
            if not replacement:
                self._review_at += CALM_AFTER

        if replacement:
            self._change_to(replacement)

    def _borrow(self, numbers: Iterable[int], timeout: float) -> Connection | None:
        for number in numbers:
            if channel := self._sockets.connect(number, timeout):
                return BorrowedConnection(channel, number)
        return None

    def _open(self, numbers: Iterable[int]) -> Connection | None:
        for number in numbers:
            with suppress(BlockingIOError):
                return OwnConnection(self._direct, self._sockets, number)
        return None

    def _change_to(self, connection: Connection | None) -> None:
        former = self._present
        self._present = connection
        if former:
            former.close()


def _limit(connection: Connection) -> int:
    """Return how many connections the workers of this agent may have."""
    if not connection.begin(FIRST_WAIT):
        connection.close()
        raise OperationalError("the connection does not answer")
    try:
        return connection.limit()
    finally:
        connection.end()
