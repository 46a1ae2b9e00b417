"""Says where accepted calls are that have no result: in the database, a queue or a ledger."""

from collections.abc import Callable, Mapping, Sequence

_SHOWN = 20
_ROWS = {
    "record": """
        SELECT socket, id, status, 'attempt ' || attempt, worker, started_at, left(error, 200)
        FROM call WHERE run_id = '{run}'""",
    "sent, without a record": "SELECT queue, call_id FROM queued_call WHERE run_id = '{run}'",
    "owner": """
        SELECT worker, 'until ' || expires_at, CASE queue WHEN '' THEN 'in the broker' ELSE 'claimed' END
        FROM call_owner WHERE call_id IN ({calls})""",
    "outbox": "SELECT queue, owner, created_at FROM outbox WHERE message_id IN ({calls})",
    "timer": "SELECT queue, due_at FROM timer WHERE run_id = '{run}'",
    "held": "SELECT queue, reason FROM held_call WHERE run_id = '{run}'",
}
_CALLS = """
    SELECT '{run}' UNION SELECT id FROM call WHERE run_id = '{run}'
    UNION SELECT call_id FROM queued_call WHERE run_id = '{run}'"""


def report(
    ledgers: Mapping[str, Sequence[str]], query: Callable[[str], str], queues: Sequence[str]
) -> str:
    """Return the rows and ledger lines of each missing run, and then the state of the queues.

    `ledgers` has the lines by run. The database is read with `query`, so that any release can be
    examined. RabbitMQ cannot list unacknowledged messages: a stranded call shows as one that its
    queue counts although no call runs.
    """
    lines = [f"accepted calls without a result: {len(ledgers)}"]
    for run, ledger in list(ledgers.items())[:_SHOWN]:
        lines.append(f"run {run}")
        for title, statement in _ROWS.items():
            rows = query(statement.format(run=run, calls=_CALLS.format(run=run))).splitlines()
            lines += [f"  {title}: {row}" for row in rows or ["none"] * (title == "record")]
        lines += [f"  ledger: {line}" for line in ledger or ["none"]]

    return "\n".join((*lines, "queues", *(f"  {line}" for line in queues or ["all are empty"])))
