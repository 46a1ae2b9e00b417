"""Releases with runs of several calls: seeded chains, loops and maps with known rates of faults."""

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import NamedTuple

from msgspec import structs

from flowctl.model.calls.call_events import Attempt
from flowctl.model.cluster.evidence import Evidence
from flowctl.planning import comparisons, verdict
from flowctl.planning.verdict import Action, Decision
from tests.support.releases import LOOK, START, attempt

FETCH = "tasks.fetch"
SECONDS = 0.05
"""The median duration of a call."""

UNREPORTED = {"misses its deadline": "deadline: 1s", "expires": "expired: after 1s"}
"""The errors with which a step fails its run before it starts, so that no attempt reports them."""


class Shape(NamedTuple):
    """The calls of a run."""

    sockets: Callable[[Random], list[str]]
    is_parallel: bool = False
    pause: float = 0.0
    """Seconds between two steps."""


SHAPES = {
    "chain": Shape(lambda _: [FETCH] * 6),
    "chain with delays": Shape(lambda _: [FETCH] * 3, pause=40),
    "chain of five tasks": Shape(lambda _: [*(f"tasks.step{n}" for n in range(4)), FETCH]),
    "loop": Shape(lambda random: [FETCH] * random.randint(1, 12), pause=1),
    "map": Shape(lambda _: [FETCH] * 8, is_parallel=True),
}


class Fault(NamedTuple):
    """What goes wrong in one call of `FETCH`, in a share of the runs."""

    share: float
    kind: str = "fails"
    """`fails`, `times out`, `is caught`, `is retried`, `is retried for an hour`, `is slow`, or one of `UNREPORTED`."""
    place: str = "last"
    """`first`, `last` or `any`."""


def attempts_of(random: Random, run: str, at: float, shape: Shape, fault: Fault) -> list[Attempt]:
    """Return the attempts of a run that begins so many seconds after the start."""
    sockets = shape.sockets(random)
    places = [number for number, socket in enumerate(sockets) if socket == FETCH]
    place = {"first": places[0], "last": places[-1], "any": random.choice(places)}[fault.place]
    faulty = place if random.random() < fault.share else None
    attempts = []
    for number, socket in enumerate(sockets):
        seconds = SECONDS * random.lognormvariate(0, 0.3)
        if shape.is_parallel and number == places[-1]:
            seconds *= 3  # the last item of a map also ends last
        kind = fault.kind if number == faulty else ""
        made = _call(run, at, socket, seconds * (30 if kind == "is slow" else 1), kind)
        attempts += [structs.replace(one, call=f"{run}.{number}", is_step=True) for one in made]
        if not shape.is_parallel:
            if kind == "fails" or kind in UNREPORTED:
                break
            at = made[-1].finished / 1e6 - START + shape.pause
    return attempts


def _call(run: str, at: float, socket: str, seconds: float, kind: str) -> list[Attempt]:
    if kind == "times out":
        return [structs.replace(attempt(run, at, "failed", 1.0, socket), error="timeout: after 1s")]
    if kind in UNREPORTED:
        return [structs.replace(attempt(run, at, "failed", 1.0, socket), error=UNREPORTED[kind])]
    if kind in ("fails", "is caught"):
        failed = attempt(run, at, "failed", seconds, socket)
        return [structs.replace(failed, is_caught=kind == "is caught")]
    if kind.startswith("is retried"):
        later = at + (1 if kind == "is retried" else 3600)
        again = attempt(run, later, "finished", seconds, socket, nth=2)
        return [attempt(run, at, "retrying", seconds, socket), again]
    return [attempt(run, at, "finished", seconds, socket)]


class Release(NamedTuple):
    """Runs of one shape that arrive at random, for two versions with their faults."""

    shape: Shape
    old: Fault
    new: Fault
    rate: float = 15.0
    share: float = 0.3
    is_fetch_new: bool = False
    """Whether only the new version has `FETCH`."""

    def runs(self, seed: int) -> Iterator[tuple[float, bool, list[Attempt]]]:
        """Yield the time, side and attempts of each run."""
        random, at = Random(seed), 0.0
        for number in count():
            at += random.expovariate(self.rate)
            is_new = random.random() < self.share
            fault = self.new if is_new else self.old
            attempts = attempts_of(random, f"{seed}-{number}", at, self.shape, fault)
            if self.is_fetch_new:
                others = [attempt(f"{seed}-{number}", at, "finished", socket="tasks.sync")]
                others = [structs.replace(one, outputs=1) for one in others]
                attempts = others + attempts if is_new else others
            yield at, is_new, attempts

    def judge(self, seed: int, limit: float = 600) -> tuple[Decision, float]:
        """Return the verdict and its time; `WAIT` if there is none within `limit` seconds."""
        evidence, look = Evidence(), LOOK
        new_sockets = [FETCH] if self.is_fetch_new else []
        coming: list[tuple[int, int, bool, Attempt]] = []
        ends: dict[str, int] = {}
        failed: set[str] = set()
        order = count()
        for at, is_new, attempts in self.runs(seed):
            while at >= look:
                now = START + look
                while coming and coming[0][0] <= now * 1e6:
                    *_, is_of_new, one = heappop(coming)
                    if one.status == "failed":
                        failed.add(one.run)
                    if one.error in UNREPORTED.values():
                        continue
                    if one.socket in new_sockets:
                        comparisons.observe_new_socket(evidence, one)
                    else:
                        comparisons.observe(evidence, one, is_new=is_of_new)
                ended = {run for run in evidence.open_runs if ends[run] <= now * 1e6}
                comparisons.observe_failed_runs(evidence, failed & evidence.open_runs.keys())
                comparisons.compare_runs(evidence, ended, now)
                decision = verdict.decide(evidence, ["tasks"], (), now, new_sockets)
                if decision.action is not Action.WAIT or look >= limit:
                    return decision, look
                look += LOOK
            ends[attempts[0].run] = max(one.finished for one in attempts)
            for one in attempts:
                heappush(coming, (one.finished, next(order), is_new, one))
        raise AssertionError("the traffic has ended")
