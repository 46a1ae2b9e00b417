"""Accounts: login roles of the database server, which enforces their rights."""

from collections.abc import Callable
from functools import cached_property, partial

from msgspec import structs

from flowctl.base import decoding
from flowctl.base.text.environments import covers, is_pattern
from flowctl.errors import Conflict, InvalidInput, NotFound, Refused
from flowctl.model.cluster.access import Account, Right, Role, Token
from flowctl.state.db.database import Repository, reading, representable, writing
from flowctl.state.db.stored_forms import moment, read_json
lazy from flowctl.state.accounts import account_sql
lazy from flowctl.state.db import rows, tables

LONGEST_NAME = 63
"""Bytes in the name of a role."""
_COLUMNS = ", ".join(f'"{name}"' for name in Account.__struct_fields__)
_SELECT = f"SELECT {_COLUMNS} FROM account WHERE name = "
_JSON_COLUMNS = {
    "networks": tuple[str, ...],
    "sockets": tuple[str, ...],
    "granted": tuple[Right, ...],
    "revoked": tuple[Right, ...],
}


class Accounts(Repository):
    """Accounts. SQLite has none: whoever can open the file may do everything."""

    @reading
    def list_accounts(self) -> list[Account]:
        """Return the accounts that the present one may see: administrators see all."""
        return rows.load(self.database, Account, tables.AccountRow) if self._is_served else []

    @reading
    def find(self, name: str) -> Account | None:
        """Return the account of this name."""
        return self._find(name) if self._is_served else None

    @reading
    def current(self) -> Account | None:
        """Return the account that the server authenticated; None for the owner and other roles."""
        if not self._is_served:
            return None
        # Roles that were set up before this table existed may lack the privilege to read it.
        query = (
            "SELECT session_user, to_regprocedure('flowctl_may(text)') IS NOT NULL"
            " AND has_table_privilege(to_regclass('account'), 'SELECT')"
        )
        name, is_readable = self.database.execute(query).fetchone()
        return self._find(name) if is_readable else None

    @reading
    def limited_to(self, network: str) -> list[str]:
        """Return the accounts and tokens that name a network, as `token NAME`.

        None are returned unless the user may develop that network.
        """
        return self._logins("flowctl_limited_to", network, lambda limit: limit == network)

    @reading
    def with_pattern_for(self, network: str) -> list[str]:
        """Return the accounts and tokens whose patterns match a name, as `limited_to` does."""
        return self._logins(
            "flowctl_with_pattern_for",
            network,
            lambda limit: is_pattern(limit) and covers([limit], network),
        )

    def _logins(self, function: str, network: str, matches: Callable[[str], bool]) -> list[str]:
        """Return what a function of Postgres finds; without accounts, the matching tokens."""
        has_rules = f"SELECT to_regprocedure('{function}(text)') IS NOT NULL"
        if self._is_served and self.database.execute(has_rules).fetchone()[0]:
            cursor = self.database.unlimited.execute(f"SELECT {function}(%s)", (network,))
            return [login for (login,) in cursor.fetchall()]
        tokens = rows.load(self.database.unlimited, Token, tables.TokenRow)
        return [f"token {token.name}" for token in tokens if any(map(matches, token.networks))]

    def limits(self) -> tuple[str, ...]:
        """Return the networks that the present account is limited to; empty means all."""
        # Without an account this needs no further query; the limits of one may have changed.
        account = self.cached and self.current()
        return account.networks if account else ()

    def limited_networks(self) -> tuple[str, ...]:
        """Return `limits` with the existing networks in place of the patterns that cover them."""
        limits = self.limits()
        if not any(map(is_pattern, limits)):
            return limits
        covered = (name for (name,) in rows.select(self.database, [tables.NetworkRow.name]))
        return (
            tuple(dict.fromkeys([*covered, *(name for name in limits if not is_pattern(name))]))
            or limits
        )

    @cached_property
    def cached(self) -> Account | None:
        """The present account as it was at the first use; its rights may have changed since."""
        return self.current() if self._is_served else None

    @property
    def current_name(self) -> str:
        """The name of the present account, read once; empty without one."""
        return self.cached.name if self.cached else ""

    @writing
    def run_locked[T](self, work: Callable[[], T]) -> T:
        """Call `work` in one transaction, after all other changes of accounts.

        It may be called repeatedly.

        Raises:
            Refused: the rules in the database are those of another version.
        """
        self.database.execute(f"SET LOCAL lock_timeout = '25s'; {account_sql.LOCK}")
        if not account_sql.is_current(self.database):
            raise Refused(
                f"{self.database.driver.location} has the rules for accounts of another version of "
                "flowctl",
                remedy="as the owner of the tables: flowctl db migrate",
            )
        return work()

    @reading
    def manager(self, name: str) -> str:
        """Return where another installation manages an account's role (`database shop`), if any."""
        return self.database.execute("SELECT flowctl_role_manager(%s)", (name,)).fetchone()[0] or ""

    @reading
    def has_role(self, name: str) -> bool:
        """Return whether the server has a role that was created for an account of this name."""
        query = "SELECT flowctl_is_account_role(%s)"
        return bool(self.database.execute(query, (name,)).fetchone()[0])

    @reading
    def missing_grant(self) -> str:
        """Return the statement that the owner needs to change all roles of accounts, if any."""
        return self.database.execute("SELECT flowctl_missing_grant()").fetchone()[0] or ""

    @reading
    def database_name(self) -> str:
        """Return the name that the database has at its server."""
        return str(self.database.execute("SELECT current_database()").fetchone()[0])

    @reading
    def other_databases(self) -> list[str]:
        """Return the other databases in which the present role owns tables or may use them."""
        query = (
            "SELECT DISTINCT datname FROM pg_shdepend JOIN pg_database ON pg_database.oid = dbid"
            " WHERE refobjid = to_regrole(quote_ident(session_user))"
            " AND classid = 'pg_class'::regclass AND datname <> current_database() ORDER BY 1"
        )
        return [name for (name,) in self.database.execute(query).fetchall()]

    @writing
    def add(self, account: Account, password: str) -> None:
        """Create an account with its login role.

        Raises:
            Conflict: there is an account or another role of this name.
            InvalidInput: the server does not accept the name.
            Refused: the database has no accounts, or its owner may not create roles.
        """
        if not self._is_served:
            raise Refused(
                f"{self.database.driver.location} has no accounts: "
                "whoever can open this file may do everything",
                remedy="move to Postgres: `flowctl backup` and `flowctl recover`",
            )
        account_sql.install(self.database)
        if len(account.name.encode()) > LONGEST_NAME:
            raise InvalidInput(f'the name "{account.name}" is longer than {LONGEST_NAME} bytes')
        if self._find(account.name):
            raise Conflict(f"account {account.name} already exists", remedy="choose another name")
        # The role of a deleted account remains if others have granted privileges to it.
        taken = (
            "SELECT 1 FROM pg_roles WHERE rolname = %s"
            " AND shobj_description(oid, 'pg_authid') IS DISTINCT FROM flowctl_role_mark()"
        )
        if self.database.execute(taken, (account.name,)).fetchone():
            raise Conflict(
                f"the database server already has a role {account.name}",
                remedy="choose another name",
            )
        rows.insert(self.database, tables.AccountRow, [structs.asdict(account)])
        self._check_role(account)
        self.set_password(account.name, password)

    @writing
    def update(self, account: Account) -> None:
        """Replace the role, networks and rights of an account; they apply to its next statement.

        Raises:
            NotFound: there is none of this name.
        """
        values = structs.asdict(account)
        name = values.pop("name")
        if not self._is_served or not rows.update(
            self.database, tables.AccountRow, [tables.AccountRow.name == name], **values
        ):
            raise _not_found(name)
        self._check_role(account)

    @writing
    def set_password(self, name: str, password: str) -> None:
        """Set the password of an account; administrators may do that for others.

        The server receives only a SCRAM verifier, so its log never contains the password.

        Raises:
            NotFound: there is no account of this name.
        """
        if not self._is_served or not self._find(name):
            raise _not_found(name)
        cursor = self.database.cursor()
        with representable():
            verifier = self.database.driver.verifier(cursor, name, password)
        cursor.execute("SELECT flowctl_set_password(%s, %s)", (name, verifier))

    @writing
    def set_password_in_use(self, name: str, password: str) -> None:
        """Set a password as `set_password` does, but let the account keep its hosts.

        Only the owner of the tables can do that; otherwise the next heartbeats restore them.
        """
        hosts = [host for account, host in self.hosts() if account == name]
        self.set_password(name, password)
        if self.current() is None:
            insert = (
                "INSERT INTO account_host (account, host) VALUES (%s, %s) ON CONFLICT DO NOTHING"
            )
            for host in hosts:
                self.database.execute(insert, (name, host))

    @writing
    def disconnect(self, name: str) -> None:
        """Close the other connections of an account, or of the role that logged in."""
        if self.database.execute("SELECT session_user").fetchone()[0] != name:
            self.database.execute("SELECT flowctl_disconnect(%s)", (name,))
            return
        self.database.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = session_user"
            " AND datname = current_database() AND pid <> pg_backend_pid()"
        )

    @writing
    def set_own_password(self, password: str) -> None:
        """Set the password of the role that logged in; its connections stay open."""
        cursor = self.database.cursor()
        (name,) = self.database.execute("SELECT session_user").fetchone()
        verifier = self.database.driver.verifier(cursor, name, password)
        cursor.execute("ALTER ROLE SESSION_USER PASSWORD %s", (verifier,))

    @reading
    def hosts(self) -> list[tuple[str, str]]:
        """Return the name of each account of agents with each host that has reported with it."""
        query = "SELECT account, host FROM account_host"
        return list(self.database.execute(query).fetchall()) if self._is_served else []

    @writing
    def delete(self, name: str) -> None:
        """Delete an account with its login role, and close its connections.

        Raises:
            NotFound: there is none of this name.
            Refused: it is the present account.
        """
        if self._is_served and self.database.execute("SELECT session_user").fetchone()[0] == name:
            raise Refused(f"{name} is your own account", remedy="use another administrator")
        if not self._is_served or not rows.delete(
            self.database, tables.AccountRow, tables.AccountRow.name == name
        ):
            raise _not_found(name)

    def _check_role(self, account: Account) -> None:
        """Refuse a role that is newer than the grants in the database."""
        query = "SELECT flowctl_rights_of(account) FROM account WHERE name = %s"
        (rights,) = self.database.execute(query, (account.name,)).fetchone()
        if account.rights - {Right.ADMINISTER} and not rights:
            raise Refused(
                f"{self.database.driver.location} does not know the role {account.role} yet",
                remedy="as the owner of the tables: flowctl db migrate",
            )

    @property
    def _is_served(self) -> bool:
        """Whether the database is on a server, which supports accounts."""
        return self.database.driver.has_accounts

    def _find(self, name: str) -> Account | None:
        """Return an account, in plain SQL: each sender reads its own, and imports no peewee."""
        row = self.database.execute(_SELECT + self.database.driver.parameter, [name]).fetchone()
        if row is None:
            return None
        fields = dict(zip(Account.__struct_fields__, row, strict=True))
        for column, kind in _JSON_COLUMNS.items():
            fields[column] = read_json(partial(decoding.decode, kind=kind), fields[column], column)
        fields["role"] = Role(fields["role"])
        fields["hides_payloads"] = bool(fields["hides_payloads"])
        fields["created_at"] = moment(fields["created_at"])
        return Account(**fields)


def _not_found(name: str) -> NotFound:
    return NotFound("account", name, remedy="flowctl user ls")
