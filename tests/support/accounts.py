"""Accounts on a real Postgres: a database whose owner is no superuser, and logins of its accounts."""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from typing import Any

import psycopg2

from flowctl.base.config.addresses import with_login
from flowctl.model.cluster.access import Account, Role
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support.cluster import Cluster

OWNER = "flowowner"


class Team:
    """A migrated database and its accounts; `close` drops both."""

    def __init__(self, server: PostgresServer) -> None:
        self._server = server
        if not server.query(f"SELECT 1 FROM pg_roles WHERE rolname = '{OWNER}'"):
            server.query(f"CREATE ROLE {OWNER} LOGIN CREATEROLE")
        self._url = server.migrated_database(owner=OWNER)
        self.database = self._url.rpartition("/")[2]
        self.owner = open_store(self.url(OWNER))
        self.owner.migrate()

    def url(self, name: str) -> str:
        """The URL of the database for a login role."""
        return f"postgresql://{name}@{self._url.partition('@')[2]}"

    def add(self, name: str, role: Role = Role.VIEWER, **fields: Any) -> Account:
        """Add an account, replacing an earlier one of this name."""
        if self.owner.accounts.find(name):
            self.owner.accounts.delete(name)
        made = Account(
            name=name,
            role=role,
            created_by="test",
            created_at=datetime(2026, 3, 29, tzinfo=UTC),
            **fields,
        )
        self.owner.accounts.add(made, "secret")
        return made

    @contextmanager
    def store(self, name: str) -> Iterator[Store]:
        """A store for a `with` block, logged in as this role."""
        with closing(open_store(self.url(name))) as opened:
            yield opened

    def sql(self, name: str, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Execute a statement as this role without flowctl; return its rows, or how many it changed."""
        with closing(psycopg2.connect(self.url(name))) as connection, connection.cursor() as cursor:
            cursor.execute(statement, values or None)
            found = cursor.fetchall() if cursor.description else [(cursor.rowcount,)]
            connection.commit()
            return found

    def refusals(self, name: str, statements: Iterable[str]) -> dict[str, str]:
        """Try each statement as this role; return the error of each that is refused or touches no row.

        Each is rolled back, after the checks that a commit would make.
        """
        found = {}
        with closing(psycopg2.connect(self.url(name))) as connection:
            for statement in statements:
                with connection.cursor() as cursor:
                    try:
                        cursor.execute(statement)
                        found[statement] = "" if cursor.rowcount else "no row"
                        cursor.execute("SET CONSTRAINTS ALL IMMEDIATE")
                    except psycopg2.errors.InsufficientPrivilege as error:
                        found[statement] = str(error)
                    connection.rollback()
        return {statement: error for statement, error in found.items() if error}

    def superuser(self, statement: str) -> str:
        """Execute a statement as the superuser."""
        return self._server.query(statement, database=self.database)

    def close(self) -> None:
        """Drop everything, with the login roles."""
        self.owner.drop()
        self.owner.close()


class AccountCluster(Cluster):
    """A cluster on Postgres whose daemons have accounts, with only the rights of their roles."""

    def env_of(self, module: str) -> dict[str, str]:
        """Return the environment of a daemon, with the URL of its account."""
        role = {"agentd": Role.AGENT, "schedulerd": Role.SCHEDULER}[module]
        name = f"test_{module}"
        with self.control() as control:
            accounts, now = control.store.accounts, control.clock.now()
            if accounts.find(name) is None:
                accounts.add(Account(name=name, role=role, created_by="", created_at=now), "secret")
        return self.env | {"FLOWCTL_STATE": with_login(self.settings.state, name, "secret")}

    def stop(self) -> None:
        """Stop everything, and drop the login roles: other modules use the same server."""
        super().stop()
        with self.control() as control:
            for account in control.store.accounts.list_accounts():
                control.store.accounts.delete(account.name)
