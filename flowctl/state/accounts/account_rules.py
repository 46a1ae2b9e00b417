"""Completes the rights of `db/catalogue.py`, which `account_sql.py` turns into SQL.

`Rights.rows` becomes the row-level security policy of a table in Postgres; if it is empty, rows are
not restricted. A table that declares no condition gets the default: an account that is limited to
networks finds only their rows. `if_limited(X)` is the text `NETWORKS IS NULL OR X`, which is true
for all other accounts, and each default has this form.

`SOCKETS` is NULL unless the account is a caller, which may only call these sockets. The privileges
of a caller are added to `Rights.writes` under the right `caller`. That also holds for SELECT, as a
caller lacks the right that `Rights.reads` names. Its condition narrows that of the networks:

    NETWORKS IS NULL OR (row is in the networks) AND (SOCKETS IS NULL OR row is the caller's)
"""

from msgspec.structs import replace

from flowctl.state.db.account_conditions import (
    IS_OWN_RECORD,
    SOCKETS,
    begins,
    if_limited,
    in_networks,
    refers,
)
from flowctl.state.db.catalogue import TABLES
from flowctl.state.db.table_life import (
    Declaration,
    InColumn,
    InFullName,
    InRecord,
    OfCall,
    Payloads,
    Rights,
)


def _complete(declared: Declaration) -> Rights:
    """Return the rights for a table with the condition for its rows, and with those of callers."""
    rows = declared.rights.rows or _rows_of_own_networks(declared)
    writes = dict(declared.rights.writes)
    callers = declared.rights.callers
    if callers:
        writes["caller"] = callers.privileges
    if callers and callers.rows:
        # `NETWORKS IS NULL OR` moves to the front, so that accounts without a limit, such as those
        # of daemons, skip both conditions. No result changes, because every caller is limited.
        # `rows` must not be empty here.
        of_networks = rows.removeprefix(if_limited(""))
        rows = if_limited(f"({of_networks}) AND ({SOCKETS} IS NULL OR {callers.rows})")
    return replace(declared.rights, rows=rows, writes=writes)


def _rows_of_own_networks(declared: Declaration) -> str:
    """Return the condition that a row is in a network of the account; empty if rows have none."""
    match declared.network:
        case InColumn(column=column):
            return in_networks(column)
        case InFullName(column=column):
            return begins(column)
        case InRecord():
            return if_limited(IS_OWN_RECORD)
        case OfCall():
            return refers(f"{declared.name}.call_id", "call", "id")
        case _:
            return ""


RULES: dict[str, Rights] = {
    "schema_version": Rights(reads="", writes={}),
    **{name: _complete(declared) for name, declared in TABLES.items()},
}
"""The rights for each table, and for the list of applied migrations, which has no model.

With `reads=""`, every account may read.
"""


def payloads_of(table: str) -> Payloads:
    """Return the payloads of a table in `RULES`."""
    return TABLES[table].payloads if table in TABLES else Payloads()
