"""The SQL conditions that the rights of many tables share; their functions are in `accounts/`.

An account may be limited to some networks, and a caller also to calling some sockets. The
conditions for persons hold for all accounts except those of agents and schedulers. Records keep the
names of their time, so a name counts only within a period (`accounts/sql/names.sql`).
"""

NETWORKS = "((SELECT flowctl_networks())::text[])"
"""The limits of the present account for LIKE; NULL if it has none. Evaluated once per statement."""
HOSTS = "((SELECT flowctl_hosts())::text[])"
"""The hosts of the present account; NULL if it may write for all. Evaluated once per statement."""
SOCKETS = "((SELECT flowctl_sockets())::text[])"
"""The sockets of the present account; NULL if it is not a caller."""
NO_PERSON = "NOT (SELECT flowctl_is_person())"
"""Whether the account is that of an agent or scheduler, or the role has no account."""

RUNS_CALLS = f"{NO_PERSON} AND (SELECT flowctl_may('agent') OR NOT flowctl_may('scheduler'))"
"""Whether the account is that of an agent, or the role has no account."""
ENDS_CALLS = (
    f"(SELECT flowctl_may('scheduler') OR flowctl_may('administer') AND {NETWORKS} IS NULL)"
)
"""Whether the account deletes messages at the broker, and so ends calls without a worker."""

NOT_OF_DELETED = (
    "NOT EXISTS (SELECT 1 FROM flowctl_deleted_periods() AS deleted"
    " WHERE deleted.name = network AND at > deleted.since AND at <= deleted.until)"
)
"""The condition that a record is not that of a deleted network whose name is in use again."""

_PATTERNS = f"ARRAY(SELECT own FROM unnest({NETWORKS}) AS own WHERE strpos(own, '%') > 0)"
"""The limits that are patterns. They also cover deleted copies, which have no period."""
IS_OWN_RECORD = (
    "(EXISTS (SELECT 1 FROM flowctl_periods() AS own"
    " WHERE own.name = network AND at > own.since AND at <= own.until)"
    f" OR network LIKE ANY ({_PATTERNS}))"
    f" AND {NOT_OF_DELETED}"
)
"""The condition that a call, event or tag belongs to the networks of a limited account."""
IS_SENT_BY_CALLER = (
    "(call.sender IN (session_user::text, '?') OR call.run_id IN (SELECT flowctl_shared_runs()))"
)
"""The condition that the caller has sent the run of a call, or that its sender is unknown."""
IS_OWN_CALL = (
    f"{IS_SENT_BY_CALLER} AND "
    "CASE WHEN (SELECT flowctl_has_renamings()) THEN flowctl_was_own_socket(network || '.' || "
    "socket, at)"
    " ELSE network || '/' || socket = ANY ((SELECT flowctl_sockets())::text[]) END"
)
"""The condition that a caller has sent a call, and may call its socket."""


def if_limited(condition: str) -> str:
    """Return a condition that applies only to accounts limited to networks."""
    return f"{NETWORKS} IS NULL OR {condition}"


def in_networks(column: str) -> str:
    """Return the condition that a column names a network of the account."""
    return if_limited(f"{column} LIKE ANY ({NETWORKS})")


def begins(column: str) -> str:
    """Return the condition that a full name such as `shop.price.total` is in these networks."""
    return if_limited(f"split_part({column}, '.', 1) LIKE ANY ({NETWORKS})")


def refers(column: str, table: str, key: str) -> str:
    """Return the condition that the account sees this row's owner, a row of another table."""
    return if_limited(f"EXISTS (SELECT 1 FROM {table} AS owner WHERE owner.{key} = {column})")


def mentions_none(texts: str, socket: str = r"[\w-]+\.[\w-]") -> str:
    """Return the condition that no text of a query names a socket of another network.

    Such a socket is `network/processor.socket`; `socket` is the pattern of what follows the slash.
    """
    return if_limited(
        f"NOT EXISTS (SELECT 1 FROM {texts} AS found (text),"
        rf" regexp_matches(found.text, '([\w-]+)/{socket}', 'g') AS named"
        f" WHERE named[1] NOT LIKE ALL ({NETWORKS}))"
    )


def reports(column: str) -> str:
    """Return the condition that the account may write for the host in a column, or for none."""
    # A host that no account has reported yet is free: its workers may write before its agent does.
    return f"COALESCE({column} = ANY ({HOSTS}), TRUE) OR flowctl_is_free_host({column})"


OF_HOST = reports("agent")
