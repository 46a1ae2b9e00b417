"""What failed calls have in common: the calls that are compared, and the result."""

from datetime import datetime
from typing import Any, Literal

from msgspec import Struct

from flowctl.model.calls.values import Value

ConditionSubject = Literal["input", "version", "host", "time"]


class SampledCall(Struct, frozen=True, kw_only=True, gc=False):
    """What is compared of a call."""

    id: str
    run_id: str
    at: datetime
    """When a worker first received it: retries and timeouts would shift the other times of failed
    calls.
    """
    agent: str = ""
    version: int = 0
    replays: str = ""
    input: Value | None = None


class CallSample(Struct, frozen=True):
    """Calls that were drawn at random."""

    calls: list[SampledCall]
    total: int
    """The number of calls that they were drawn from."""
    is_estimate: bool = False
    """Whether `total` is estimated."""


class CallCondition(Struct, frozen=True):
    """A property that a call has or lacks."""

    subject: ConditionSubject
    field: str
    """The path in the input, such as `items[].sku`; empty for other subjects."""
    test: str
    """`=`, `in`, `<`, `<=`, `>`, `>=`, `is` (a type), `missing` or `present`; `length <`,
    `domain =`, `date >=` and so on.

    With `same`, the whole input is identical, and `value` is the beginning of its text.
    """
    value: Any = None


class Cause(Struct, frozen=True, kw_only=True):
    """Conditions that hold together far more often for failed calls than for successful ones."""

    conditions: tuple[CallCondition, ...]
    failed: int
    """How many of the compared failed calls meet all conditions."""
    successful: int
    alike: tuple[CallCondition, ...] = ()
    """Other conditions that select nearly the same calls, so the records cannot decide between
    them.
    """
    sentence: str = ""


class SampleSize(Struct, frozen=True):
    """The size of one side of a comparison."""

    compared: int
    total: int
    """The calls on record in the period."""
    is_estimate: bool = False
    is_sample: bool = False


class Explanation(Struct, frozen=True, kw_only=True):
    """The comparison of a socket's calls that raised one exception with its successful calls."""

    network: str
    socket: str
    type: str
    error: str
    """The message of the latest failure."""
    summary: str
    """The sentence of the first cause, or why there is none."""
    causes: tuple[Cause, ...]
    """Each explains failures that those before it do not."""
    failed: SampleSize
    successful: SampleSize
    notes: tuple[str, ...]
    """What was sampled, counted once, or not visible."""
    example: str
    """The ID of a typical failed call with a small input; empty if no input is known."""
