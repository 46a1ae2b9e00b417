"""The most frequent tags of the calls that wait in a queue, counted in samples of these calls."""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from flowctl.base.text.formatting import one_line, percent, plural
from flowctl.model.calls.tags import Tag

RANDOM_PART = 16
"""The position from which IDs are random, so that sorting by the rest draws a sample."""
MOST_TAGS = 10
_IN_SUMMARY = 3
_NOTABLE = 0.01
"""The share of the calls above which a summary names a tag."""


class WaitingCall(NamedTuple):
    """A call of a sample."""

    id: str
    run_id: str
    parent: str = ""


class CallSample(NamedTuple):
    """Some calls, and the number of calls that they stand for."""

    calls: Sequence[WaitingCall]
    size: float


class TagCount(Struct, frozen=True):
    """A tag with the number of waiting calls that have it."""

    name: str
    value: str
    calls: int

    def __str__(self) -> str:
        """Return the tag as `--tag` takes it."""
        return f"{self.name}={self.value}"


class BacklogTags(Struct, frozen=True, kw_only=True):
    """Whose calls wait in a queue."""

    waiting: int
    """The ready and the held calls."""
    tags: tuple[TagCount, ...] = ()
    """The most frequent first."""
    other_tags: int = 0
    """The number of further tags that were seen."""
    examined: int = 0
    """The calls whose tags were read."""
    unknown: int = 0
    """The calls that only RabbitMQ knows; they may have no tags."""
    is_sample: bool = False
    """Whether the numbers of calls are estimated from the examined ones."""
    is_of_newest: bool = False
    """Whether the sample lacks the oldest calls."""
    is_inferred: bool = False
    """Whether the ready calls are inferred from the records of sends, as on RabbitMQ."""

    def notes(self) -> list[str]:
        """Return why the numbers are not exact."""
        notes = []
        if self.is_sample:
            source = " of the newest" if self.is_of_newest else ""
            notes.append(f"a sample of {self.examined:,}{source}")
        elif self.is_inferred:
            notes.append("estimated from the sends")
        if self.unknown:
            notes.append(f"no tags on record for {plural(self.unknown, 'call')}")
        return notes

    def summary(self) -> str:
        """Return the first tags that several calls share in one line; empty if there are none."""
        shares = ", ".join(
            f"{one_line(str(tag))} {percent(tag.calls, self.waiting)}"
            for tag in self.tags[:_IN_SUMMARY]
            if tag.calls > max(1, self.waiting * _NOTABLE)
        )
        notes = "; ".join(self.notes())
        return f"{shares} ({notes})" if shares and notes else shares


def count_tags(
    waiting: int, samples: Sequence[CallSample], tags: Mapping[str, Collection[Tag]]
) -> BacklogTags:
    """Return the most frequent tags; `tags` has those of each sampled call."""
    seen = Counter[Tag]()
    estimated = defaultdict[Tag, float](float)
    for sample in samples:
        for call in sample.calls:
            for tag in tags[call.id]:
                seen[tag] += 1
                estimated[tag] += sample.size / len(sample.calls)

    is_sample = any(round(sample.size) != len(sample.calls) for sample in samples)

    # A tag that was seen once may be unique, such as an order, so it is not multiplied.
    counts = [
        TagCount(tag.name, tag.value, round(calls) if seen[tag] > 1 else 1)
        for tag, calls in sorted(estimated.items())
    ]
    counts.sort(key=lambda count: -count.calls)

    return BacklogTags(
        waiting=waiting,
        tags=tuple(counts[:MOST_TAGS]),
        other_tags=len(counts[MOST_TAGS:]),
        examined=sum(len(sample.calls) for sample in samples),
        unknown=max(0, waiting - round(sum(sample.size for sample in samples))),
        is_sample=is_sample,
    )
