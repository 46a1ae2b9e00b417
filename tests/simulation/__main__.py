"""`make simulate`: generated flows against docs/reference/flows.md. See README.md."""

import argparse
import os
import signal
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from math import inf
from random import randrange

from tests.simulation import daemons, processes, report
from tests.simulation.course import Outcome
from tests.simulation.processes import Job
from tests.simulation.seeds import DRAWS
from tests.simulation.shares import STEPPED, Shares

_DAEMONS_SHARE = 0.1
"""Of the time, for each back end. The first round may take up to `_MOST_DAEMONS_SHARE`."""
_MOST_DAEMONS_SHARE = 0.2
_LEAST_MINUTES_FOR_DAEMONS = 15
_PROGRESS = 30.0
"""Seconds between two lines."""


def main(arguments: list[str] | None = None) -> int:
    """Run; exit with 1 if a flow breaks a law, also by a known fault, or if no flow has ended."""
    options = _parse(arguments)
    timer = _Timer(options.minutes * 60)
    former = signal.signal(signal.SIGINT, timer.interrupt)
    try:
        if options.only:
            outcomes = _repeat(options.only[0], int(options.only[1]), timer)
        else:
            first = randrange(10**6, 10**8) if options.seed is None else options.seed
            outcomes = _Search(first, timer).run()
    finally:
        signal.signal(signal.SIGINT, former)
    if not outcomes:
        print("No flow has ended in this time.")
    return int(not outcomes or any(outcome.violations for outcome in outcomes))


def _parse(arguments: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", allow_abbrev=False)
    parser.add_argument("--minutes", type=float, default=20, help="time to run (default: 20)")
    seeds = parser.add_mutually_exclusive_group()
    seeds.add_argument("--seed", type=int, help="first seed of each kind (default: a new one)")
    seeds.add_argument("--only", nargs=2, metavar=("KIND", "SEED"), help="run and shrink one flow")
    options = parser.parse_args(arguments)
    if not 0 < options.minutes < inf:
        parser.error(f"expected a positive number of minutes, got {options.minutes:g}")
    if options.seed is not None and options.seed < 0:
        parser.error(f"invalid seed {options.seed}")
    if options.only:
        kind, seed = options.only
        if kind not in (kinds := [*DRAWS, *daemons.KINDS]):
            parser.error(f'unknown kind "{kind}"; choose from {", ".join(kinds)}')
        if not seed.isdecimal():
            parser.error(f'invalid seed "{seed}"')
    return options


class _Timer:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._start = time.monotonic()
        self._is_interrupted = False

    def interrupt(self, *_: object) -> None:
        self._is_interrupted = True

    def elapsed(self) -> float:
        return time.monotonic() - self._start

    def is_over(self, seconds: float = inf) -> bool:
        """Return whether the whole time has passed, or so many seconds of it."""
        return self._is_interrupted or self.elapsed() >= min(seconds, self.seconds)


def _run_flow(kind: str, seed: int) -> Iterator[Outcome]:
    yield report.simulate_within(DRAWS[kind](seed), report.MOST_SECONDS)


def _run_and_shrink(kind: str, seed: int) -> Iterator[Outcome]:
    (outcome,) = _run_flow(kind, seed)
    yield outcome
    for failed in report.failed([outcome]):
        print(f"Failed: {failed.violations[0].law}. Shrinking; Ctrl-C ends that.", flush=True)
        yield from report.smaller(failed)


def _repeat(kind: str, seed: int, timer: _Timer) -> list[Outcome]:
    """Run one flow. If it fails, print the smallest flow that fails alike and was found in time."""
    work = partial(_run_and_shrink, kind, seed)
    if kind in daemons.KINDS:
        work = partial(daemons.simulate, kind, [[seed]])
    outcomes = []
    for job in processes.run(iter([Job(kind, seed, work)]), 1, timer.is_over):
        outcomes = job.outcomes[:1]
        print(*report.summary(f"{kind} {seed}", outcomes), sep="\n")
        for smallest in report.failed(job.outcomes)[-1:]:
            print(f"\n{report.failure_text(smallest)}")
    return outcomes


class _Search:
    """Runs successive seeds of all kinds until the time is over."""

    def __init__(self, first: int, timer: _Timer) -> None:
        self._first = first
        self._timer = timer
        self._cores = len(os.sched_getaffinity(0))
        self._shares = Shares()
        self._outcomes: dict[str, list[Outcome]] = defaultdict(list)
        self._unfinished: list[Job] = []
        self._failures: list[tuple[str, Outcome]] = []

    def run(self) -> list[Outcome]:
        timer = self._timer
        minutes = f"{timer.seconds / 60:g} minutes"
        print(f"SEED={self._first}, {minutes}, {self._cores} processes", flush=True)
        if timer.seconds >= _LEAST_MINUTES_FOR_DAEMONS * 60:
            for kind in daemons.KINDS:
                self._run_on_daemons(kind)
        else:
            print(f"No flows on daemons: they need MINUTES={_LEAST_MINUTES_FOR_DAEMONS} or more.")
        next_line = _PROGRESS
        for job in processes.run(self._jobs(), self._cores, timer.is_over):
            self._note(job, job.seconds / self._cores)
            if timer.elapsed() >= next_line:
                next_line = timer.elapsed() + _PROGRESS
                print(self._progress(), flush=True)
        print("", *self._summary(), sep="\n")
        return [outcome for own in self._outcomes.values() for outcome in own]

    def _run_on_daemons(self, kind: str) -> None:
        """Daemons get the whole machine, because their flows wait in real time."""
        timer = self._timer
        rounds = daemons.Rounds(self._first, timer.seconds * _DAEMONS_SHARE)
        job = Job(kind, self._first, partial(daemons.simulate, kind, rounds))
        is_over = partial(timer.is_over, timer.elapsed() + timer.seconds * _MOST_DAEMONS_SHARE)
        for ended in processes.run(iter([job]), 1, is_over):
            self._note(ended, ended.seconds)
            print(self._progress(), flush=True)

    def _jobs(self) -> Iterator[Job]:
        started: Counter[str] = Counter()
        while True:
            kind = self._shares.next_kind()
            seed = self._first + started[kind]
            started[kind] += 1
            yield Job(kind, seed, partial(_run_flow, kind, seed))

    def _note(self, job: Job, seconds: float) -> None:
        is_stepped = job.kind in STEPPED or any(own.flow.cluster for own in job.outcomes)
        self._shares.add(job.kind, seconds, is_stepped=is_stepped)
        self._outcomes[job.kind] += job.outcomes
        if not job.is_finished:
            self._unfinished.append(job)
        for failed in report.failed(job.outcomes):
            self._failures.append((job.kind, failed))
            print(f"{job.kind} {failed.flow.seed}: {failed.violations[0].law}", flush=True)

    def _progress(self) -> str:
        flows = sum(map(len, self._outcomes.values()))
        seconds = f"{self._timer.elapsed():.0f} of {self._timer.seconds:.0f} s"
        return f"{seconds}: {flows} flows, {len(self._failures)} failed"

    def _summary(self) -> Iterator[str]:
        shares = self._shares
        for kind, outcomes in sorted(self._outcomes.items()):
            yield from report.summary(f"{kind}, {shares.seconds[kind]:.0f} s", outcomes)
        for job in self._unfinished:
            yield f"Stopped at the end of its time, after {job.seconds:.0f} s: {job.kind} {job.seed}"
        for kind, failed in self._failures:
            law, detail = failed.violations[0]
            yield f"\n{law}: {detail}\n{report.command(kind, failed.flow.seed)}"
        stepped = shares.stepped_seconds / (shares.seconds.total() or 1)
        yield f"\nSEED={self._first}, {self._progress()}; {stepped:.0%} of the time on stepped workers"


if __name__ == "__main__":
    sys.exit(main())
