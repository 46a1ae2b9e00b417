"""Errors of Postgres about missing privileges, in terms of rights and roles.

The error names only a table. So the refused statement is compared with the rights that
`db/catalogue.py` declares for it. A right such as `operate everywhere` is that of an account which
is not limited to networks.
"""

import re
from typing import Any

from flowctl.errors import StateDenied
from flowctl.model.cluster.access import Right
from flowctl.state.accounts.account_rules import RULES, payloads_of
from flowctl.state.db.account_payloads import PARTLY_VISIBLE, PayloadsHidden
from flowctl.state.db.table_life import Rights

_TABLE = re.compile(
    r'permission denied for table (?P<denied>\w+)|policy for table "(?P<policy>\w+)"'
)
_WRITTEN = re.compile(r'"(\w+)" = ')
"""A column that an UPDATE sets."""
_PRIVILEGE = re.compile(r"(\w+)(?: \((.*?)\))?(?:, |$)")
"""A privilege and its columns in a list such as `INSERT, UPDATE (name, spec)`."""
_VERBS = {"INSERT": "add rows to", "UPDATE": "change", "DELETE": "delete from"}


def explain_denial(error: Any, location: str) -> StateDenied:
    """Return the error for a statement that the server refused (SQLSTATE 42501)."""
    message = str(error.diag.message_primary or error)
    cursor = error.cursor
    user = cursor.connection.info.user if cursor is not None else "the database role"
    query = (getattr(cursor, "query", None) or b"").decode(errors="replace")

    match = _TABLE.search(message)
    if match is None or (rule := RULES.get(match["denied"] or match["policy"])) is None:
        default_remedy = "connect as the owner of the tables, or use an account with another role"
        remedy = error.diag.message_hint or default_remedy
        return StateDenied(f"{location}: {message}", remedy=remedy)

    if match["policy"]:
        return StateDenied(
            f"{user} is limited to other networks",
            remedy="name one of your networks with --network (flowctl whoami)",
        )

    table = match["denied"]
    payloads = payloads_of(table).columns
    # Before ` AS`, the name is that of a table: `canvas` is both a table and a column.
    is_payload = any(re.search(f'"{column}"(?! AS)', query) for column in payloads)
    is_payload |= table in PARTLY_VISIBLE and PARTLY_VISIBLE[table].function in query
    if is_payload and query.startswith("SELECT"):
        return PayloadsHidden(table, user)

    right = _missing_right(rule, query)
    verb = _VERBS.get(query.partition(" ")[0], "read")
    if not right:
        return StateDenied(
            f"{user} may not {verb} the table {table} of {location}",
            remedy="use an account with another role (see `flowctl user update`)",
        )

    name, _, everywhere = right.partition(" ")
    if everywhere:
        return StateDenied(
            f'{user} lacks the right "{name}" in all networks: hosts belong to none',
            remedy="use an account that is not limited to networks",
        )
    # No role is named: whatever the account has now, another role may lack some of it.
    return StateDenied(
        f'{user} lacks the right "{name}"',
        remedy="an administrator can give a caller the role application, and grant it to others: "
        f"flowctl user update {user} --grant {name}",
    )


def _missing_right(rule: Rights, query: str) -> str:
    """Return the lowest right of people that permits a statement; empty if none does."""
    verb = "UPDATE" if query.endswith("FOR UPDATE") else query.partition(" ")[0]
    if verb not in _VERBS:
        return rule.reads
    columns = set(_WRITTEN.findall(query.partition(" WHERE ")[0])) if verb == "UPDATE" else set()
    for right in Right:
        for name in (right, f"{right} everywhere"):
            for privilege, listed in _PRIVILEGE.findall(rule.writes.get(name, "")):
                if privilege == verb and (not listed or columns <= set(listed.split(", "))):
                    return name
    return ""
