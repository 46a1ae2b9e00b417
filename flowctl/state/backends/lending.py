"""A connection to Postgres that one worker keeps, and others borrow for single units of work.

The lender executes their statements and returns the rows. To a borrower, the end of its lender is a
lost connection like any other; the transaction of a borrower that ends is rolled back.

Each connection has a number, under which its lender listens (`worker_channel.py`). A borrower sends
`_BEGIN`, its statements and `_END`. An answer that is a list is an error with its classification;
rows come in a tuple. `shared_postgres.py` decides who lends and who borrows.
"""

import socket
import threading
from collections import deque
from contextlib import ExitStack, closing, suppress
from typing import Any

from psycopg2 import OperationalError

from flowctl.base.clock import SystemClock, time_left
from flowctl.state.backends.connections import connections_per_agent
from flowctl.state.backends.postgres import PostgresDriver
from flowctl.state.backends.statement_timeout import LIMIT
from flowctl.state.backends.worker_channel import WorkerChannel, WorkerSockets
from flowctl.state.db.drivers import Kind

SILENCE = 10.0
"""Seconds after which a borrower that sends nothing, as if it is suspended, loses its turn."""
_LIMIT_INTERVAL = 10.0
"""Seconds between two readings of the limits of the server."""
_BEGIN, _END, _READ_LIMIT = "begin", "end", "limit"
"""The requests of a borrower, besides statements with their parameters."""
_now = SystemClock.monotonic


class OwnConnection:
    """A connection of this worker; threads lend it between the worker's own units of work."""

    def __init__(self, driver: PostgresDriver, sockets: WorkerSockets, number: int) -> None:
        """Connect under a number; raise `BlockingIOError` if another worker has it."""
        self.number = number
        self._driver = driver
        self._key = sockets.key
        self._turn = threading.RLock()
        self._borrowers: set[WorkerChannel] = set()
        self._limit = 1
        self._limit_due = 0.0

        with ExitStack() as stack:
            listener = None
            try:
                listener = sockets.listen(number, stack)
            except BlockingIOError:
                raise
            except OSError:  # as on a full disk: it works, but cannot lend
                stack.close()

            self._connection = driver.connect()
            stack.callback(driver.hang_up, self._connection)
            if listener:
                stack.callback(listener.shutdown, socket.SHUT_RDWR)
                _start(self._accept, listener)
            self._resources = stack.pop_all()

        self.cursor = self._connection.cursor
        self._timeout = driver.at_work()

    def begin(self, _timeout: float = 0.0) -> bool:
        """Wait for the connection and keep it until `end`; return False if it is lost."""
        self._turn.acquire()
        if self._connection.closed:
            self._turn.release()
            return False
        self._timeout.__enter__()
        return True

    def end(self) -> None:
        """Let others use the connection."""
        try:
            self._timeout.__exit__(None, None, None)
            if not self._driver.is_usable(self._connection):
                self._roll_back()
        finally:
            self._turn.release()

    def _roll_back(self) -> None:
        try:
            with self._timeout:
                self.cursor().execute("ROLLBACK")
        except self._driver.errors:
            self.close()

    def limit(self) -> int:
        """Return how many connections the workers of this agent may have; in a unit of work."""
        if _now() >= self._limit_due:
            self._limit_due = _now() + _LIMIT_INTERVAL
            self._limit = connections_per_agent(self.cursor())
        return self._limit

    def close(self) -> None:
        """Close the connection after the present unit of work, and give up its number."""
        with self._turn:
            self._resources.close()
            for channel in list(self._borrowers):
                channel.interrupt()

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                _start(self._serve, WorkerChannel(listener.accept()[0]))

    def _serve(self, channel: WorkerChannel) -> None:
        self._borrowers.add(channel)
        with closing(channel), suppress(OSError):
            channel.authenticate(self._key, SILENCE)
            channel.set_timeout(None)
            while channel.receive() == _BEGIN and self.begin():
                try:
                    self._lend(channel)
                finally:
                    self.end()
        self._borrowers.discard(channel)

    def _lend(self, channel: WorkerChannel) -> None:
        channel.set_timeout(SILENCE)
        channel.send(True)
        while (request := channel.receive()) != _END:
            try:
                answer = self.limit() if request == _READ_LIMIT else self._execute(*request)
            except self._driver.errors as error:
                # Only here an error has the details of the server.
                channel.send([error, understood := self._driver.understand(error)])
                if understood.kind is Kind.LOST:
                    self.close()
            except Exception as error:  # noqa: BLE001 - about a value of the borrower
                channel.send([error, None])
            else:
                channel.send(answer)
        channel.set_timeout(None)

    def _execute(self, sql: str, params: Any) -> tuple[Any, ...]:
        cursor = self.cursor()
        cursor.execute(sql, params)
        if cursor.description is None:
            return None, cursor.rowcount, ()
        return [(column.name,) for column in cursor.description], cursor.rowcount, cursor.fetchall()


class BorrowedConnection:
    """The connection of another worker, with the methods of `OwnConnection`."""

    def __init__(self, channel: WorkerChannel, number: int) -> None:
        self._channel = channel
        self.number = number

    def begin(self, timeout: float) -> bool:
        """Keep the connection until `end`; False if it is lost, or busy for `timeout` seconds."""
        try:
            self._channel.set_timeout(time_left(timeout))
            self._channel.send(_BEGIN)
            self._channel.receive()
        except OSError:
            return False
        self._channel.set_timeout(time_left(LIMIT))
        return True

    def end(self) -> None:
        """Let others use the connection."""
        with suppress(OSError):
            self._channel.send(_END)

    def cursor(self) -> _BorrowedCursor:
        """Return a new cursor."""
        return _BorrowedCursor(self)

    def limit(self) -> int:
        """Return how many connections the workers of this agent may have; in a unit of work."""
        return int(self.request(_READ_LIMIT))

    def request(self, request: object) -> Any:
        """Return the answer of the lender, or raise its error."""
        try:
            self._channel.send(request)
            answer = self._channel.receive()
        except OSError as error:
            self._channel.interrupt()
            raise OperationalError(f"lost the connection of another worker: {error}") from error
        if isinstance(answer, list):
            failure, failure.understood = answer
            raise failure
        return answer

    def close(self) -> None:
        """Stop borrowing."""
        self._channel.close()


class _BorrowedCursor:
    """What repositories and peewee use of a cursor."""

    def __init__(self, connection: BorrowedConnection) -> None:
        self._connection = connection

    def execute(self, sql: str, params: Any = None) -> None:
        self.description, self.rowcount, rows = self._connection.request((sql, params))
        self._rows = deque(rows)

    def fetchone(self) -> Any:
        return self._rows.popleft() if self._rows else None

    def fetchall(self) -> list[Any]:
        rows = self._rows
        self._rows = deque()
        return list(rows)

    def close(self) -> None:
        self._rows.clear()


def _start(target: Any, argument: object) -> None:
    threading.Thread(target=target, args=(argument,), name="lender", daemon=True).start()
