"""Simulated releases: seeded traffic for both sides of a canary, judged as the scheduler does."""

from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import NamedTuple

from flowctl.model.calls.call_events import Attempt
from flowctl.model.cluster.evidence import Evidence
from flowctl.planning.comparisons import compare_runs, observe
from flowctl.planning.verdict import Action, Decision, decide

START = 1_800_000_000
LOOK = 2.0


class Code(NamedTuple):
    """How a version behaves: the part of its calls that fail, and its log-normal durations."""

    failures: float = 0.01
    median: float = 0.05
    sigma: float = 0.8

    def __call__(self, random: Random, run: str, at: float) -> list[Attempt]:
        status = "failed" if random.random() < self.failures else "finished"
        return [attempt(run, at, status, self.median * random.lognormvariate(0, self.sigma))]


Version = Callable[[Random, str, float], list[Attempt]]
"""Returns the attempts of a run that arrives so many seconds after the start."""


def attempt(
    run: str,
    at: float,
    status: str,
    seconds: float = 0.05,
    socket: str = "price.total",
    nth: int = 1,
) -> Attempt:
    started = int((START + at) * 1e6)
    finished = started + int(seconds * 1e6)
    return Attempt(run, run, socket, status, nth, "", "", "", started, started, finished, seconds, 0, 0, "", False)  # fmt: skip


def traffic(
    seed: int, old: Version, new: Version, rate: float = 50, share: float = 0.1
) -> Iterator[tuple[float, bool, list[Attempt]]]:
    """Yield the time, side and attempts of runs that arrive at random."""
    random, at = Random(seed), 0.0
    while True:
        at += random.expovariate(rate)
        is_new = random.random() < share
        yield at, is_new, (new if is_new else old)(random, f"{seed}-{at}", at)


def release(
    runs: Iterable[tuple[float, bool, list[Attempt]]],
    limit: float = 600,
    processors: tuple[str, ...] = ("price",),
) -> tuple[Decision, float]:
    """Return the verdict and its time; `WAIT` if there is none within `limit` seconds."""
    evidence, look = Evidence(), LOOK
    for at, is_new, attempts in runs:
        while at >= look:
            compare_runs(evidence, (), START + look)
            decision = decide(evidence, processors, (), START + look)
            if decision.action is not Action.WAIT or look >= limit:
                return decision, look
            look += LOOK
        for one in attempts:
            observe(evidence, one, is_new=is_new)
    raise AssertionError("the traffic has ended")
