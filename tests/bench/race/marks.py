"""What the functions noted, and what follows from it (pure, but for reading the file)."""

import struct
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster import until

WARM = 0.1
"""The first part of a run does not count: connections and windows open then."""
WIDE = 24
"""Bytes of a note that is more than a moment."""


class Marks:
    """The file of one system."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()
        path.chmod(0o666)

    def clear(self) -> None:
        """Forget what was noted."""
        self.path.open("wb").close()

    def count(self) -> int:
        """Return how many calls have noted their moment."""
        return self.path.stat().st_size // 8

    def await_(self, count: int, width: int = 8, timeout: float = 300.0) -> None:
        """Wait until so many calls noted something."""
        until(
            lambda: self.path.stat().st_size >= count * width,
            f"{count} calls noted in {self.path.name}",
            timeout=timeout,
        )

    def moments(self) -> list[int]:
        """Return when the calls ran, in nanoseconds, in order."""
        found = self.path.read_bytes()
        return sorted(struct.unpack(f"<{len(found) // 8}Q", found))

    def naps(self) -> list[Nap]:
        """Return when the naps began and ended, and in which process."""
        return [Nap(*item) for item in self._wide()]

    def stages(self) -> list[Stage]:
        """Return when each stage of each flow ran."""
        return [Stage(*item) for item in self._wide()]

    def _wide(self) -> list[tuple[int, int, int]]:
        found = self.path.read_bytes()
        return list(struct.iter_unpack("<QQQ", found[: len(found) // WIDE * WIDE]))


class Nap(NamedTuple):
    """One call of `nap`, in nanoseconds."""

    began: int
    ended: int
    pid: int


class Stage(NamedTuple):
    """One stage of a flow that ran: when in nanoseconds, the first or second, of which flow."""

    moment: int
    stage: int
    number: int


def rate(moments: list[int]) -> float:
    """Return calls a second, without the first part of the run."""
    first = int(len(moments) * WARM)
    return (len(moments) - 1 - first) / (moments[-1] - moments[first]) * 1e9


def flows(stages: list[Stage], count: int) -> float:
    """Return flows a second, from the first call to the last, once it is certain that all ran whole.

    Raises AssertionError where a flow lacks a stage, or its second ran before its first.
    """
    began = {number: moment for moment, stage, number in stages if stage == 1}
    ended = {number: moment for moment, stage, number in stages if stage == 2}
    whole = [n for n in range(count) if n in began and n in ended and began[n] < ended[n]]
    assert len(whole) == count, f"{count - len(whole)} of {count} flows did not run both stages"
    return count / (max(ended.values()) - min(began.values())) * 1e9


def makespan(naps: list[Nap]) -> float:
    """Return the seconds from the first beginning to the last end."""
    return (max(nap.ended for nap in naps) - min(nap.began for nap in naps)) / 1e9


def idle(naps: list[Nap], servers: int) -> float:
    """Return the seconds that servers were idle while there was something that had not begun."""
    first, last = min(nap.began for nap in naps), max(nap.began for nap in naps)
    busy = sum(max(0, min(nap.ended, last) - nap.began) for nap in naps)
    return (servers * (last - first) - busy) / 1e9


def time_to_join(naps: list[Nap], since: int) -> float | None:
    """Return the seconds from a moment to the first nap of a process that had none before."""
    known = {nap.pid for nap in naps if nap.began < since}
    new = [nap.began for nap in naps if nap.pid not in known]
    return (min(new) - since) / 1e9 if known and new else None
