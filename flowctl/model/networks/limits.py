"""Limits of processors, executors and queues: retries, autoscaling, rates and lengths.

Durations are in seconds. `declarations` explains the annotations.
"""

from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import CommandOption, RecipeKey

CPU_TARGET, HIGHEST_CPU_TARGET = 70, 90
"""Percent of a core; a higher target could not be exceeded reliably."""
DECIDE_WITHIN = 900.0
"""Default seconds after which a rollout without a verdict is undecided."""


class Retry(Struct, frozen=True, kw_only=True):
    """Retries of failed calls."""

    max: Annotated[
        int,
        RecipeKey("Maximum number of retries.", most=1000),
        CommandOption("Retries after a failed call.", "-r --retries"),
    ] = 0
    backoff: Annotated[
        float,
        RecipeKey("Delay before the first retry; doubles each time."),
        CommandOption("Delay before the first retry, such as 1s; doubles each time."),
    ] = 1.0
    """With full jitter, at most `cap`."""
    cap: Annotated[float, RecipeKey("Maximum delay.")] = 300.0
    on: Annotated[
        tuple[str, ...],
        RecipeKey("Exceptions to retry, including subclasses.", "exception", "all"),
        CommandOption("Retry only this exception (repeatable).", "--retry-on", "EXCEPTION"),
    ] = ()


class Scale(Struct, frozen=True, kw_only=True):
    """Bounds and trigger of autoscaling."""

    min: Annotated[int, RecipeKey("Minimum concurrency.")] = 0
    max: Annotated[int, RecipeKey("Maximum concurrency.", least=1)] = 1
    queue: Annotated[int, RecipeKey("Waiting messages per unit of concurrency.", least=1)] = 100
    cooldown: Annotated[float, RecipeKey("Idle time before the concurrency is reduced.")] = 60.0
    policy: Annotated[
        str,
        RecipeKey(
            "What the concurrency follows: backlog, cpu, or a policy of an installed extension.",
            "extension",
        ),
    ] = "backlog"
    target: Annotated[
        float,
        RecipeKey(
            "Value that the policy aims at; cpu: percent of one core for each executor.",
            "calls",
            f"{CPU_TARGET} for cpu",
        ),
    ] = 0.0
    options: Annotated[
        dict[str, str], RecipeKey("Settings for the policy of an extension.", "named")
    ] = {}

    @property
    def has_policy(self) -> bool:
        """Whether it has another policy than the default."""
        return self.policy != "backlog"


class RateScope(StrEnum):
    """The scope of a rate limit."""

    PROCESSOR = "processor"  # all workers together
    WORKER = "worker"  # each worker separately


RATE_UNITS = {"s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
"""The seconds of the intervals that have a short form, as in `10/m`."""


class Rate(Struct, frozen=True, kw_only=True):
    """A rate limit."""

    calls: Annotated[float, RecipeKey("Maximum number of calls to start per interval.", "calls")]
    per: Annotated[float, RecipeKey("Length of the interval.", "span")] = 1.0
    scope: Annotated[
        RateScope,
        RecipeKey("Limit all workers together (processor) or each separately (worker)."),
    ] = RateScope.PROCESSOR

    @property
    def text(self) -> str:
        """The limit in words.

        >>> Rate(calls=10, per=60).text, Rate(calls=5, per=7).text
        ('10/m', '5 calls in 7 s')
        """
        for unit, seconds in RATE_UNITS.items():
            if seconds == self.per:
                return f"{self.calls:.15g}/{unit}"
        return f"{self.calls:g} calls in {self.per:g} s"


class Canary(Struct, frozen=True, kw_only=True):
    """How `apply` releases new code."""

    share: Annotated[float, RecipeKey("Part of the runs that new code gets at first.", "share")]
    """In percent."""
    within: Annotated[
        float, RecipeKey("Time after which a rollout without a verdict is undecided.", "span")
    ] = DECIDE_WITHIN


class Batch(Struct, frozen=True, kw_only=True):
    """How calls are collected for one run of their function."""

    size: Annotated[int, RecipeKey("Maximum number of values in a batch.", least=1, most=10_000)]
    wait: Annotated[float, RecipeKey("Longest time that a value waits for others, up to 5m.")] = (
        0.01
    )


class Replacement(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The limits after which an executor takes no further call; 0 is none."""

    calls: Annotated[
        int, RecipeKey("Number of calls that an executor runs.", default="no limit")
    ] = 0
    memory: Annotated[
        int, RecipeKey("Peak of resident memory that an executor may reach.", "size", "no limit")
    ] = 0

    def __bool__(self) -> bool:
        """Return whether there is a limit."""
        return bool(self.calls or self.memory)


class QueueLimits(Struct, frozen=True, kw_only=True):
    """Limits of a queue. Zero means no limit."""

    ttl: Annotated[
        float,
        RecipeKey("Time after which a message expires to the dead letters.", default="no limit"),
    ] = 0.0
    max_length: Annotated[
        int, RecipeKey("Maximum number of messages; more are rejected.", default="no limit")
    ] = 0


class LimitCover(StrEnum):
    """For how long a call has its place in a limit."""

    FUNCTION = "function"
    COMPOSITION = "composition"  # until the composition that the function returns has ended


class PartitionLimit(Struct, frozen=True, kw_only=True):
    """Limits for the calls with the same value of a field (a partition), over all hosts."""

    by: Annotated[
        str,
        RecipeKey(
            "Field of the input whose values are the partitions.", "field", "one partition for all"
        ),
    ] = ""
    concurrency: Annotated[
        int,
        RecipeKey(
            "Calls of a partition that run at once; 1 keeps their order.",
            default="no limit",
            least=1,
        ),
    ] = 0
    rate: Annotated[
        Rate | None, RecipeKey("Rate at which calls of a partition start.", default="no limit")
    ] = None
    name: Annotated[
        str, RecipeKey("Sockets of the network with the same name share the limit.", "named")
    ] = ""
    covers: Annotated[
        LimitCover,
        RecipeKey("What `concurrency` counts: the function, or also the composition it returns."),
    ] = LimitCover.FUNCTION

    @property
    def covers_composition(self) -> bool:
        """Whether a call keeps its place until the composition that it returns has ended."""
        return self.covers is LimitCover.COMPOSITION


class Fairness(Struct, frozen=True, kw_only=True):
    """The calls with different values of a field take turns."""

    by: Annotated[str, RecipeKey("Field of the input whose values take turns.", "field")]


class Debounce(Struct, frozen=True, kw_only=True):
    """Of the calls with the same value of a field that follow closely, only the last runs."""

    by: Annotated[
        str,
        RecipeKey(
            "Field of the input whose values are the partitions.", "field", "one partition for all"
        ),
    ] = ""
    wait: Annotated[
        float, RecipeKey("Time without a further call after which the last one runs.", "span")
    ]
    max: Annotated[
        float,
        RecipeKey("Time after the first call at which the last one runs.", "span", "10 times wait"),
    ] = 0.0

    @property
    def longest(self) -> float:
        """Seconds for which a partition waits at most."""
        return self.max or 10 * self.wait
