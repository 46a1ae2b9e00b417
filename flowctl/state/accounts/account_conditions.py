"""The form of a rule of `account_rules.py`, and the SQL conditions that many rules share."""

from __future__ import annotations

from typing import NamedTuple

NETWORKS = "((SELECT flowctl_networks())::text[])"
"""The networks of the present account; NULL if it is not limited. Evaluated once per statement."""
NO_PERSON = "NOT (SELECT flowctl_is_person())"
"""Whether the account is that of an agent or scheduler, or the role has no account."""

RUNS_CALLS = f"{NO_PERSON} AND (SELECT flowctl_may('agent') OR NOT flowctl_may('scheduler'))"
ENDS_CALLS = (
    f"(SELECT flowctl_may('scheduler') OR flowctl_may('administer') AND {NETWORKS} IS NULL)"
)
"""Whether the account deletes messages at the broker, and so records the ends of calls without a worker."""


def if_limited(condition: str) -> str:
    """Return a condition that applies only to accounts limited to networks."""
    return f"{NETWORKS} IS NULL OR {condition}"


def in_networks(column: str) -> str:
    """Return the condition that a column names a network of the account."""
    return if_limited(f"{column} = ANY ({NETWORKS})")


def begins(column: str) -> str:
    """Return the condition that a full name such as `shop.price.total` is in these networks."""
    return if_limited(f"split_part({column}, '.', 1) = ANY ({NETWORKS})")


def refers(column: str, table: str, key: str) -> str:
    """Return the condition that the account sees the row of another table that this one belongs to."""
    return if_limited(f"EXISTS (SELECT 1 FROM {table} AS owner WHERE owner.{key} = {column})")


def mentions_none(texts: str) -> str:
    """Return the condition that no text of a query names a socket of another network.

    Such a socket is `network/processor.socket`.
    """
    return if_limited(
        f"NOT EXISTS (SELECT 1 FROM {texts} AS found (text),"
        r" regexp_matches(found.text, '([\w-]+)/[\w-]+\.[\w-]', 'g') AS named"
        f" WHERE named[1] <> ALL ({NETWORKS}))"
    )


class Rule(NamedTuple):
    """The access to one table."""

    rows: str
    """The SQL condition for the rows that an account can read and write; empty for all."""
    writes: dict[str, str]
    """Privileges by right, as in GRANT."""
    reads: str = "read"
    """The right that reading requires; empty if every account may read."""
    payloads: tuple[str, ...] = ()
    """Columns that accounts without access to payloads cannot read."""
    checks: str = ""
    """A further condition for rows that are written: workers call what these rows name."""
    limits: dict[str, str] = {}
    """Further SQL conditions by statement: for the new row of an INSERT, else for the present row."""
    updated: str = ""
    """The condition for the new row of an UPDATE; if empty, that for its present row."""
    author: str = ""
    """The column for which the server enters the account that writes a row."""
