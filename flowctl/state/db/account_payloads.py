"""Columns of JSON of which only a part is a payload: accounts with hidden payloads read the rest.

They have no privilege for such a column, but for a function that returns it without that part. A query that
the server refuses for this reason is repeated with the function, so other accounts never pay for it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from flowctl.errors import StateDenied

# Texts, not JSON operators: these refuse documents with \u0000. A quote inside a string is escaped.
FUNCTIONS = r"""
CREATE OR REPLACE FUNCTION flowctl_visible_failure(call_id text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT CASE WHEN flowctl_hides_payloads()
        THEN regexp_replace(failure, ',"(input|details)":.*', '}') ELSE failure END
    FROM call WHERE id = call_id COLLATE "C" AND failure IS NOT NULL
        AND COALESCE(network = ANY (flowctl_networks()), TRUE)
$$;

CREATE OR REPLACE FUNCTION flowctl_visible_canvas(canvas_id text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT CASE WHEN flowctl_hides_payloads()
        THEN regexp_replace(canvas, '"(args|named)":"([^"\\]|\\.)*"', '"\1":""', 'g') ELSE canvas END
    FROM canvas WHERE id = canvas_id COLLATE "C"
        AND (flowctl_networks() IS NULL OR canvas::json ->> 'network' = ANY (flowctl_networks()))
$$;

REVOKE EXECUTE ON FUNCTION flowctl_visible_failure, flowctl_visible_canvas FROM PUBLIC;
"""

REMOVED = "DROP FUNCTION IF EXISTS flowctl_visible_failure, flowctl_visible_canvas;"

PARTLY_VISIBLE = {"call": "failure", "canvas": "canvas"}
"""The column of each table that has a function `flowctl_visible_COLUMN`."""


class PayloadsHidden(StateDenied):
    """The server refused a query because it reads payloads."""

    def __init__(self, table: str, user: str) -> None:
        super().__init__(
            f"{user} may not read the inputs and results of calls",
            remedy=f"an administrator can allow it: flowctl user update {user} --payloads visible",
        )
        self.table = table


def with_visible_parts(sql: str, tables: Iterable[str]) -> str:
    """Return a SELECT that reads the columns of these tables through their functions; other statements are unchanged.

    >>> with_visible_parts('SELECT "t1"."id", "t1"."failure" FROM "call" AS "t1"', ["call"])
    'SELECT "t1"."id", flowctl_visible_failure("t1"."id") FROM "call" AS "t1"'
    """
    if not sql.startswith(("SELECT", "WITH")):
        return sql
    for table in tables:
        column = PARTLY_VISIBLE[table]
        for alias in re.findall(rf'"{table}" AS ("\w+")', sql):
            sql = sql.replace(f'{alias}."{column}"', f'flowctl_visible_{column}({alias}."id")')
    return sql
