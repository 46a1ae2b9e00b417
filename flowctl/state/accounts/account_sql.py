"""The SQL with which Postgres enforces accounts: functions, triggers, grants and policies.

It is installed by the first account, not by a migration, so databases without accounts do not have
it. The owner of the tables and database roles without an account are not restricted.

Each account is a login role. Triggers on the table `account` create, change and drop these roles
with the privileges of the owner, so administrators need no privileges of Postgres.

The files in `sql/` are templates: `_fill_template` replaces names such as `@schema`, and joins each
line that ends with a backslash to the next. The database stores a hash of the result as its
version, so any change, even of white space, makes the next migration install everything again. Only
the comment before the first empty line of a file does not count.
"""

import re
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import msgspec

from flowctl.errors import Refused
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.quoted_values import QUOTING_TYPES
from flowctl.model.cluster.access import DAEMONS, LIMITED, RIGHTS, Role
from flowctl.model.cluster.rollouts import CODE_FIELDS
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind
from flowctl.state.accounts.account_rules import RULES, payloads_of
from flowctl.state.db.account_conditions import IS_SENT_BY_CALLER, NOT_OF_DELETED
from flowctl.state.db.database import Database
from flowctl.state.db.fields import PROJECT_PATH
from flowctl.state.db.traffic_tables import CALL_IS_UNRUN
lazy from flowctl.state.accounts import account_triggers
lazy from flowctl.state.db import account_payloads, copy_erasure

LOCK = "LOCK TABLE account IN SHARE ROW EXCLUSIVE MODE;"
"""Postgres does not wait for a concurrent GRANT on the same object, but fails."""
ROLE_MARK = "flowctl account"
"""The beginning of the comment on login roles of accounts; others are never changed."""

_FOLDER = Path(__file__).parent / "sql"
_LINE_CONTINUATION = re.compile(r"\\\n *")
_DELETE_UNCHECKED = "DELETE FROM daemon_request WHERE kind = 'queue';"
"""Deletes requests that were made before the trigger existed; it locks the table until the end."""
_OWNER = """
SELECT tableowner, pg_has_role(tableowner, 'USAGE'), rolcreaterole OR rolsuper
FROM pg_tables JOIN pg_roles ON rolname = tableowner
WHERE schemaname = current_schema() AND tablename = 'account'
"""
_OPEN_SCHEMA = """
SELECT quote_ident(nspname) FROM pg_namespace, aclexplode(nspacl)
WHERE nspname = current_schema() AND grantee = 0 AND privilege_type = 'CREATE'
"""


def install(database: Database) -> None:
    """Install everything, unless the database has it.

    Raises:
        Refused: accounts are impossible here; the remedy says what to change.
    """
    location = database.driver.location
    owner, is_owner = _owner(database)
    if _installed_version(database):
        return

    if not is_owner:
        raise Refused(
            "only the owner of the tables can add the first account",
            remedy=f"connect to {location} as {owner}",
        )
    # Otherwise accounts could add functions that run with the privileges of the owner.
    if open_schema := database.execute(_OPEN_SCHEMA).fetchone():
        raise Refused(
            f"every role may create objects in the schema {open_schema[0]} of {location}",
            remedy=f"as a superuser of Postgres: REVOKE CREATE ON SCHEMA {open_schema[0]} "
            "FROM PUBLIC;"
            f' GRANT CREATE ON SCHEMA {open_schema[0]} TO "{owner}"',
        )

    _install(database)


def is_current(database: Database) -> bool:
    """Return whether the database has the rules of this program, or none."""
    return _installed_version(database) in (None, _version())


def refresh(database: Database) -> None:
    """Apply the present rules to all accounts after a migration or the load of a dump.

    Raises:
        Refused: there are accounts, and the owner of the tables may not create roles.
    """
    if not database.driver.has_accounts or not database.execute(_OWNER).fetchone()[1]:
        return
    present = _installed_version(database)
    has_accounts = database.execute("SELECT EXISTS (SELECT 1 FROM account)").fetchone()[0]
    if present != _version() and (present or has_accounts):
        _owner(database)
        _install(database)
        database.execute("UPDATE account SET name = name")  # a trigger grants everything again


def remove(database: Database) -> None:
    """Drop the roles of all accounts and the rules, before the tables are dropped."""
    if database.driver.has_accounts and _installed_version(database) and _owner(database)[1]:
        schema = _schema(database)

        # Those of an earlier version would also change the roles of other installations.
        database.cursor().execute(_fill_template(_template("roles"), schema))
        database.execute("SELECT flowctl_drop(name, FALSE) FROM account")
        database.cursor().execute(_fill_template(_template("remove"), schema))


def _owner(database: Database) -> tuple[str, bool]:
    """Return the owner of the tables, and whether the present role has its privileges."""
    owner, is_owner, may_create_roles = database.execute(_OWNER).fetchone()
    if not may_create_roles:
        raise Refused(
            f"the owner of the tables, {owner}, may not create roles in {database.driver.location}",
            remedy=f'as a superuser of Postgres: ALTER ROLE "{owner}" CREATEROLE',
        )
    return owner, is_owner


def _installed_version(database: Database) -> str | None:
    """Return the version of the installed SQL; None if none is installed."""
    query = "SELECT obj_description(to_regprocedure('flowctl_may(text)'))"
    version: str | None = database.execute(query).fetchone()[0]
    return version


def _install(database: Database) -> None:
    note = f"COMMENT ON FUNCTION flowctl_may IS '{_version()}'"
    statements = "\n".join((LOCK, _template("lock_tables"), _statements(), note))
    database.cursor().execute(_fill_template(statements, _schema(database)))


def _schema(database: Database) -> str:
    return str(database.execute("SELECT quote_ident(current_schema())").fetchone()[0])


def _version() -> str:
    """Return a text that changes with the rules."""
    return sha256(_fill_template(_statements(), "").encode()).hexdigest()


def _statements() -> str:
    return "\n".join(
        (
            _template("hosts"),
            _template("rights"),
            _template("names"),
            _template("roles"),
            _template("payloads"),
            _template("keys"),
            _template("checks"),
            _template("rollouts"),
            _template("history"),
            copy_erasure.FUNCTIONS,
            _template("queues"),
            *_table_policies(),
            *account_triggers.triggers(),
            _DELETE_UNCHECKED,
        )
    )


def _template(name: str) -> str:
    """Return the text of a file in `sql/`, without its introduction."""
    text = (_FOLDER / f"{name}.sql").read_text(encoding="utf-8")
    return "\n" + text.partition("\n\n")[2]


def _fill_template(text: str, schema: str) -> str:
    """Return statements with the values for a schema."""
    values = {
        "@schema": schema,
        "@responses": f"{schema}.daemon_response".replace("'", "''"),
        "@nodes": f"{schema}.node".replace("'", "''"),
        "@visible": account_payloads.VISIBLE_FUNCTIONS,
        "@mark": ROLE_MARK,
        "@tables": ",".join(RULES),
        "@not_of_deleted": NOT_OF_DELETED,
        "@quoting": QUOTING_TYPES,
        "@sent": IS_SENT_BY_CALLER,
        "@unrun": CALL_IS_UNRUN,
        "@rights": {
            role: sorted(rights | ({role} & (DAEMONS | LIMITED | {Role.APPLICATION})))
            for role, rights in RIGHTS.items()
        },
        "@rules": [
            {
                "target": table,
                "reads": rule.reads,
                "payloads": payloads_of(table).columns,
                "message": payloads_of(table).future_input,
                "writes": rule.writes,
            }
            for table, rule in RULES.items()
        ],
        "@defaults": _defaults(),
        "@code": CODE_FIELDS,
        "@project": PROJECT_PATH,
        "@cancelled": BY_USER,
    }

    text = _LINE_CONTINUATION.sub("", text)
    for name, value in values.items():
        if isinstance(value, str):
            replacement = value
        else:
            replacement = msgspec.json.encode(value).decode().replace("'", "''")
        text = text.replace(name, replacement)
    return text


def _defaults() -> dict[str, object]:
    """Return the defaults of a processor: specs written by earlier versions lack new fields."""
    spec = ProcessorSpec(name="", source=Source(kind=SourceKind.CODE))
    fields = msgspec.to_builtins(spec)
    return {name: fields[name] for name in fields if name != "name"}


def _table_policies() -> Iterator[str]:
    """Yield the policy and the trigger of each table."""
    for table, rule in RULES.items():
        if rule.rows:
            yield f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY;"
            yield f"DROP POLICY IF EXISTS flowctl ON {table};"
            checks = f" WITH CHECK (({rule.rows}) AND ({rule.checks}))" if rule.checks else ""
            yield f"CREATE POLICY flowctl ON {table} USING ({rule.rows}){checks};"

        for verb, condition in rule.limits.items():
            name = f"flowctl_{verb.lower()}"
            clause = "WITH CHECK" if verb == "INSERT" else "USING"
            updated = f" WITH CHECK ({rule.updated})" if verb == "UPDATE" and rule.updated else ""
            yield f"DROP POLICY IF EXISTS {name} ON {table};"
            yield (
                f"CREATE POLICY {name} ON {table} AS RESTRICTIVE FOR {verb}"
                f" {clause} ({condition}){updated};"
            )

        if rule.author:
            yield f"DROP TRIGGER IF EXISTS flowctl_author ON {table};"
            yield (
                f"CREATE TRIGGER flowctl_author BEFORE INSERT ON {table}"
                f" FOR EACH ROW EXECUTE FUNCTION flowctl_enter_author('{rule.author}');"
            )
