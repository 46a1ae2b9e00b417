"""Rows of `flowctl ls`, in the form in which `Work` describes what waits."""

from collections.abc import Sequence
from typing import Any

from tests.released.work import NETWORK

Rows = Sequence[dict[str, Any]]


def queued_in(queues: Rows) -> dict[str, int]:
    """Return the messages by queue. Whether a due message is ready or delayed depends on timing."""
    counts = {
        queue["name"].removeprefix(f"{NETWORK}."): (
            queue["ready"] + queue["unacked"] + queue["delayed"] + queue["held_calls"]
        )
        for queue in queues
    }
    return {name: count for name, count in counts.items() if count}


def joins_in(joins: Rows) -> dict[str, dict[str, int]]:
    return {join["socket"]: join["waiting"] for join in joins}


def held_in(waits: Rows) -> dict[str, int]:
    reasons = ("limit", "debounce", "approval", "event", "kept")
    return {wait["socket"]: wait["count"] for wait in waits if wait["reason"] in reasons}
