"""The plan of a replay of many calls: what followed from them, and which are repeated."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import StrEnum

from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId, descendant_id


class Skip(StrEnum):
    """Why a selected call is not repeated."""

    FOLLOWS = "follows"
    REPEATED = "repeated"
    UNFINISHED = "unfinished"
    CANCELLED = "cancelled"
    CANVAS = "canvas"
    REMOVED = "removed"
    NO_INPUT = "no_input"


@dataclass
class Reached:
    """The calls of one socket that followed from the selected calls."""

    calls: int = 0
    runs: int = 0
    failed: int = 0


@dataclass
class ReplayPlan:
    """What a replay of the calls that a filter selects would do. Sockets are `network/processor.socket`."""

    selected: int = 0
    runs: int = 0
    calls: list[Call] = field(default_factory=list)
    """Those to repeat, oldest first: failed ones in their run, the others as new runs."""
    skipped: dict[Skip, list[CallId]] = field(default_factory=lambda: defaultdict(list))
    reached: dict[str, Reached] = field(default_factory=lambda: defaultdict(Reached))
    joins: Counter[str] = field(default_factory=Counter)
    """Runs by the socket that joined a result with values that a replay does not send again."""
    warnings: list[str] = field(default_factory=list)


def repeat_id(call_id: str) -> CallId:
    """Return the ID of the call that repeats this one by a plan; however often it is sent, it runs once."""
    return CallId(descendant_id(call_id, "repeat", call_id))
