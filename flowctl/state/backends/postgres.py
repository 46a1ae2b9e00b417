"""Driver for Postgres 13 or newer with psycopg2; works through a transaction pooler.

No session state is used: limits are set in each transaction, no statement is prepared, and no lock
outlives its transaction.
"""

import random
import re
import socket
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, suppress
from math import ceil
from typing import Any

import msgspec
lazy import peewee
lazy from psycopg2.extensions import encrypt_password, parse_dsn

from flowctl.base.clock import SystemClock, until_deadline
from flowctl.base.config import tls
from flowctl.base.config.passwords import Candidates
from flowctl.base.config.settings import redact
from flowctl.base.forking import sever
from flowctl.errors import (
    Conflict,
    FlowError,
    InvalidInput,
    Misconfigured,
    StateDenied,
    StateMissing,
    StateUnavailable,
)
from flowctl.state.backends.connections import (
    TOO_MANY,
    TOO_MANY_REMEDY,
    WORKER,
    is_pooled,
    shortage,
)
from flowctl.state.backends.statement_timeout import StatementTimeout
from flowctl.state.db.drivers import (
    DATABASE_TIMEOUT,
    Channel,
    Driver,
    DriverError,
    Kind,
    Mode,
    Topic,
    json_rows,
)
from flowctl.state.db.postgres_deletion import deletion
lazy from flowctl.state.accounts import account_errors
lazy from flowctl.state.backends.silent_hosts import find_silent

_TIMEOUT_MS = int(DATABASE_TIMEOUT * 1000)
_LIMITS = (
    f"SET LOCAL lock_timeout = {_TIMEOUT_MS};"
    " SET LOCAL statement_timeout = 30000;"
    " SET LOCAL idle_in_transaction_session_timeout = 30000;"
    " SET LOCAL jit = off;"
)
"""Without `jit`: to compile a query takes up to a second each time, far longer than to run it."""
_STARTED = "extract(epoch from pg_postmaster_start_time())::text"
"""Identifies one run of one server."""
_BEGIN = {
    Mode.SNAPSHOT: f"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {_LIMITS}",
    Mode.WRITE: f"BEGIN; {_LIMITS} SELECT pg_current_xact_id()::text || ' ' || {_STARTED}",
    Mode.HOT: f"BEGIN; {_LIMITS}",
    Mode.LOSSY: f"BEGIN; {_LIMITS} SET LOCAL synchronous_commit = off",
}
_MANY_ROWS = 64
"""Rows from which an array for each column is faster than JSON, though it takes longer to plan."""
PORT = 5432
_SHORTEST_CONNECTING = 2
"""The least `connect_timeout` of libpq."""
CONNECTING = 5
"""Timeout of connecting in seconds."""
_CROWDED_PAUSE = (1.0, 6.0)
"""Least and most seconds before a worker that found too few free connections tries again."""
_CONNECTION = {
    "application_name": "flowctl",
    "client_encoding": "utf8",
    "connect_timeout": str(CONNECTING),
    "keepalives": "1",
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "keepalives_count": "3",
    "tcp_user_timeout": "20000",
}
_CHANNELS = {Topic.CHANGE: "flowctl", Topic.DUE: "flowctl_due"}
_IDENTITY = "(%s, attname) FROM pg_attribute WHERE attrelid = %s::regclass AND attidentity <> ''"
_AGAIN = {"40001", "40P01", "55P03", "57014"}
"""SQLSTATEs of a serialization failure, a deadlock, a lock timeout and a cancelled statement."""
_LOST = {"57P01", "57P02", "57P03", "57P05", "25006", "25P03"}
"""SQLSTATEs of a server that stops, starts, is read-only, or has ended an idle session."""
_UNFIT = {"21", "22", "44", "54"}
"""SQLSTATE classes of invalid values: data exception, program limit exceeded."""
_DUPLICATE, _RESERVED = "42710", "42939"
"""A role of this name exists, or its name is reserved."""
_OWN_SCHEMA = (
    "give flowctl its own database, or a schema: CREATE SCHEMA flowctl AUTHORIZATION ROLE,"
    " and add ?options=-csearch_path%3Dflowctl to FLOWCTL_STATE"
)
_CONFLICTS = {
    "42P07": f"another application uses this name; {_OWN_SCHEMA}",
    "2BP01": "flowctl did not create these objects: drop them first",
}
"""Remedies for a table or index that exists already, and for one that other objects depend on."""
_NO_SCHEMA = re.compile(r"permission denied for schema|no schema has been selected")
_PREAMBLE = re.compile(
    r"^connection to server at .+? failed: | Is the server running on that host .*$"
)
"""Text around the reason in messages of libpq; the location is added by us."""
_TLS_PROBLEM = re.compile(r"SSL was required|certificate")
_AWAY = "check that Postgres is running and FLOWCTL_STATE is correct"
_NO_PRIMARY = (
    "a failover usually takes less than a minute: try again. "
    "If no server becomes the primary, start those that do not answer; "
    'see "When members fail" in docs/reference/servers.md'
)
_NOT_PROMOTED = (
    "a failover usually takes less than a minute: try again. "
    "If no server becomes the primary, start the former one, which loses nothing. "
    "If you cannot, and flowctl installed the servers, run on a member: "
    "sudo patronictl -c /etc/patroni/config.yml failover flowctl. "
    "Continue only if it lists no Leader, and choose the standby with the least lag. "
    "Risk: the last commits are lost"
)
_STANDBY = re.compile(r"session is read-only|server is in hot standby mode")
_FORBIDDEN = re.compile(
    r"authentication failed|role .* does not exist|no pg_hba|permission denied|no password supplied"
)
_MISSING = re.compile(r"database .* does not exist")
_HOST_LISTS = ("host", "hostaddr", "port")
_ATTEMPT = re.compile(r'connection to server at "(.+?)".*?, port (\d+) failed: ')
_HINT = " Is the server running on that host and accepting TCP/IP connections?"


class _Notifications:
    """A separate connection that only listens."""

    def __init__(self, connection: Any, topics: Collection[Topic]) -> None:
        self._connection = connection
        connection.autocommit = True
        connection.cursor().execute("; ".join(f"LISTEN {_CHANNELS[topic]}" for topic in topics))
        self.is_reliable = not is_pooled(connection.cursor())

    def fileno(self) -> int:
        return int(self._connection.fileno())

    def take(self) -> set[Topic]:
        self._connection.poll()
        names = {notification.channel for notification in self._connection.notifies}
        self._connection.notifies.clear()
        return {topic for topic, name in _CHANNELS.items() if name in names}

    def close(self) -> None:
        self._connection.close()


class PostgresDriver(Driver):
    """The database of `postgresql://user@host/db`, with all options of libpq.

    With `is_worker`, it does not keep one of the last connections that the server allows.
    """

    name = "Postgres"
    shared = True
    substitutions = {
        "text": 'TEXT COLLATE "C"',
        "blob": "BYTEA",
        "real": "DOUBLE PRECISION",
        "flag": "BOOLEAN",
        "serial": "BIGINT GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY",
        "sequence": "BIGINT GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY",
        "settled": ",\n    written_by XID8 NOT NULL DEFAULT pg_current_xact_id()",
        "order": "written_by, id",
        "postgres": "",
        "sqlite": "--",
        "find": "strpos",
    }
    has_procedures = True
    has_accounts = True
    parameter = "%s"
    digest = "SUM(hashtextextended(ROW({})::text, 0))"
    lock = "FOR UPDATE"
    now = "(extract(epoch from clock_timestamp()) * 1000000)::bigint"
    migration_lock = "SELECT pg_advisory_xact_lock(7019270101)"

    def __init__(self, url: str, passwords: Candidates = tuple, *, is_worker: bool = False) -> None:
        try:
            import psycopg2
        except ImportError as error:
            raise Misconfigured(
                "the driver of Postgres is not installed",
                remedy="pip install psycopg2-binary, where flowctl is installed",
            ) from error

        self._driver = psycopg2
        self.errors: type[Exception] = psycopg2.Error
        self.location = redact(url)
        self._watch = StatementTimeout()
        self._dsn = self._options(url)
        self._requires_tls = "sslmode" in self._dsn and "sslmode=" not in url
        self.servers = _servers(self._dsn)
        """The host and the port of each server in the URL, with the options that select it."""

        self._passwords = passwords
        self._is_worker = is_worker
        self._shortage = ""
        self._retry_at = 0.0
        if is_worker:
            self._dsn["application_name"] = f"{self._dsn['application_name'][:50]}{WORKER}"

    def _options(self, url: str) -> dict[str, Any]:
        try:
            given = parse_dsn(url)
            return _CONNECTION | _select_primary(given) | tls.database_options(given)
        except self.errors as error:
            raise Misconfigured(f"{self.location}: {str(error).strip()}") from error

    def compiler(self, run: Callable[..., Any]) -> Any:
        """Return the peewee database that writes SQL of this dialect and executes by `run`."""

        class Compiler(peewee.PostgresqlDatabase):
            def execute_sql(self, sql: str, params: Any = None) -> Any:
                return run(sql, params)

        return Compiler(None)

    def connect(self) -> Any:
        """Return a new connection in autocommit."""
        if SystemClock().monotonic() < self._retry_at:
            raise self._driver.OperationalError(self._shortage)
        connection = self._log_in_anywhere(self._dsn | self._with_silent_last())
        self._dsn = _prefer_host(self._dsn, connection.info.host, connection.info.port)
        connection.autocommit = True
        # A pooler may reuse a session that still listens: its notifications would accumulate.
        connection.notifies = deque(maxlen=0)
        self._watch.attach(socket.socket(fileno=socket.dup(connection.fileno())))
        if self._is_worker:
            self._leave_spare(connection)
        return connection

    def _with_silent_last(self) -> dict[str, str]:
        """Return the options with which libpq waits least for lost hosts."""
        servers = _servers(self._dsn)
        if len(servers) < 2 or "hostaddr" in self._dsn:
            return {}

        silent = find_silent([server for server in servers if not server[0].startswith(("/", "@"))])
        if len(silent) == len(servers) and self._dsn["connect_timeout"] == str(CONNECTING):
            return {"connect_timeout": str(_SHORTEST_CONNECTING)}
        return _listed([servers[server] for server in sorted(servers, key=silent.__contains__)])

    def query_server(self, server: tuple[str, int], query: str) -> Any:
        """Return the first row of a query at one of `servers`, on a separate connection.

        Raises:
            FlowError: the server does not respond, or refuses the login.
        """
        options = self._dsn | self.servers[server] | {"target_session_attrs": "any"}
        try:
            with closing(self._log_in(options | self._in_time())) as connection:
                connection.autocommit = True
                cursor = connection.cursor()
                cursor.execute(query)
                return cursor.fetchone()
        except self.errors as error:
            failure = self.understand(error).error
            failure.message = failure.message.removeprefix(f"{self.location}: ")
            raise failure from error

    def _leave_spare(self, connection: Any) -> None:
        """Close a new connection and raise an error if daemons or commands need it."""
        try:
            with self._watch:
                self._shortage = shortage(
                    connection.cursor(), lambda: self._log_in(self._dsn | self._in_time())
                )
            if self._shortage:
                # Each attempt takes a spare connection for a moment.
                self._retry_at = SystemClock().monotonic() + random.uniform(*_CROWDED_PAUSE)
                raise self._driver.OperationalError(self._shortage)
        except BaseException:
            self.hang_up(connection)
            raise

    def _log_in_anywhere(self, options: dict[str, Any]) -> Any:
        """Connect to one of the listed servers; if none accepts, raise the first error.

        libpq tries no further server after one has refused the login, as a standby does that is
        out of date.
        """
        try:
            return self._log_in(options | self._in_time())
        except self._driver.OperationalError as error:
            servers = _servers(options)
            tried = {(host, int(port)) for host, port in _ATTEMPT.findall(str(error))}
            untried = [servers[server] for server in servers if server not in tried]
            if 0 < len(untried) < len(servers):
                with suppress(self._driver.OperationalError):
                    return self._log_in_anywhere(options | _listed(untried))
            raise

    def _log_in(self, options: dict[str, Any]) -> Any:
        """Connect with the first password that the server accepts."""
        *earlier, last = [options | {"password": text} for text in self._passwords()] or [options]
        for attempt in earlier:
            try:
                return self._driver.connect(**attempt)
            except self._driver.OperationalError as error:
                # A refusal has no code, and its text depends on the language of the server.
                if "timeout expired" in str(error):
                    raise
        return self._driver.connect(**last)

    def _in_time(self) -> dict[str, Any]:
        """Return the option that limits connecting to the deadline of the caller."""
        left = until_deadline()
        if left >= CONNECTING:
            return {}
        return {"connect_timeout": max(_SHORTEST_CONNECTING, ceil(left))}

    def hang_up(self, connection: Any) -> None:
        """Close a connection in any state."""
        self._watch.detach()
        with suppress(self.errors):
            connection.close()

    def leave(self, connection: Any, *, is_busy: bool) -> None:
        """Close only the descriptor: closing the connection would end the parent's session."""
        sever(connection.fileno())
        self._watch.leave()

    def at_work(self) -> AbstractContextManager[None]:
        """Limit the time of the statements executed inside."""
        return self._watch

    def begin(self, cursor: Any, mode: Mode) -> str:
        """Begin a transaction with time limits, in one round trip."""
        cursor.execute(_BEGIN[mode])
        return str(cursor.fetchone()[0]) if mode is Mode.WRITE else ""

    def check_space(self, cursor: Any) -> None:
        """Have the server write a small temporary file: rows may still fit into existing pages."""
        cursor.execute("SELECT current_setting('temp_file_limit') = '0'")
        if not cursor.fetchone()[0]:
            cursor.execute("SET LOCAL work_mem = 64; SELECT count(*) FROM generate_series(1, 5000)")

    def lift_idle_limit(self, cursor: Any) -> None:
        """Let the present transaction wait for its user between two statements."""
        cursor.execute("SET LOCAL idle_in_transaction_session_timeout = 0")

    def lift_time_limits(self, cursor: Any) -> None:
        """Let the statements of the present transaction take any time, except to get a lock."""
        self._watch.lift()
        cursor.execute("SET LOCAL statement_timeout = 0")

    def prepare_index(self, cursor: Any, name: str, definition: str) -> None:
        """Build an index concurrently; an interrupted build has left an invalid one."""
        self._watch.lift()
        cursor.execute("SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass(%s)", [name])
        if cursor.fetchone() == (False,):
            cursor.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
        cursor.execute(f"CREATE INDEX CONCURRENTLY IF NOT EXISTS {name} {definition}")

    def pages(self, cursor: Any, query: str, size: int) -> Iterator[Sequence[Any]]:
        """Yield the rows of a query in parts, from a cursor of the server."""
        cursor.execute(f"DECLARE page NO SCROLL CURSOR FOR {query}")
        while True:
            cursor.execute(f"FETCH {size} FROM page")
            if not (rows := cursor.fetchall()):
                break
            yield rows
        cursor.execute("CLOSE page")

    def last_number(self, cursor: Any, table: str) -> int:
        """Return the last value of the table's identity column; 0 if there is none."""
        cursor.execute(f"SELECT pg_get_serial_sequence{_IDENTITY}", (table,) * 2)
        if not (sequence := cursor.fetchone()):
            return 0
        # Not pg_sequence_last_value: from Postgres 18 on, it returns NULL to roles without the
        # privilege.
        cursor.execute(f"SELECT CASE WHEN is_called THEN last_value END FROM {sequence[0]}")
        return int(cursor.fetchone()[0] or 0)

    def continue_after(self, cursor: Any, table: str, number: int) -> None:
        """Set the next value of the table's identity column, if it has one."""
        cursor.execute(f"SELECT attname, pg_get_serial_sequence{_IDENTITY}", (table,) * 2)
        for column, sequence in cursor.fetchall():
            cursor.execute(f'SELECT GREATEST(%s, max("{column}")) FROM "{table}"', (number,))
            if (last := cursor.fetchone()[0]) > 0:
                cursor.execute("SELECT setval(%s, %s)", (sequence, last))

    def notify(self, cursor: Any, topic: Topic = Topic.CHANGE) -> None:
        """Send a notification; the server delivers one per committed transaction."""
        cursor.execute(f"NOTIFY {_CHANNELS[topic]}")

    def listen(self, topics: Collection[Topic]) -> Channel:
        """Open a separate connection: the store's may belong to a pooler."""
        return _Notifications(self._log_in(self._dsn), topics)

    def transaction_outcome(self, cursor: Any, transaction: str) -> bool | None:
        """Query the commit log of the server.

        A server that crashed, or a standby that was promoted, assigns the numbers of transactions
        that it never received again. There, a committed one of this number may be another.
        """
        number, started = transaction.split()
        try:
            cursor.execute(f"SELECT pg_xact_status(%s::xid8), {_STARTED}", (number,))
        except self._driver.errors.InvalidParameterValue:  # "is in the future"
            return False
        status, present_start = cursor.fetchone()
        if status == "in progress" or (status == "committed" and present_start != started):
            return None
        return bool(status == "committed")

    def is_usable(self, connection: Any) -> bool:
        """Return whether the connection is open and outside of a transaction."""
        idle = self._driver.extensions.TRANSACTION_STATUS_IDLE
        return not connection.closed and connection.get_transaction_status() == idle

    def understand(self, error: Exception) -> DriverError:
        """Classify an error of psycopg2."""
        code = getattr(error, "pgcode", None) or ""
        message = " ".join(str(error).split())
        text = f"{self.location}: {_reasons_by_host(message) or _PREAMBLE.sub('', message)}"

        if code in {"42P01", "42703"}:
            return DriverError(Kind.SCHEMA, StateUnavailable(text))
        if code in _AGAIN or code.startswith("53"):
            return DriverError(Kind.AGAIN, StateUnavailable(text))
        if not code and (_FORBIDDEN.search(text) or _MISSING.search(text)):
            return DriverError(
                Kind.FINAL, _login_error(text, is_missing=bool(_MISSING.search(text)))
            )

        # An error without a code comes from the client, as when the connection has broken.
        silent = not code and not isinstance(error, self._driver.ProgrammingError)
        if code in _LOST or code.startswith("08") or silent:
            remedy = TOO_MANY_REMEDY if TOO_MANY.search(text) else self._outage_remedy(text)
            return DriverError(Kind.LOST, StateUnavailable(text, remedy=remedy))
        if code == "42501" and not _NO_SCHEMA.search(text):
            return DriverError(Kind.FINAL, account_errors.explain_denial(error, self.location))
        return DriverError(Kind.FINAL, _permanent_error(code, text))

    def _outage_remedy(self, text: str) -> str:
        """Return the remedy for a lost connection; the answer of a standby proves the URL."""
        if self._requires_tls and _TLS_PROBLEM.search(text):
            return tls.DATABASE_REMEDY
        if len(self.servers) < 2:
            return _AWAY
        if standbys := len(_STANDBY.findall(text)):
            # A single member of three is no majority, and cannot be promoted.
            return _NOT_PROMOTED if (standbys, len(self.servers)) == (2, 3) else _NO_PRIMARY
        return "after the failure of one server, try again; if all are down, start them"

    def insert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> None:
        """Insert rows under a conflict rule."""
        names = ", ".join(f'"{name}"' for name in columns)
        if len(rows) < _MANY_ROWS:
            source = f"{names} FROM json_populate_recordset(NULL::{table}, %s)"
            values: list[Any] = [json_rows(columns, rows)]
        else:  # the second array gives the first its type
            array = 'unnest(COALESCE(%s, ARRAY[(NULL::{})."{}"]))'
            source = ", ".join(array.format(table, name) for name in columns)
            values = [_array(column) for column in zip(*rows, strict=True)]
        cursor.execute(f"INSERT INTO {table} ({names}) SELECT {source} {rule}", values)

    def upsert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> list[str]:
        """Insert rows under a conflict rule and return the ids of those that were written."""
        self.insert(cursor, table, columns, rows, f"{rule} RETURNING id")
        return [id_ for (id_,) in cursor.fetchall()]

    def delete(self, cursor: Any, table: str, columns: Sequence[str], keys: Sequence[Any]) -> None:
        """Delete the rows whose columns are one of the keys."""
        cursor.execute(*deletion(table, columns, keys))

    def update(
        self, cursor: Any, table: str, assignments: str, condition: str, rows: Sequence[Any]
    ) -> list[str]:
        """Update rows in one statement, and return the IDs of those that met the condition.

        Each row reads its values from an object. In a join, the server may compare all pairs.
        """
        values = (f"(by_id -> id ->> {at})::{_type_of(value)}" for at, value in enumerate(rows[0]))
        by_id = {row[0]: row for row in rows}
        cursor.execute(
            f"UPDATE {table} SET {assignments.format(*values)} "
            "FROM (SELECT %s::jsonb AS by_id) AS given "
            f"WHERE id = ANY(%s) AND {condition} RETURNING id",
            [msgspec.json.encode(by_id).decode(), _array(list(by_id))],
        )
        return [id_ for (id_,) in cursor.fetchall()]

    def among(self, keys: Sequence[str | int]) -> tuple[str, list[Any]]:
        """Return the comparison with an array."""
        return "= ANY(%s)", [_array(keys)]

    def look_up(self, cursor: Any, query: str, looks: Sequence[Any]) -> Sequence[Any]:
        """Join with a table of all elements: the server plans one query instead of hundreds."""
        names = [f"v{number}" for number in range(len(looks[0]))]
        values = ", ".join(f"%s::{_type_of(value)}[]" for value in looks[0])
        lookup = query.format(*(f"look.{name}" for name in names))
        cursor.execute(
            f"SELECT found.* FROM unnest({values}) AS look ({', '.join(names)}), "
            f"LATERAL ({lookup}) AS found",
            [_array(column) for column in zip(*looks, strict=True)],
        )
        rows: list[Any] = cursor.fetchall()
        return rows

    def tables(self, cursor: Any) -> set[str]:
        """Return the names of the existing tables."""
        cursor.execute("SELECT tablename FROM pg_tables WHERE schemaname = current_schema()")
        return {name for (name,) in cursor.fetchall()}

    def columns(self, cursor: Any, table: str) -> list[str]:
        """Return the names of the columns of a table, in order; none if it does not exist."""
        cursor.execute(
            "SELECT attname FROM pg_attribute WHERE attnum > 0 AND NOT attisdropped"
            " AND attrelid = to_regclass(quote_ident(current_schema()) || '.' || %s) "
            "ORDER BY attnum",
            (table,),
        )
        return [name for (name,) in cursor.fetchall()]

    def confine(self, cursor: Any) -> None:
        """Shorten the search path: its later schemas may contain another installation."""
        cursor.execute("SELECT set_config('search_path', quote_ident(current_schema()), TRUE)")

    def verifier(self, cursor: Any, name: str, password: str) -> str:
        """Return a SCRAM verifier, so that the server and its log never see the password."""
        return str(encrypt_password(password, name, cursor.connection, "scram-sha-256"))

    def describe(self, cursor: Any, *, is_thorough: bool) -> str:
        """Return one line that describes this database."""
        cursor.execute("SELECT current_setting('server_version'), current_database()")
        version, database = cursor.fetchone()
        return f"Postgres {version}, database {database} at {self.location}: ok"


def _type_of(value: int | str) -> str:
    return "bigint" if isinstance(value, int) else "text"


def _array(values: Sequence[Any]) -> str | list[Any]:
    """Return the parameter for an array.

    If possible it is one text, since the server would otherwise parse and plan each element.
    """
    if bytes in map(type, values):
        values = [f"\\x{value.hex()}" if type(value) is bytes else value for value in values]
    text = msgspec.json.encode(values).decode()
    # JSON escapes quotes and backslashes as an array does, but not control characters.
    has_controls = "\\" in text.replace("\\\\", "").replace('\\"', "")
    return list(values) if has_controls else f"{{{text[1:-1]}}}"


def _permanent_error(code: str, text: str) -> FlowError:
    if code.startswith("23") or code == _DUPLICATE:
        return Conflict(text)
    if code in _CONFLICTS:
        return Conflict(text, remedy=_CONFLICTS[code])
    if _NO_SCHEMA.search(text):
        return StateDenied(text.partition(" LINE ")[0], remedy=_OWN_SCHEMA)
    if code[:2] in _UNFIT or code == _RESERVED:
        return InvalidInput(text)
    if code.startswith("28") or code == "3D000":
        return _login_error(text, is_missing=code == "3D000")
    return StateUnavailable(text)


def _login_error(text: str, *, is_missing: bool) -> FlowError:
    remedy = "check the user, the password and the database in FLOWCTL_STATE"
    return (StateMissing if is_missing else StateDenied)(text, remedy=remedy)


def _select_primary(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options that select the primary of several hosts; libpq would accept a standby.

    >>> _select_primary({"host": "db1,db2"}), _select_primary({"host": "db"})
    ({'target_session_attrs': 'read-write', 'host': 'db1,db2'}, {'host': 'db'})
    """
    is_list = any("," in options.get(name, "") for name in _HOST_LISTS)
    if is_list:
        return {"target_session_attrs": "read-write", **options}
    return dict(options)


def _servers(options: Mapping[str, Any]) -> dict[tuple[str, int], dict[str, str]]:
    """Return the host and the port of each server, with the options that select only it.

    >>> _servers({"host": "a,b", "port": "6432"})
    {('a', 6432): {'host': 'a', 'port': '6432'}, ('b', 6432): {'host': 'b', 'port': '6432'}}
    """
    lists = {name: options[name].split(",") for name in _HOST_LISTS if name in options}
    servers = {}
    for index in range(max(map(len, lists.values()), default=1)):
        own = {name: values[index % len(values)] for name, values in lists.items()}
        host = own.get("host") or own.get("hostaddr") or "localhost"
        port = own.get("port", "")
        servers[host, int(port) if port.isdecimal() else PORT] = own
    return servers


def _listed(servers: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Return the options that list these values of `_servers`, in their order."""
    return {name: ",".join(options[name] for options in servers) for name in servers[0]}


def _prefer_host(options: dict[str, Any], host: str, port: int) -> dict[str, Any]:
    """Return options that try this server first: a silent one before it costs a timeout each time.

    >>> _prefer_host({"host": "a,b,c", "port": "1,,3"}, "b", 5432)
    {'host': 'b,c,a', 'port': ',3,1'}
    """
    lists = {name: options[name].split(",") for name in _HOST_LISTS if "," in options.get(name, "")}
    hosts = lists.get("host") or lists.get("hostaddr", [])
    ports = lists.get("port") or [""] * len(hosts)
    for at, (name, number) in enumerate(zip(hosts, ports, strict=False)):
        if name == host and number in ("", str(port)):
            return options | {key: ",".join(all_[at:] + all_[:at]) for key, all_ in lists.items()}
    return options


def _reasons_by_host(message: str) -> str:
    """Return why each host failed, from an error of libpq; empty unless it tried several.

    >>> _reasons_by_host('connection to server at "a", port 1 failed: timeout expired '
    ...         'connection to server at "b" (::1), port 2 failed: session is read-only')
    'a:1: timeout expired; b:2: session is read-only'
    """
    parts = _ATTEMPT.split(message.replace(_HINT, ""))[1:]
    by_host = {
        f"{host}:{port}": why.strip()
        for host, port, why in zip(parts[::3], parts[1::3], parts[2::3], strict=True)
    }
    return (
        "; ".join(f"{address}: {why}" for address, why in by_host.items())
        if len(by_host) > 1
        else ""
    )
