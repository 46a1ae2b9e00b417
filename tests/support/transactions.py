"""Observes which transactions a store begins."""

from typing import Any

from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store


def recorded_transactions(store: Store) -> list[Mode]:
    """Return a list of the transactions that are made of several statements, as they begin."""
    begun: list[Mode] = []
    driver = store._database.driver
    begin = driver.begin

    def record(cursor: Any, mode: Mode) -> str:
        begun.append(mode)
        return begin(cursor, mode)

    driver.begin = record
    return begun
