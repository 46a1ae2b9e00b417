"""The limits of Postgres on connections, and how many of them workers may take.

The workers of an agent need one connection together, and open more while they are busy. If workers
took the last ones, no command could stop them. So a worker closes a new connection again unless
enough remain for daemons and commands.
"""

import re
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any

from msgspec import Struct

from flowctl.state.db.database import Repository, reading

WORKER = " worker"
"""The end of the `application_name` of workers."""
PER_DAEMON = 2
"""Connections that an agent or a scheduler keeps: one for queries, one for notifications."""
LEAST_SPARE = 2
POOLED_PER_AGENT = 8
"""Most connections of the workers of one agent to a pooler, whose limit is unknown."""
TOO_MANY = re.compile(
    r"too many (clients|connections)|remaining connection slots|no more connections allowed"
)
TOO_MANY_REMEDY = (
    "raise the limit, stop some agents, or use PgBouncer: see Connections in docs/guides/servers.md"
)

# Every role may read these columns of all sessions. The present session is not counted.
_SESSIONS = f"""
WITH session AS (
    SELECT usesysid, datname = current_database() AS is_here,
        right(application_name, {len(WORKER)}) = '{WORKER}' AS is_worker,
        application_name = regexp_replace(current_setting('application_name'), '{WORKER}$', '') \
AS is_ours
    FROM pg_stat_activity \
WHERE datid IS NOT NULL AND usesysid IS NOT NULL AND pid <> pg_backend_pid()
)
SELECT usesysid, is_here, count(*), count(*) FILTER (WHERE is_here AND is_worker),
    count(*) FILTER (WHERE is_here AND is_ours)
FROM session GROUP BY 1, 2
"""
_SERVER = """
SELECT current_setting('max_connections')::int - \
current_setting('superuser_reserved_connections')::int
        - COALESCE(current_setting('reserved_connections', TRUE)::int, 0),
    datname, datconnlimit, (SELECT count(*) FROM agent WHERE status NOT IN ('lost', 'stopped'))
FROM pg_database WHERE datname = current_database()
"""
_ROLES = """
SELECT oid, rolname, rolsuper, rolconnlimit,
    pg_has_role(oid, (SELECT relowner FROM pg_class WHERE oid = 'agent'::regclass), 'USAGE')
FROM pg_roles WHERE oid = ANY (%s::oid[]) OR %s AND rolname = session_user
"""


class ConnectionLimit(Struct, frozen=True, kw_only=True):
    """One limit on connections, and the shares of it."""

    name: str
    limit: int
    workers: int
    """Connections that workers of this cluster have now."""
    daemons: int
    """Connections that agents and schedulers need, or that they and other commands have now."""
    others: int
    """Connections of other applications."""
    agents: int

    @property
    def spare(self) -> int:
        """Connections that stay free for commands."""
        return max(LEAST_SPARE, self.limit // 20)

    @property
    def room(self) -> int:
        """The number of connections that workers may have."""
        return max(0, self.limit - self.daemons - self.others - self.spare)

    @property
    def per_agent(self) -> int:
        """Most connections of the busy workers of one agent.

        Half of the room stays free for clients and new agents.
        """
        return max(1, self.room // (2 * max(1, self.agents)))


class _Sessions(Struct, frozen=True):
    """The sessions of one role, in the present database or in all others."""

    role: int
    is_here: bool
    total: int
    workers: int
    daemons: int


class Connections(Repository):
    """The connections that the database server allows."""

    @reading
    def is_pooled(self) -> bool:
        """Return whether the connection to the server goes through a pooler."""
        return self.database.driver.shared and is_pooled(self.database.cursor())

    @reading
    def tightest_limit(self) -> ConnectionLimit | None:
        """Return the limit that allows the fewest workers; None for SQLite and behind a pooler."""
        if not self.database.driver.shared or self.is_pooled():
            return None
        return _tightest_limit(self.database.cursor(), is_worker=False)


def of_daemons(agents: int) -> int:
    """Return the connections of agents and schedulers.

    Up to three hosts are assumed to have a scheduler, as the members of replicated servers do.

    >>> [of_daemons(agents) for agents in (0, 1, 2, 3, 10)]
    [4, 4, 8, 12, 26]
    """
    hosts = max(1, agents)
    return PER_DAEMON * (hosts + min(hosts, 3))


def is_pooled(cursor: Any) -> bool:
    """Return whether a pooler checked the login: it announces another process than the server's."""
    cursor.execute("SELECT pg_backend_pid()")
    return bool(cursor.fetchone()[0] != cursor.connection.get_backend_pid())


def connections_per_agent(cursor: Any) -> int:
    """Return how many connections the workers of one agent may have."""
    if is_pooled(cursor):
        return POOLED_PER_AGENT
    return _tightest_limit(cursor, is_worker=True).per_agent


def shortage(cursor: Any, connect: Callable[[], Any]) -> str:
    """Return why a worker may not keep its new connection; empty if it may."""
    if is_pooled(cursor):
        return _shortage_of_pooler(connect, cursor.connection.OperationalError)
    tightest = _tightest_limit(cursor, is_worker=True)
    if tightest.workers < tightest.room:
        return ""
    return (
        f"too many connections: {tightest.name} allows {tightest.limit}, of which workers may take"
        f" {tightest.room}; the rest is kept for daemons, commands and other applications"
    )


def _shortage_of_pooler(connect: Callable[[], Any], refusal: type[Exception]) -> str:
    """Try the spare connections: a pooler shows its limit to its administrators only."""
    try:
        with ExitStack() as stack:
            for _ in range(LEAST_SPARE):
                stack.enter_context(closing(connect()))
    except refusal as error:
        if not TOO_MANY.search(str(error)):
            raise
        return (
            "too many connections: the last ones of the pooler (max_client_conn) "
            "are kept for commands"
        )
    return ""


def _tightest_limit(cursor: Any, *, is_worker: bool) -> ConnectionLimit:
    cursor.execute(_SESSIONS)
    sessions = [_Sessions(*row) for row in cursor.fetchall()]
    cursor.execute(_SERVER)
    of_server, database, of_database, agents = cursor.fetchone()
    daemons = of_daemons(agents)  # also if they are about to reconnect

    # A command may use another role than the workers.
    worker_roles = [] if is_worker else [group.role for group in sessions if group.workers]
    cursor.execute(_ROLES, (worker_roles, not worker_roles))
    ids, names, superusers, limits, owners = zip(*cursor.fetchall(), strict=True)

    candidates = [_share("the server (max_connections)", of_server, sessions, daemons, agents)]
    # A CONNECTION LIMIT of -1 means none, and superusers are exempt from it.
    if of_database >= 0 and not any(superusers):
        here = [group for group in sessions if group.is_here]
        name = f"database {database} (CONNECTION LIMIT)"
        candidates.append(_share(name, of_database, here, daemons, agents))

    if min(limits) >= 0 and not any(superusers):
        name = f"role {', '.join(sorted(names))} (CONNECTION LIMIT)"
        of_roles = [group for group in sessions if group.role in ids]
        # An account may serve only some of the daemons.
        candidates.append(
            _share(name, sum(limits), of_roles, daemons if any(owners) else 0, agents)
        )

    return min(candidates, key=lambda limit: limit.room)


def _share(
    name: str, limit: int, sessions: list[_Sessions], needed: int, agents: int
) -> ConnectionLimit:
    """Return how a limit is shared among workers, daemons and other applications."""
    workers = sum(group.workers for group in sessions)
    daemons = sum(group.daemons for group in sessions)
    others = sum(group.total for group in sessions) - workers - daemons
    return ConnectionLimit(
        name=name,
        limit=limit,
        workers=workers,
        daemons=max(daemons, needed),
        others=others,
        agents=agents,
    )
