"""Synthetic flows of known service times: what limits them, and when a queue is empty or full."""

import math
import random

import pytest
from msgspec.structs import replace

from flowctl.features.monitoring.rules.bottleneck import (
    PlugRate,
    ProcessorLoad,
    find_limit,
    service_time,
)
from flowctl.features.monitoring.rules.live import PlugLive

NOISE = 0.02
"""By how much a measured rate or utilisation may be off, at most."""


class Synthetic:
    """A random flow that runs for a while, as a fluid: each processor works off what reaches it."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        count = rng.randint(2, 9)
        self.names = [f"p{n}" for n in range(count)]
        self.concurrency = {name: rng.randint(1, 6) for name in self.names}
        self.service = {name: 10 ** rng.uniform(-2, -0.3) for name in self.names}
        self.gain: dict[tuple[str, str], float] = {}
        for n, name in enumerate(self.names[1:], 1):
            for source in rng.sample(self.names[:n], min(n, rng.choice((1, 1, 2)))):
                self.gain[source, name] = rng.choice((0.1, 0.5, 1.0, 1.0, 1.0, 3.0))
        fed = {target for _, target in self.gain}
        self.direct = {name: 0.0 if name in fed else rng.uniform(1, 20) for name in self.names}
        self.offered = self._flow(capped=False)
        self._press()
        self.offered = self._flow(capped=False)
        self.done = self._flow(capped=True)

    def _press(self) -> None:
        """Scale what comes in so that the worst processor is offered more than it can do."""
        worst = max(self.load(name) for name in self.names)
        factor = self.rng.uniform(1.05, 3) / worst
        self.direct = {name: rate * factor for name, rate in self.direct.items()}

    def load(self, name: str) -> float:
        return self.offered[name] * self.service[name] / self.concurrency[name]

    def _flow(self, *, capped: bool) -> dict[str, float]:
        rates: dict[str, float] = {}
        for name in self.names:
            rate = self.direct[name]
            rate += sum(
                rates[source] * gain for (source, to), gain in self.gain.items() if to == name
            )
            most = self.concurrency[name] / self.service[name]
            rates[name] = min(rate, most) if capped else rate
        return rates

    def add_noise(self, value: float) -> float:
        return value * self.rng.uniform(1 - NOISE, 1 + NOISE)

    def stages(self) -> list[ProcessorLoad]:
        return [
            ProcessorLoad(
                name=name,
                concurrency=self.concurrency[name],
                utilisation=min(
                    1, self.add_noise(self.done[name] * self.service[name] / self.concurrency[name])
                ),
                done=self.add_noise(self.done[name]),
                direct=self.add_noise(self.direct[name]),
                depth=10,
            )
            for name in self.names
        ]

    def flows(self) -> list[PlugRate]:
        return [
            PlugRate(source=source, target=target, rate=self.add_noise(self.done[source] * gain))
            for (source, target), gain in self.gain.items()
        ]

    def truth(self) -> str:
        return max(self.names, key=self.load)


def test_bottleneck_of_random_flows_is_found_with_its_required_concurrency() -> None:
    right = balanced = 0
    for seed in range(200):
        flow = Synthetic(seed)
        found = find_limit(flow.stages(), flow.flows())
        assert found is not None
        right += found.processor == flow.truth()
        needs = math.ceil(flow.offered[found.processor] * flow.service[found.processor])
        balanced += abs(found.concurrency - needs) <= max(1, 0.1 * needs)
    assert right >= 190
    assert balanced >= 190


def test_a_flow_that_keeps_up_has_no_bottleneck() -> None:
    stages = [ProcessorLoad(name="a", concurrency=2, utilisation=0.4, done=10, direct=10)]
    assert find_limit(stages, []) is None


def test_processor_with_zero_concurrency_and_a_backlog_is_the_bottleneck() -> None:
    stages = [
        ProcessorLoad(name="a", concurrency=2, utilisation=1.0, done=10, direct=20),
        ProcessorLoad(name="b", concurrency=0, depth=40),
    ]
    found = find_limit(stages, [PlugRate(source="a", target="b", rate=10)])
    assert found is not None
    assert (found.processor, found.reason, found.concurrency) == (
        "b",
        "no executor runs, 40 waiting",
        1,
    )


def test_processor_draining_its_backlog_gets_no_scale_up_advice() -> None:
    stage = ProcessorLoad(
        name="a", concurrency=1, utilisation=0.99, done=5, direct=0.007, depth=1400
    )
    found = find_limit([stage], [])
    assert found is not None
    assert found.reason == "99% of 1 executor busy, gets nothing new, can do 5.1/s, 1,400 waiting"
    assert (
        found.advice
        == "its concurrency suffices for new calls; a higher one would clear the backlog sooner"
    )
    found = find_limit([replace(stage, direct=15)], [])
    assert found is not None
    assert found.advice == "concurrency 4 would balance it"


def test_large_backlog_with_idle_executors_is_not_reported_as_keeping_up() -> None:
    stage = ProcessorLoad(name="a", concurrency=1, utilisation=0.26, done=0.85, direct=1, depth=726)
    found = find_limit(
        [stage, ProcessorLoad(name="b", concurrency=1, utilisation=0.1, done=9, depth=3)], []
    )
    assert found is not None
    assert (found.processor, found.idle) == ("a", True)
    assert found.reason == "only 26% busy, does 0.85/s, 726 waiting"
    assert find_limit([replace(stage, depth=12)], []) is None


def test_new_executors_are_not_taken_for_idle_ones() -> None:
    stage = ProcessorLoad(
        name="a", concurrency=3, utilisation=0.35, done=4.2, direct=10, depth=300, has_changed=True
    )
    found = find_limit([stage], [])
    assert found is not None
    assert (
        found.advice
        == "its concurrency suffices for new calls; a higher one would clear the backlog sooner"
    )
    found = find_limit([replace(stage, direct=20)], [])
    assert found is not None
    assert found.advice == "concurrency 6 would balance it"
    assert find_limit([replace(stage, depth=3)], []) is None


def test_no_progress_is_claimed_while_no_call_ends() -> None:
    found = find_limit([ProcessorLoad(name="a", concurrency=1, utilisation=1.0, depth=50)], [])
    assert found is not None
    assert found.advice == ""


def test_the_present_concurrency_is_not_recommended() -> None:
    found = find_limit([ProcessorLoad(name="a", concurrency=1, utilisation=1.0)], [])
    assert found is not None
    assert found.advice == "its concurrency suffices for new calls"


def test_rate_limited_processor_gets_no_scale_up_advice() -> None:
    stage = ProcessorLoad(
        name="a", concurrency=2, utilisation=0.01, done=1, direct=50, depth=59, rate=1.0
    )
    found = find_limit([stage], [])
    assert found is not None
    assert found.reason == "its rate allows 1/s, 59 waiting"
    assert found.advice == "a higher concurrency would not help: raise its rate"
    slow = find_limit([replace(stage, utilisation=1.0)], [])
    assert slow is not None
    assert not slow.rated, "its cpus are busy all the time, whatever its rate allows"
    assert find_limit([replace(stage, direct=1, depth=0)], []) is None


def test_stopped_processor_with_a_backlog_is_the_bottleneck() -> None:
    found = find_limit([ProcessorLoad(name="a", concurrency=3, depth=7, serves=False)], [])
    assert found is not None
    assert found.reason == "it takes no calls, 7 waiting"


def test_a_slow_processor_does_not_hide_a_slower_one_behind_it() -> None:
    stages = [
        ProcessorLoad(name="first", concurrency=1, utilisation=1.0, done=10, direct=15),
        ProcessorLoad(name="second", concurrency=1, utilisation=1.0, done=5, depth=300),
    ]
    found = find_limit(stages, [PlugRate(source="first", target="second", rate=10)])
    assert found is not None
    assert (found.processor, found.concurrency) == ("second", 4)


def test_cycle_converges() -> None:
    stages = [
        ProcessorLoad(name="a", concurrency=1, utilisation=0.95, done=20, direct=10),
        ProcessorLoad(name="b", concurrency=1, utilisation=0.1, done=20),
    ]
    flows = [PlugRate(source="a", target="b", rate=20), PlugRate(source="b", target="a", rate=10)]
    found = find_limit(stages, flows)
    assert found is not None
    assert found.processor == "a"


def test_unmeasured_values_are_not_guessed() -> None:
    assert service_time(ProcessorLoad(name="a", concurrency=1)) is None
    assert PlugLive(depth=5).drains_in is None
    assert PlugLive(depth=5, limit=9).fills_in is None


@pytest.mark.parametrize("seed", range(50))
@pytest.mark.slow
def test_queue_is_empty_at_the_predicted_time(seed: int) -> None:
    rng = random.Random(seed)
    depth, arrive, leave = rng.randint(20, 5000), rng.uniform(0, 50), rng.uniform(55, 200)
    noisy = PlugLive(
        depth=depth,
        in_rate=arrive * rng.uniform(0.99, 1.01),
        out_rate=leave * rng.uniform(0.99, 1.01),
    )
    assert noisy.drains_in == pytest.approx(simulate(depth, arrive, leave, rng), rel=0.2)


@pytest.mark.parametrize("seed", range(50))
@pytest.mark.slow
def test_queue_is_full_at_the_predicted_time(seed: int) -> None:
    rng = random.Random(seed)
    depth, arrive, leave = rng.randint(0, 500), rng.uniform(60, 200), rng.uniform(0, 50)
    numbers = PlugLive(depth=depth, in_rate=arrive, out_rate=leave, limit=depth + 4000)
    assert numbers.fills_in == pytest.approx(simulate(4000, leave, arrive, rng), rel=0.2)


def simulate(held: int, plus: float, minus: float, rng: random.Random) -> float:
    """Return when something that changes by single random steps has lost what it held."""
    now, plus_at, minus_at = 0.0, _gap(plus, rng), _gap(minus, rng)
    while held > 0:
        now = min(plus_at, minus_at)
        if now == plus_at:
            held, plus_at = held + 1, now + _gap(plus, rng)
        else:
            held, minus_at = held - 1, now + _gap(minus, rng)
    return now


def _gap(rate: float, rng: random.Random) -> float:
    return rng.expovariate(rate) if rate else math.inf


def test_a_queue_that_grows_is_never_empty_and_one_without_limit_never_full() -> None:
    growing = PlugLive(depth=5, in_rate=3, out_rate=2)
    assert growing.drains_in is None
    assert growing.fills_in is None
