"""Units of work: transactions that are repeated as a whole, with automatic reconnects.

A unit is a method of a repository under `reading`, `snapshot`, `writing` ...: it may run more than
once, so it must have no effects outside of the database. Units called by a unit join its
transaction.

If the answer to a COMMIT is lost, its result is unknown. Then the server is asked for the state of
the transaction before the unit is repeated, so that a compare-and-set never conflicts with itself.

Sending a call must not wait for a server that is down (`is_patient` is false). The first send that
meets an outage records it (`outage.py`). Until the server is back, later sends fail at once or
after a short wait.
"""

import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, cached_property, partial, wraps
from math import inf
from typing import Any, Concatenate

lazy from peewee import SQL

from flowctl.base.clock import (
    TOLERANCE,
    Clock,
    ClusterClock,
    OutageWait,
    SystemClock,
    during_outage,
    is_patient,
    outage_wait,
    time_left,
    within,
)
from flowctl.base.forking import FORK_TIMEOUT, ProcessBound, notice
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError, InvalidInput, OutcomeUnknown, SchemaMismatch, StateUnavailable
from flowctl.state.db.account_payloads import PARTLY_VISIBLE, PayloadsHidden, with_visible_parts
from flowctl.state.db.drivers import DATABASE_TIMEOUT, Driver, Kind, Mode, Topic
from flowctl.state.db.outage import Outage

_RETRIES = Backoff(0.04, 0.5)
_JITTER = 0.75
CLOCK_INTERVAL = 10.0
"""Seconds after which the next unit of work reads the server's clock again."""
ANNOUNCE_INTERVAL = 1.0
"""Least seconds between two announcements of due times by one process."""
_PROBE_TIMEOUT = 3.0
_SEND_WRITE_TIMEOUT = 20.0
"""Seconds for one write of a send, which may be large; web servers end a request after 30."""
SCHEMA_VERSION = (
    "SELECT MAX(version) FROM schema_version"
    " WHERE EXISTS (SELECT 1 FROM schema_version WHERE name = '0001_ground.sql')"
)
"""Finds no version in the table of another application."""
UNSTORABLE = (ValueError, OverflowError)
"""What drivers raise for a number or text that the database cannot store."""


class _DatabaseSession:
    """A connection and its present unit of work."""

    def __init__(self, driver: Driver) -> None:
        self.lock = threading.RLock()
        self.connection: Any = None
        self.working = False
        self.has_due_time = False
        """Whether the present transaction has called `Database.announce_due`."""
        self._driver = driver

    def connect(self) -> None:
        """Open or check the connection."""
        if self.connection is not None and not self._driver.is_usable(self.connection):
            self.hang_up()
        if self.connection is None:
            self.connection = self._driver.connect()

    def hang_up(self) -> None:
        """Close the connection in any state."""
        connection = self.connection
        self.connection = None
        if connection is not None:
            self._driver.hang_up(connection)

    def leave(self) -> None:
        """Drop the connection inherited from a parent process."""
        connection = self.connection
        self.connection = None
        if connection is not None:
            is_busy = self.working or not self.lock.acquire(blocking=False)
            self._driver.leave(connection, is_busy=is_busy)

    def __del__(self) -> None:
        self.hang_up()


class _Busy(StateUnavailable):
    """Another thread has not released the connection in time."""


class _Unknown(Exception):
    """The connection failed during COMMIT; the transaction may have taken effect."""

    def __init__(self, transaction: str, value: Any) -> None:
        super().__init__(transaction)
        self.transaction = transaction
        self.value = value


@cache
def _statements(_dialect: str) -> dict[tuple[Any, ...], str]:
    """Return the cache of SQL by statement shape, which all databases of a dialect share."""
    return {}


class Database(ProcessBound):
    """Runs units of work."""

    _outage: Outage | None
    """The last one that a send has met."""

    def __init__(self, driver: Driver, clock: Clock, required_schema: Callable[[], int]) -> None:
        super().__init__()
        self.driver = driver
        self.clock = clock
        self.publisher = ""
        """The worker process that publishes what is written to the outbox; empty elsewhere."""
        self._required_schema = required_schema
        self._timer = SystemClock()
        self._clock_due = self._announce_after = 0.0
        self._partly_hidden: frozenset[str] = frozenset()
        """The tables of which the server has refused a column with payloads."""
        self.lost_at: float | None = None
        """The monotonic time since which the server is unreachable; None while it answers."""
        self.last_lost_at = -inf
        """The last monotonic time at which it was unreachable."""
        self._begin()
        self.statements = _statements(driver.name)

    @cached_property
    def compiler(self) -> Any:
        """The peewee database that writes SQL of this dialect; its first use imports peewee."""
        return self.driver.compiler(self.execute)

    @property
    def unlimited(self) -> Database:
        """This database with all networks, for checks that a limited user must not avoid."""
        return self  # `ScopedDatabase` returns the database that it limits

    def run[T](self, work: Callable[[], T], mode: Mode) -> T:
        """Run a unit of work.

        Raises:
            StateUnavailable: the database did not answer within `DATABASE_TIMEOUT`; nothing took
                effect.
            OutcomeUnknown: it may have taken effect.
            SchemaMismatch: it lacks tables.
        """
        notice()
        session = self._session()
        if self.driver.shared and not is_patient():
            return self._run_for_send(work, mode)
        deadline = self._timer.monotonic() + time_left(DATABASE_TIMEOUT)
        if not session.lock.acquire(timeout=time_left(4 * DATABASE_TIMEOUT)):
            raise _Busy(f"{self.driver.location}: the connection is busy")
        try:
            return work() if session.working else self._persist(session, work, mode, deadline)
        finally:
            session.lock.release()

    def _run_for_send[T](self, work: Callable[[], T], mode: Mode) -> T:
        """Run a unit of work unless an outage is known; remember one that it meets."""
        if outage := self._outage:
            if outage_wait() is OutageWait.SHORT:
                outage.wait()
            outage.check()

        began = self._timer.monotonic()
        limit = DATABASE_TIMEOUT if mode is Mode.READ else _SEND_WRITE_TIMEOUT
        try:
            # The units inside of this one are not to be refused.
            with during_outage(OutageWait.FULL), within(limit):
                return self.run(work, mode)
        except StateUnavailable as error:
            if self.lost_at is not None or isinstance(error, _Busy):
                with self._guard:
                    if self._outage is None or self._outage.has_ended:
                        self._outage = Outage(error, began, self._is_reachable)
            raise

    def _is_reachable(self) -> bool:
        """Return whether the server answers one attempt; a refusal is an answer."""
        session = self._shared
        if not session.lock.acquire(timeout=_PROBE_TIMEOUT):
            return False

        try:
            if self._outage is None or self._outage.has_ended:  # `close` has come first
                return True
            with within(_PROBE_TIMEOUT):
                self._once(session, lambda: self.execute("SELECT 1"), Mode.READ)
        except self.driver.errors as error:
            session.hang_up()
            return self.driver.understand(error).kind is not Kind.LOST
        finally:
            session.lock.release()

        self.lost_at = None
        return True

    def execute(self, sql: str, params: Sequence[Any] | None = None) -> Any:
        """Execute a statement in the present unit of work and return its cursor."""
        cursor = self.cursor()
        if self._partly_hidden:
            sql = with_visible_parts(sql, self._partly_hidden)
        try:
            cursor.execute(sql, tuple(params) if params else ())
        except UNSTORABLE as error:
            raise unstorable(error) from error
        return cursor

    def cursor(self) -> Any:
        """Return a new cursor on the connection of the present unit of work."""
        return self._session().connection.cursor()

    def rows(self, query: Any) -> list[tuple[Any, ...]]:
        """Execute a peewee query and return its rows as tuples of values."""
        return list(query.tuples().execute(self.compiler))

    def change(self, query: Any) -> int:
        """Execute a peewee UPDATE, DELETE or INSERT and return how many rows it touched."""
        return int(self.execute(*self.write(query)).rowcount)

    def write(self, query: Any) -> tuple[str, list[Any]]:
        """Return the SQL of a peewee query, and its values."""
        sql, values = self.compiler.get_sql_context().sql(query).query()
        return sql, list(values)

    def moment(self) -> Any:
        """Return the present time of the database, as a value or SQL expression for a column."""
        if not self.driver.now:
            return self.clock.now()

        return SQL(self.driver.now)

    def announce_due(self) -> None:
        """Notify the scheduler of a new due time when the present transaction has taken effect.

        Postgres commits notifying transactions one at a time. So most are omitted in a burst, and
        the scheduler keeps looking for a while after each (`schedulerd/due_watch.py`).
        """
        self._session().has_due_time = True

    def close(self) -> None:
        """Close all connections; a later unit of work opens new ones."""
        notice()
        if self._outage:
            self._outage.end()
        for session in (*self._sessions, self._shared):
            with session.lock:
                session.hang_up()

    def _session(self) -> _DatabaseSession:
        if self.driver.shared:
            return self._shared
        session: _DatabaseSession | None = getattr(self._local, "session", None)
        if session is None:
            session = self._local.session = _DatabaseSession(self.driver)
            with self._guard:
                self._sessions.add(session)
        return session

    def before_fork(self) -> None:
        """Close connections to files, and let no thread open one."""
        if self.driver.shared:
            return
        self._guard.acquire()
        for session in self._sessions:
            if session.lock.acquire(timeout=FORK_TIMEOUT):
                self._paused.append(session)
                if not session.working:  # else this thread forks during its own unit of work
                    session.hang_up()

    def after_fork(self) -> None:
        """Let all threads continue; each opens a connection again."""
        while self._paused:
            self._paused.pop().lock.release()
        if not self.driver.shared:
            self._guard.release()

    def in_child(self) -> None:
        """Drop the connections inherited from the parent."""
        for session in (*self._sessions, self._shared):
            session.leave()
        self._begin()

    def _begin(self) -> None:
        """Start without connections, as in a new process."""
        self._paused: list[_DatabaseSession] = []
        """Threads that wait for the end of a fork."""
        self._outage = None
        self._guard: threading.Lock = threading.Lock()
        self._local = threading.local()
        self._sessions: weakref.WeakSet[_DatabaseSession] = weakref.WeakSet()
        self._shared = _DatabaseSession(self.driver)

    def _persist[T](
        self, session: _DatabaseSession, work: Callable[[], T], mode: Mode, deadline: float
    ) -> T:
        """Repeat a unit of work until it succeeds, fails for good, or the deadline has passed."""
        for _ in poll(_RETRIES, jitter=_JITTER):
            try:
                value = self._once(session, work, mode)
            except _Unknown as lost:
                if self._took_effect(session, lost.transaction):
                    return lost.value  # type: ignore[no-any-return]
            except self.driver.errors as error:
                self._recover(session, error, deadline)
            else:
                self.lost_at = None
                if self._outage:
                    self._outage.end()
                return value
        raise AssertionError

    def _once[T](self, session: _DatabaseSession, work: Callable[[], T], mode: Mode) -> T:
        """Make one attempt at a unit of work."""
        session.connect()
        session.working = True
        try:
            with self.driver.at_work():
                if self.driver.now and self._timer.monotonic() >= self._clock_due:
                    self._read_clock()
                return work() if mode is Mode.READ else self._transact(session, work, mode)
        finally:
            session.working = False

    def refresh_clock(self) -> None:
        """Read the clock of the server now, instead of after `CLOCK_INTERVAL`."""
        if self.driver.now:
            self.run(self._read_clock, Mode.READ)

    def _read_clock(self) -> None:
        requested_at = self._timer.monotonic()
        if isinstance(self.clock, ClusterClock):
            server = self.execute(f"SELECT {self.driver.now}").fetchone()[0] / 1e6
            if self._timer.monotonic() - requested_at > TOLERANCE / 2:
                return  # too old to compare with
            self.clock.follow(server)
        self._clock_due = requested_at + CLOCK_INTERVAL

    def _transact[T](self, session: _DatabaseSession, work: Callable[[], T], mode: Mode) -> T:
        cursor = session.connection.cursor()
        transaction = self.driver.begin(cursor, mode)
        try:
            return self._run_and_commit(session, cursor, transaction, work)
        finally:
            self.driver.end(cursor)

    def _run_and_commit[T](
        self, session: _DatabaseSession, cursor: Any, transaction: str, work: Callable[[], T]
    ) -> T:
        session.has_due_time = False
        try:
            value = work()
            # Decided last: only an announcement that was committed just now can replace this one.
            announces = session.has_due_time and self._timer.monotonic() >= self._announce_after
            if announces:
                self.driver.notify(cursor, Topic.DUE)
        except BaseException:
            self._roll_back(session, cursor)
            raise
        try:
            cursor.execute("COMMIT")
        except self.driver.errors as error:
            if transaction and self.driver.understand(error).kind is Kind.LOST:
                raise _Unknown(transaction, value) from error
            self._roll_back(session, cursor)
            raise

        if announces:
            self._announce_after = self._timer.monotonic() + ANNOUNCE_INTERVAL
        return value

    def _roll_back(self, session: _DatabaseSession, cursor: Any) -> None:
        try:
            cursor.execute("ROLLBACK")
        except self.driver.errors:
            session.hang_up()

    def _recover(self, session: _DatabaseSession, error: Exception, deadline: float) -> None:
        """Prepare another attempt, or raise the error for the caller."""
        classified = self.driver.understand(error)
        if classified.kind is Kind.SCHEMA:
            raise self._mismatch(session) or classified.error from error
        table = classified.error.table if isinstance(classified.error, PayloadsHidden) else ""
        if table in PARTLY_VISIBLE and table not in self._partly_hidden:
            self._partly_hidden |= {table}
            return
        is_lost = classified.kind is Kind.LOST
        self.lost_at = (self.lost_at or self._timer.monotonic()) if is_lost else None
        if is_lost:
            self.last_lost_at = self._timer.monotonic()
            session.hang_up()
        if classified.kind is Kind.FINAL or self._timer.monotonic() >= deadline:
            raise classified.error from error

    def _mismatch(self, session: _DatabaseSession) -> SchemaMismatch | None:
        """Return the reason for a missing table or column, if the schema version shows it."""
        version = 0
        with suppress(self.driver.errors, AttributeError), self.driver.at_work():
            cursor = session.connection.cursor()
            cursor.execute(SCHEMA_VERSION)
            version = cursor.fetchone()[0] or 0
        required = self._required_schema()
        return None if version == required else SchemaMismatch(version, required)

    def _took_effect(self, session: _DatabaseSession, transaction: str) -> bool:
        try:
            outcome = self._transaction_outcome(session, transaction)
        except FlowError as error:
            raise self._unknown_outcome(f": {error.message}") from error
        if outcome is None:
            raise self._unknown_outcome()
        return outcome

    def _unknown_outcome(self, why: str = "") -> OutcomeUnknown:
        return OutcomeUnknown(
            f"unknown whether the change took effect{why or f' in {self.driver.location}'}",
            remedy="check the result before repeating it",
        )

    def _transaction_outcome(self, session: _DatabaseSession, transaction: str) -> bool | None:
        """Query the state of a transaction until the database answers; None if it never does."""
        deadline = self._timer.monotonic() + time_left(DATABASE_TIMEOUT)
        session.hang_up()

        for _ in poll(_RETRIES, jitter=_JITTER):
            try:
                session.connect()
                with self.driver.at_work():
                    outcome = self.driver.transaction_outcome(
                        session.connection.cursor(), transaction
                    )
            except self.driver.errors as error:
                self._recover(session, error, deadline)
                outcome = None
            if outcome is not None or self._timer.monotonic() >= deadline:
                return outcome
        raise AssertionError


class representable:  # noqa: N801 - used like a function, as `contextlib.suppress`
    """Converts errors about unstorable numbers or texts to invalid input."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, UNSTORABLE):
            raise unstorable(error) from error


def unstorable(error: BaseException) -> InvalidInput:
    """Return the error of `representable`; in each commit, `except` is cheaper than `with`."""
    return InvalidInput(f"the database cannot store this value: {error}")


class Repository:
    """Base class of repositories."""

    def __init__(self, database: Database) -> None:
        self.database = database


class _Unit:
    """A decorator that runs a method of a repository as one unit of work."""

    def __init__(self, mode: Mode) -> None:
        self._mode = mode

    def __call__[R: Repository, **P, T](
        self, method: Callable[Concatenate[R, P], T]
    ) -> Callable[Concatenate[R, P], T]:
        mode = self._mode

        @wraps(method)
        def execute(repository: R, /, *args: P.args, **options: P.kwargs) -> T:
            return repository.database.run(partial(method, repository, *args, **options), mode)

        return execute


reading = _Unit(Mode.READ)
"""Single read statements."""
single_statement = _Unit(Mode.READ)
"""One durable autocommit statement, which may be repeated."""
snapshot = _Unit(Mode.SNAPSHOT)
"""Reads of one consistent snapshot."""
writing = _Unit(Mode.WRITE)
"""One durable transaction, repeated only if it had no effect."""
idempotent_writing = _Unit(Mode.HOT)
"""One durable transaction of an idempotent method, which may take effect twice."""
telemetry_writing = _Unit(Mode.LOSSY)
"""One transaction that a power cut may undo: for telemetry only."""
