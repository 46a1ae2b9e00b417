"""What the calls of a rollout have shown so far; `planning/verdict.py` judges it.

`planning/comparisons.py` collects the evidence, and explains odds, stakes and measures. `Evidence`
is stored as JSON in the row of the rollout.
"""

from collections import Counter
from collections.abc import Iterable

from msgspec import Struct, json

from flowctl.base import decoding
from flowctl.model.addresses import socket_prefix
from flowctl.model.cluster.charts import Traffic, percentiles


class SideTotals(Struct):
    """The first attempts of the calls of one version."""

    calls: int = 0
    failed: int = 0
    durations: dict[int, int] = {}
    """The successful ones, by `bucket_of` their duration."""
    runs: int = 0
    """Like `calls`, but only the first call of each run counts; so it does for `failed_runs`."""
    failed_runs: int = 0
    whole_runs: int = 0
    """The runs that were compared with all their calls."""
    failed_whole_runs: int = 0
    """Those of them in which an attempt failed; at a new socket, a call."""

    @property
    def mean(self) -> float | None:
        """The mean seconds of the successful calls."""
        traffic = Traffic(durations=self.durations)
        return traffic.busy_seconds / traffic.calls if traffic.calls else None

    def percentile(self, rank: int) -> float | None:
        """Return the seconds that this percentage of the successful calls did not exceed."""
        return percentiles(self.durations, [rank])[0]


def sum_of(sides: Iterable[SideTotals]) -> SideTotals:
    """Return the totals of several sockets."""
    total = SideTotals()
    durations = Counter[int]()
    for side in sides:
        total.calls += side.calls
        total.failed += side.failed
        durations.update(side.durations)
    total.durations = dict(durations)
    return total


class SequentialTests(Struct):
    """The state of the two sequential tests of one measure."""

    worse: list[float]
    """For each stake, the logarithm of the odds that the new version is worse."""
    good: list[float]
    """The same, that it is good enough."""
    old: list[float] = []
    """Values of the old version that wait for one of the new; `new` is the reverse."""
    new: list[float] = []
    usual: float = 0.0
    """The recent part of bad values of the old version."""
    streak: int = 0
    """The values that `new` has received since it was last empty; several indicate a burst."""


class SocketEvidence(Struct):
    """The calls of one socket on both sides."""

    old: SideTotals
    new: SideTotals
    comparisons: dict[str, SequentialTests] = {}
    """By the name of the measure."""
    first_start: int = 0
    """Of a call of the new version, in microseconds since 1970."""
    last_end: int = 0
    """Of a first attempt on either side, in the same unit."""
    slow_above: float = 0.0
    """Seconds from which a call counts as unusually slow; 0 until the old version has shown what is
    usual.
    """
    runs: dict[int, int] = {}
    """Checksums of the latest runs as keys, oldest first."""


class RunCalls(Struct, array_like=True):
    """The calls of one run at one socket."""

    has_failed_attempt: bool = False
    has_failed_call: bool = False
    timed: int = 0
    """Successful calls after the warm-up."""
    seconds: float = 0.0
    """Their total duration."""
    are_attempts_compared: bool = False


class OpenRun(Struct, array_like=True):
    """A run that may have further calls, or waits for its comparison."""

    is_new: bool
    number: int
    """How many runs of the new version were seen before it."""
    seen: float
    """The end of its first attempt, in seconds since 1970."""
    sockets: dict[str, RunCalls] = {}
    has_ended: bool = False

    @property
    def has_failure(self) -> bool:
        """Whether an attempt of the run has failed."""
        return any(calls.has_failed_attempt for calls in self.sockets.values())


class Evidence(Struct):
    """The calls of a rollout, up to a position in the events."""

    mark: str = ""
    """The text of a `Mark`; empty before the first look."""
    sockets: dict[str, SocketEvidence] = {}
    """By `processor.socket`."""
    open_runs: dict[str, OpenRun] = {}
    """By ID, in the order in which they were first seen."""
    new_runs: int = 0
    """The runs of the new version that have been open."""
    one_in: int = 1
    """Only one in so many runs is followed, if too many are open."""
    processors: dict[str, SequentialTests] = {}
    """For each processor, the tests of whether a run fails at any of its sockets."""

    def text(self) -> str:
        """Return the JSON that `evidence_of` reads."""
        return json.encode(self).decode()

    def of_processor(self, name: str) -> dict[str, SocketEvidence]:
        """Return the evidence of the sockets of a processor that were called."""
        return {
            key: socket
            for key, socket in self.sockets.items()
            if key.startswith(socket_prefix(name))
        }


def evidence_of(text: str) -> Evidence:
    """Return the evidence that the row of a rollout contains."""
    return decoding.decode(text, Evidence) if text else Evidence()


class Side(Struct, frozen=True):
    """What one version of a processor has done, by the first attempts of its calls."""

    version: int
    share: float
    """Percentage of the runs."""
    calls: int
    failed: int
    median: float | None
    """Seconds, of the successful calls; so is `p95`."""
    p95: float | None


class Sides(Struct, frozen=True):
    """Both versions of a processor in a rollout."""

    processor: str
    status: str
    old: Side
    new: Side
    progress: float
    """How much of the evidence for a promotion there is, from 0 to 1."""
