"""Mixed traffic, drawn from a seed (pure)."""

import random
from collections.abc import Sequence
from typing import NamedTuple


class Send(NamedTuple):
    """One call or a batch, `at` seconds after the sender's start."""

    at: float
    task: int
    durations: Sequence[float | None]
    """Seconds of each call; see `ordinary_work.run` for None."""


class Mix(NamedTuple):
    """The parameters of mixed traffic."""

    seed: int = 1
    seconds: float = 50.0
    load: float = 0.85
    """The sum of all durations, as a share of the executors' time."""
    durations: Sequence[float] = (0, 0, 0.002, 0.01, 0.03, 0.1, 0.2, 0.3, 0.5, 1, 2, 3)
    """The mean of each task; a call deviates by up to a half."""
    batch_share: float = 0.02
    """The share of the sends that are batches."""
    batch_sizes: tuple[int, int] = (10, 30)


def draw(mix: Mix, executors: int) -> list[Send]:
    """Return sends at independent random times, in order."""
    chance = random.Random(mix.seed)
    work_per_second = mix.load * executors

    drawn, work = [], 0.0
    while work < work_per_second * mix.seconds:
        task = chance.randrange(len(mix.durations))
        size = chance.randint(*mix.batch_sizes) if chance.random() < mix.batch_share else 1
        durations = [mix.durations[task] * chance.uniform(0.5, 1.5) for _ in range(size)]
        drawn.append((task, durations))
        work += sum(durations)

    # The last send overshoots; a slightly longer period keeps the load exact.
    period = work / work_per_second
    return sorted(Send(chance.uniform(0, period), *send) for send in drawn)


def draw_everyday(tasks: int, rate: float, seconds: float) -> list[Send]:
    """Return single calls at random times, in order; they take 0.05 to 3 s, evenly in the logarithm."""
    chance = random.Random(seconds)
    return sorted(
        Send(chance.uniform(0, seconds), chance.randrange(tasks), [0.05 * 60 ** chance.random()])
        for _ in range(round(rate * seconds))
    )
