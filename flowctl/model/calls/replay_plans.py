"""The plan of a replay of many calls: what followed from them, and which are repeated."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId, descendant_id
from flowctl.model.networks.flow import Plug, Socket


class Skip(StrEnum):
    """Why a selected call is not repeated."""

    FOLLOWS = "follows"  # it followed from another selected call
    REPEATED = "repeated"  # it was repeated already, or followed from such a call
    UNFINISHED = "unfinished"
    CANCELLED = "cancelled"
    CANVAS = "canvas"  # it is part of a canvas, whose later steps would not run
    NO_RETRY = "no_retry"  # it has failed, and no retry can continue its run
    CLEAN_UP = "clean_up"  # a retry of a failed handler could undo its new run
    OTHER_WORK = "other_work"  # it shares its run with the tag, but not only its work
    JOIN = "join"  # a join would pair its result with a value of another run
    INCOMPLETE = "incomplete"  # its result would end at a gather or join, without the other values
    REMOVED = "removed"  # its socket was removed
    NO_INPUT = "no_input"  # its input is not recorded


class JoinValue(NamedTuple):
    """A value that is sent again beside a replayed call, so that a join of its run completes."""

    recorded_in: CallId
    """The call whose input contains it, as the argument of the plug."""
    socket: Socket
    plug: Plug


@dataclass
class Reached:
    """The calls of one socket that followed from the selected calls."""

    calls: int = 0
    runs: int = 0
    failed: int = 0


@dataclass
class ReplayPlan:
    """What a replay of the calls that a filter selects would do.

    Sockets are `network/processor.socket`.
    """

    selected: int = 0
    runs: int = 0
    calls: list[Call] = field(default_factory=list)
    """Those to repeat, oldest first: the `retried` in their runs, the others as new runs."""
    skipped: dict[Skip, list[CallId]] = field(default_factory=lambda: defaultdict(list))
    reached: dict[str, Reached] = field(default_factory=lambda: defaultdict(Reached))
    joins: Counter[str] = field(default_factory=Counter)
    """Named calls, by the socket that combined their results with values that stay behind."""
    join_values: dict[str, list[JoinValue]] = field(default_factory=lambda: defaultdict(list))
    """By the call that they accompany."""
    warnings: list[str] = field(default_factory=list)
    retried: set[str] = field(default_factory=set)
    """The failures among `calls` that are retried."""


def retry_id(call_id: str) -> CallId:
    """Return the ID of the call that retries a failure without a dead letter."""
    return CallId(descendant_id(call_id, "retry", call_id))


def repeat_id(call_id: str) -> CallId:
    """Return the ID of the call that repeats this one by a plan.

    However often it is sent, it runs once.
    """
    return CallId(descendant_id(call_id, "repeat", call_id))
