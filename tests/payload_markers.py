"""A marker in all kinds of payloads, and the places where an account could find it."""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import closing

import psycopg2

from flowctl import Flow, parallel
from flowctl.state.db.account_payloads import PARTLY_VISIBLE
from tests.network_driver import Stage

MARKER = "4111-PRIVATE"
PRIVATE = """
def echo(value, emit):
    emit("data", value)
    emit("log", value)
    return value

def fail(value, extra=None):
    raise ValueError("refused")

def join(left, right):
    return left
"""
OUTPUTS = """
    status; ls calls; ls runs; ls events; ls joins; ls queues; ls changes; events; history; logs; errors ls --full
    errors explain
    why work; show processor work; show socket work.echo; show queue vault.idle.echo; show queue vault.work.fail.dead
    queue peek idle.echo; queue peek work.fail --dead; db json; db dump
"""
OF_CALLS = "show call {}; show run {}; trace {}; result {}; errors show {}"


def plant_marker(vault: Stage) -> list[str]:
    """Put the marker into inputs, results, failures and emitted values; return the calls."""
    work, idle = (
        vault.code_processor(PRIVATE, "echo", "fail", "join"),
        vault.code_processor(PRIVATE, "echo", "fail"),
    )
    plugs = [{"from": f"{name}.echo", "to": "work.join", "argument": argument}
             for name, argument in (("work", "left"), ("idle", "right"))]  # fmt: skip
    vault.apply({"work": work, "idle": idle}, plugs)
    vault.command("stop", "idle", "--wait")
    value = {"card": MARKER, "end": "\0"}
    ids = [*vault.send("work.echo", [value]), *vault.send("work.fail", [value, value])]
    settings = vault.cluster.settings
    with Flow("vault", state=settings.state, broker=settings.broker) as flow:
        ids.append(parallel(flow.work.fail, flow.idle.fail.s(extra=MARKER)).send(MARKER).id)
    vault.wait_for_end(ids)
    vault.command("errors", "retry", ids[1], "--input", json.dumps(MARKER))
    vault.wait_for_end(ids)
    return [
        *ids,
        *vault.send("idle.echo", [value]),
        *vault.send("idle.echo", [value], "--delay", "1h"),
    ]


def readable_columns(url: str) -> dict[str, str]:
    """Return the content of each column that a role may read, and of the functions for hidden ones."""
    columns = """SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = 'public'
        AND has_column_privilege(quote_ident(table_name), column_name, 'SELECT')"""
    found = {}
    with closing(psycopg2.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute(columns)
        parts = [(table, f"{part.function}({part.key})") for table, part in PARTLY_VISIBLE.items()]
        for table, column in [
            *((table, f'"{column}"') for table, column in cursor.fetchall()),
            *parts,
        ]:
            try:
                cursor.execute(f'SELECT {column} FROM "{table}"')
            except psycopg2.errors.InsufficientPrivilege:  # a function that refuses this role
                connection.rollback()
                continue
            values = (bytes(value) if type(value) is memoryview else value for (value,) in cursor)
            found[f"{table}.{column}".replace('"', "")] = " ".join(map(str, values))
    return found


def has_marker(text: str) -> bool:
    """Return whether a text contains the marker, also at any position in base64."""
    encoded = (b64encode(MARKER[start : start + 9].encode()).decode() for start in range(3))
    return any(form in text for form in (MARKER, *encoded))
