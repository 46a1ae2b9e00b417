"""Columns of which some accounts read only a part.

Accounts with hidden payloads read failures and canvases without the inputs in them. Accounts that
cannot send read waiting messages and large values without the links of approvals. These URLs end
with a secret (`fca_...`), with which anyone can decide.

They have no privilege for such a column, but for a function that returns it without that part. A
query that the server refuses for this reason is repeated with the function, so other accounts never
pay for it. The functions are in `accounts/sql/payloads.sql`.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from flowctl.errors import StateDenied


class VisiblePart(NamedTuple):
    """A column, and the function that returns its visible part for the key of a row."""

    column: str
    function: str
    key: tuple[str, ...]


PARTLY_VISIBLE = {
    "call": VisiblePart("failure", "flowctl_visible_failure", ("id",)),
    "canvas": VisiblePart("canvas", "flowctl_visible_canvas", ("id",)),
    "held_call": VisiblePart("message", "flowctl_visible_held", ("seq",)),
    "slot": VisiblePart("message", "flowctl_visible_slot", ("seq",)),
    "value_chunk": VisiblePart("content", "flowctl_visible_chunk", ("value_id", "position")),
}
VISIBLE_FUNCTIONS = ", ".join(part.function for part in PARTLY_VISIBLE.values())


class PayloadsHidden(StateDenied):
    """The server refused a query because it reads payloads."""

    def __init__(self, table: str, user: str) -> None:
        super().__init__(
            f"{user} may not read the inputs and results of calls",
            remedy=f"an administrator can allow it: flowctl user update {user} --payloads visible",
        )
        self.table = table


def with_visible_parts(sql: str, tables: Iterable[str]) -> str:
    """Return a SELECT that reads the columns of these tables through their functions.

    Other statements are unchanged.

    >>> with_visible_parts('SELECT "t1"."id", "t1"."failure" FROM "call" AS "t1"', ["call"])
    'SELECT "t1"."id", flowctl_visible_failure("t1"."id") FROM "call" AS "t1"'
    """
    if not sql.startswith(("SELECT", "WITH")):
        return sql
    for table in tables:
        column, function, key = PARTLY_VISIBLE[table]
        for alias in re.findall(rf'"{table}" AS ("\w+")', sql):
            arguments = ", ".join(f'{alias}."{name}"' for name in key)
            sql = sql.replace(f'{alias}."{column}"', f"{function}({arguments})")
    return sql
