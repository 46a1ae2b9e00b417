"""Comparisons of new code with the applied one on recorded inputs: `flowctl plan --against`."""

from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from flowctl.model.addresses import SocketName
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import Value

SAMPLE, LARGEST_SAMPLE = 1000, 100_000
"""The default and the maximum number of calls of each socket."""
MAX_VALUE = 64 << 20
"""Bytes of the largest input that is tried, and of the largest output that is compared."""
MAX_BYTES = 1 << 30
"""Bytes of all inputs of a socket, and of all its large results: both take room in a temporary
folder.
"""
FEWEST_TIMED = 5
"""Calls from which a change of the duration can be significant."""


class ComparedCall(Struct, frozen=True, kw_only=True):
    """A recorded call that runs again."""

    message: Message
    has_failed: bool
    duration: float
    result: Value | None = None
    """None if it failed, or if its result is not available."""
    values: tuple[Value, ...] | None = None
    """What it yielded, if it is a stream whose values are all recorded."""


class SocketSample(Struct, frozen=True, kw_only=True):
    """The calls of one socket."""

    socket: SocketName
    file: str
    """Has a `ComparedCall` in each line, in random order."""
    runs_applied: bool
    """Whether the applied function may run."""


class ComparisonRequest(Struct, frozen=True, kw_only=True):
    """What a local run compares; its home has the new code."""

    processor: str
    samples: tuple[SocketSample, ...]
    applied_home: dict[str, str]
    """The settings of the home with the applied code, as variables; empty if there is none."""
    findings: str
    """The file that gets a line for each `CallFinding` and `SocketNote`."""
    moved: dict[str, str]
    """The new name of each socket that the plan moves to another processor, by old name."""


class Effect(StrEnum):
    """What the new code does with one input."""

    SAME = "same"
    DIFFERENT = "different"
    FAILING = "failing"  # it passed before
    FIXED = "fixed"  # it failed before
    STILL_FAILING = "still_failing"
    UNTRIED = "untried"


class FieldChange(Struct, frozen=True, kw_only=True):
    """A field with two values, as short texts."""

    field: str
    """Its path without indexes."""
    path: str
    before: str
    after: str
    kind: str
    """Changes of one kind are noise or not, whatever their input."""
    varies: bool
    """Whether the same code gave another value in a second run."""
    is_third: bool = False
    """Whether that value is neither `before` nor `after`."""


class CallFinding(Struct, frozen=True, kw_only=True, tag="call"):
    """The comparison for one input."""

    socket: SocketName
    call: str
    input: str
    effect: Effect
    reason: str = ""
    """The type of the failure, or why nothing was compared."""
    detail: str = ""
    changes: tuple[FieldChange, ...] = ()
    seconds: tuple[float, float] | None = None
    """The durations before and now, if both calls passed."""
    is_beside: bool = False
    """Whether the applied code ran, too; otherwise the record stands for it."""


class SocketNote(Struct, frozen=True, kw_only=True, tag="socket"):
    """What applies to all calls of a socket."""

    socket: SocketName
    stopped: str = ""
    """Why its remaining calls did not run."""
    broken: str = ""
    """Why the new code cannot be loaded."""
    unavailable: str = ""
    """Why the applied code cannot be loaded."""


class Example(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One call of a `CallGroup`."""

    call: str
    input: str = ""
    path: str = ""
    before: str = ""
    after: str = ""
    detail: str = ""


class CallGroup(Struct, frozen=True, kw_only=True):
    """The calls with one differing field, one type of error, or one reason for not being tried."""

    name: str
    calls: int
    examples: tuple[Example, ...] = ()


class DurationChange(Struct, frozen=True, kw_only=True):
    """The mean durations, in seconds, of the calls that passed before and now."""

    before: float
    now: float
    change: float
    """0.12 is 12 % slower."""
    calls: int
    side_by_side: bool
    """Whether both were measured in turns on this machine; otherwise `before` is from the records.
    """
    significant: bool
    """Whether the change is larger than the noise of the measurement."""


class SocketComparison(Struct, frozen=True, kw_only=True):
    """The comparison for one socket; the numbers count calls."""

    socket: SocketName
    changed: tuple[str, ...]
    """What the plan changes of its function, such as `code`."""
    named: bool = False
    skipped: str = ""
    """Why none of its calls ran."""
    broken: str = ""
    """Why the new code cannot be loaded."""
    against_records: str = ""
    """Why the applied code did not run, so that the recorded results stand for it."""
    recorded: int = 0
    """In the period; an estimate if there are very many."""
    sampled: int = 0
    by_earlier_versions: int = 0
    """The sampled calls that another version than the applied one ran."""
    same: int = 0
    different: int = 0
    failing: int = 0
    fixed: int = 0
    still_failing: int = 0
    untried: int = 0
    fields: tuple[CallGroup, ...] = ()
    failures: tuple[CallGroup, ...] = ()
    other_failures: tuple[CallGroup, ...] = ()
    """The calls that still fail, but with another type of error than the applied code."""
    reasons: tuple[CallGroup, ...] = ()
    """Why calls were not tried."""
    varying: tuple[str, ...] = ()
    """Fields that were ignored, because they differ between two runs of the same code."""
    duration: DurationChange | None = None

    @property
    def compared(self) -> int:
        """The number of calls that show something about the new code."""
        return self.same + self.different + self.failing + self.fixed


class Conclusion(StrEnum):
    """The outcome of a comparison."""

    UNCHANGED = "unchanged"  # no function changes
    SAME = "same"
    UNTRIED = "untried"
    DIFFERENT = "different"  # also for calls that fail now, and code that cannot be loaded


class Comparison(Struct, frozen=True, kw_only=True):
    """What the changed functions of a network do with recorded inputs."""

    network: str
    since: datetime
    conclusion: Conclusion
    sockets: tuple[SocketComparison, ...]

    @property
    def passed(self) -> bool:
        """Whether no function changes, or calls were compared and none differs or fails now."""
        return self.conclusion in (Conclusion.UNCHANGED, Conclusion.SAME)
