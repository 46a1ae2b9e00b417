"""The terms in which `catalogue.py` declares the life of a table.

For each operation a table has a fate: one that needs no code, `ByCode`, or `Kept`.
"""

from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any

from msgspec import Struct

from flowctl.state.db.scope_conditions import Reader
from flowctl.state.db.tables import table_name

# How the network of a row is found.


class InColumn(Struct, frozen=True):
    """A column has the name of the network."""

    column: str = "network"
    has_foreign_key: bool = False
    """Whether the database renames it with the network."""


class InFullName(Struct, frozen=True):
    """A column has a name that begins with the network, such as `shop.price.total`."""

    column: str


class InRecord(Struct, frozen=True):
    """The column `network` has the name that the network had at the time in the column `at`."""


class OfCall(Struct, frozen=True):
    """A row belongs to the network of the call in its column `call_id`."""


class Indirect(Struct, frozen=True):
    """The network is found in another way: the table states its own `scope` and `Rights.rows`."""

    how: str


class NoNetwork(Struct, frozen=True):
    """The rows belong to the whole cluster."""


class Name(Enum):
    """What a column names."""

    PROCESSOR = "price"
    SOCKET = "price.total"
    FULL_SOCKET = "shop.price.total"
    QUEUE = "shop.price.total, or the queue of a plug"


# Fates at any operation.


class Kept(Struct, frozen=True):
    """The operation leaves the rows as they are."""

    reason: str


class ByCode(Struct, frozen=True):
    """Code for this table carries the operation out; `module` is its file in `flowctl/state`."""

    module: str
    reason: str


# Fates that need no code.


class Renaming(Enum):
    """What happens when a network or processor is renamed, or a socket moves."""

    CASCADES = "Foreign keys rename everything."
    FOLLOWS = "The network and the `names` are replaced; a `Name.QUEUE` needs code."


class Deletion(Enum):
    """What happens when a network is deleted."""

    CASCADES = "A foreign key deletes the rows."
    PURGED = "The rows are deleted only with `--purge`."


class Retention(Enum):
    """The record with which a row is deleted, by retention or by a user."""

    WITH_CALL = "The call in the column `call_id`."
    WITH_CANVAS = "The canvas in the column `canvas`."


class Expires(Struct, frozen=True):
    """A row is deleted when its column `at` is older than the retention time of its kind."""

    kind: str
    """A key of `model.cluster.retention.AGES`."""


class Backup(Enum):
    """What `flowctl recover` does with the rows; a dump contains all tables."""

    RESTORED = "They return as they were."
    EMPTIED = "They describe processes that have ended, and are deleted."


# Rights.


class Callers(Struct, frozen=True, kw_only=True):
    """What accounts of the role `caller` may do; they are always limited to networks."""

    privileges: str = "SELECT"
    rows: str = ""
    """A further SQL condition for their rows."""


class Rights(Struct, frozen=True, kw_only=True):
    """What Postgres lets accounts do with a table.

    An account has the rights of its role; one that is not limited to networks also has each right
    "everywhere". The roles `agent`, `scheduler` and `api` are rights as well: what only these
    programs do. `caller` and `metrics` have no others.
    """

    writes: Mapping[str, str]
    """Privileges by right, as in GRANT."""
    reads: str = "read"
    """The right that reading requires; empty if every account may read."""
    rows: str = ""
    """The SQL condition for the rows that an account reads and writes; by default its networks'."""
    checks: str = ""
    """A further condition for rows that are written: workers call what these rows name."""
    limits: Mapping[str, str] = {}
    """Further SQL conditions by statement: for an INSERT's new row, else for the present row."""
    updated: str = ""
    """The condition for the new row of an UPDATE; if empty, that for its present row."""
    author: str = ""
    """The column for which the server enters the account that writes a row."""
    callers: Callers | None = None


# The declaration.


class Unfiltered(Struct, frozen=True):
    """A store that is limited to networks finds all rows."""

    reason: str


class Payloads(Struct, frozen=True):
    """The columns with inputs, results or output.

    Some accounts cannot read them, and they keep large values from being deleted.
    """

    columns: tuple[str, ...] = ()
    future_input: str = ""
    """The one with the input of a future call, and therefore with whole links of approvals."""
    indexed: str = ""
    """The only one that refers to large values, if an index selects the rows that do."""


class Messages(Struct, frozen=True):
    """The rows hold messages for the queue in their column `queue`.

    Their calls therefore continue after `recover`.
    """

    call_column: str
    is_counted: bool = True
    """Whether a backup counts each row as a message."""


class Excerpt(Struct, frozen=True, kw_only=True):
    """The rows that an incident report contains."""

    most: int = 20_000
    newest_by: str = ""
    """The column by which the newest rows are found, if the table grows with time."""


class Declaration(Struct, frozen=True, kw_only=True):
    """The life of one table."""

    table: Any
    """Its model."""
    network: InColumn | InFullName | InRecord | OfCall | Indirect | NoNetwork
    names: Mapping[str, Name] = {}
    """The columns that name processors, sockets and queues."""
    payloads: Payloads = Payloads()
    rights: Rights
    scope: Callable[[Reader], str] | Unfiltered | None = None
    """The rows that a store limited to networks finds; by default, those of its networks."""
    renaming: Renaming | ByCode | Kept
    deletion: Deletion | ByCode | Kept
    retention: Retention | Expires | ByCode | Kept
    backup: Backup | ByCode
    page: int = 1000
    """The number of rows that a dump reads together."""
    is_seeded: bool = False
    """Whether a new database has rows."""
    messages: Messages | None = None
    excerpt: Excerpt | None = None
    """None for tables with accounts, secrets, payloads, or messages between programs."""

    def __post_init__(self) -> None:
        """Refuse a table whose rows would be open to all networks by mistake."""
        if isinstance(self.network, Indirect) and not (self.scope and self.rights.rows):
            raise ValueError(f"table {self.name} needs `scope` and `Rights.rows`")

    @property
    def name(self) -> str:
        """The name of the table in the database."""
        return table_name(self.table)

    def column(self, name: str) -> Any:
        """Return a column of the model."""
        return getattr(self.table, name)
