"""The procedure writes every column that the statements write."""

from __future__ import annotations

import re

from flowctl.state.backends.postgres_commit import PROCEDURE
from flowctl.state.calls.commit import _WITH_INPUT, _results
from flowctl.state.calls.outbox import posted
from flowctl.state.db.rows import event_rows
from flowctl.state.store import open_store


def columns_of(table: str) -> list[tuple[str, ...]]:
    """Return the columns that are named and those that are taken."""
    pattern = rf"INSERT INTO {table} \((.*?)\)\s+SELECT (.*?)\s+FROM"
    found = re.search(pattern, PROCEDURE, re.DOTALL)
    assert found is not None
    return [tuple(re.split(r",\s*", names)) for names in found.groups()]


def test_nothing_is_left_out() -> None:
    database = open_store("sqlite:////nowhere/state.db")._database
    assert columns_of("call") == [_WITH_INPUT, _WITH_INPUT]
    assert columns_of("result") == [_results([]).columns] * 2
    assert columns_of("event") == [event_rows([]).columns] * 2
    assert columns_of("outbox") == [posted(database, []).columns] * 2
