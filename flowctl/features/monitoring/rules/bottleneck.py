"""Finds the processor that limits a flow.

For each processor (`Stage`), it computes the rate that would be offered to it if no earlier
processor delayed anything, and the concurrency which that rate keeps busy (the load). For example,
`parse` gets 100 calls a second, finishes 10, and sends 20 messages to `store`. That plug has a gain
of 2, so 200 a second are offered to `store`. At 0.1 s for each, the load of `store` is 20.
"""

import math
from collections.abc import Mapping, Sequence

from msgspec import Struct

from flowctl.base.text.formatting import plural
from flowctl.base.text.short_numbers import rate

BUSY = 0.9
"""Utilisation from which a processor counts as fully used."""
SPARE = 0.95
"""Minimum free part of the recommended concurrency, so that a queue can shrink again."""

HELD = 30.0
"""Seconds of waiting work, despite idle executors, from which something else delays the calls."""

_NOTHING = 0.02
"""Lower rates, in calls per second, are remainders of a measurement."""


class ProcessorLoad(Struct, frozen=True, kw_only=True):
    """Measurements of a processor over one period."""

    name: str
    concurrency: int
    """The present concurrency."""
    utilisation: float | None = None
    """The part of it that was busy, 0 to 1."""
    done: float = 0.0
    """Finished calls per second."""
    direct: float = 0.0
    """Incoming calls per second that did not arrive over a plug."""
    depth: int = 0
    """Calls that wait for an executor, or that workers have taken."""
    taken: int = 0
    """The part of `depth` that workers have taken."""
    in_turn: int = 0
    """The part of `depth` that is held until its partition has a turn."""
    limited: int = 0
    """Calls that the limits of its sockets hold; they are not in `depth`."""
    rate: float = 0.0
    """Calls per second allowed by its rate limit; 0 if it has none."""
    is_shared: bool = False
    """Whether its calls share executors."""
    serves: bool = True
    """False if it is stopped, paused or failed."""
    has_changed: bool = False
    """Whether it was changed within the period: its new executors then only seem to be idle."""

    @property
    def backlog_text(self) -> str:
        """The end of a reason, with the calls that have not started."""
        waiting = self.depth - self.taken + self.limited
        return f", {waiting:,} waiting" if waiting else ""


class PlugRate(Struct, frozen=True, kw_only=True):
    """Messages per second into a plug."""

    source: str
    target: str
    rate: float


class Limit(Struct, frozen=True, kw_only=True):
    """The processor that limits its flow."""

    processor: str
    reason: str
    concurrency: int
    """The concurrency that would balance it."""
    stuck: bool = False
    """Whether it processes nothing at all, so that more concurrency does not help."""
    enough: bool = False
    """Whether its concurrency suffices for new calls, so that at most a backlog remains."""
    has_backlog: bool = True
    is_measured: bool = True
    """Whether calls have ended recently; otherwise it is unknown which concurrency it needs."""
    idle: bool = False
    """Whether executors are idle although many calls wait."""
    rated: bool = False
    """Whether its rate, or a limit of a socket, delays its calls."""
    is_limited: bool = False
    """Whether it is such a limit."""
    socket: str = ""
    """The socket of the processor that causes it; empty if none stands out."""

    @property
    def advice(self) -> str:
        """A recommendation in a few words; empty if concurrency does not help."""
        if self.stuck or (self.has_backlog and not self.is_measured):
            return ""
        if self.rated:
            setting = "limit" if self.is_limited else "rate"
            return f"a higher concurrency would not help: raise its {setting}"
        if self.idle:
            return "its host, the database or the broker is slow, not its code"
        if self.enough:
            rest = "; a higher one would clear the backlog sooner" if self.has_backlog else ""
            return f"its concurrency suffices for new calls{rest}"
        return f"concurrency {self.concurrency} would balance it"


def find_limit(stages: Sequence[ProcessorLoad], flows: Sequence[PlugRate]) -> Limit | None:
    """Return the processor that limits a flow, or None if all keep up.

    It is the one with the most offered work in relation to its concurrency. The measured rates
    would not do: a slow processor hides those behind it.
    """
    stuck = [
        stage
        for stage in stages
        if (stage.depth or stage.limited) and (not stage.serves or stage.concurrency == 0)
    ]
    if stuck:
        return _stuck_limit(max(stuck, key=lambda stage: stage.depth))

    offered = offered_rates(stages, flows)
    loads = {stage.name: _load(stage, offered[stage.name]) for stage in stages}
    rated = [stage for stage in stages if is_rated(stage)]
    free = [stage for stage in stages if stage.concurrency and stage not in rated]
    pressed = [stage for stage in free if _is_full(stage, loads[stage.name])]

    limited = max(stages, key=_limited_backlog, default=None)
    if limited and _limited_backlog(limited) > max((stage.depth for stage in pressed), default=0):
        return _partition_limit(limited)

    if not pressed:
        if rated:
            return _rate_limit(max(rated, key=lambda stage: stage.depth))
        # A burst fills the executors before their mean utilisation shows it.
        pressed = [stage for stage in free if stage.in_turn > max(stage.concurrency, stage.done)]
        if (idle := _idle_limit(stages)) or not pressed:
            return idle

    worst = max(pressed, key=lambda stage: loads[stage.name] / stage.concurrency)
    return _load_limit(worst, offered[worst.name], loads[worst.name])


def _is_full(stage: ProcessorLoad, load: float) -> bool:
    if stage.has_changed and _is_held(stage):
        return True
    return load > BUSY * stage.concurrency or (stage.utilisation or 0.0) >= BUSY


def _is_held(stage: ProcessorLoad) -> bool:
    """Return whether the waiting calls would take `HELD` seconds or more at the present rate."""
    return bool(stage.concurrency) and stage.done > 0 and stage.depth >= HELD * stage.done


def is_rated(stage: ProcessorLoad) -> bool:
    """Return whether calls wait for the rate limit while executors are idle."""
    return bool(stage.rate and stage.depth) and (stage.utilisation or 0.0) < BUSY


def _limited_backlog(stage: ProcessorLoad) -> int:
    """Return the calls that limits hold, unless they pass in half a second."""
    return stage.limited if stage.limited > stage.done / 2 else 0


def _partition_limit(stage: ProcessorLoad) -> Limit:
    return Limit(
        processor=stage.name,
        reason=f"a limit holds {plural(stage.limited, 'call')}",
        concurrency=stage.concurrency,
        rated=True,
        is_limited=True,
    )


def _rate_limit(stage: ProcessorLoad) -> Limit:
    reason = f"its rate allows {rate(stage.rate)}/s{stage.backlog_text}"
    return Limit(processor=stage.name, reason=reason, concurrency=stage.concurrency, rated=True)


def _idle_limit(stages: Sequence[ProcessorLoad]) -> Limit | None:
    """Return the processor with the longest queue despite idle executors, if it is long."""
    stage = max(filter(_is_held, stages), key=lambda held: held.depth / held.done, default=None)
    if stage is None:
        return None
    busy = f"only {100 * (stage.utilisation or 0.0):.0f}% busy"
    reason = f"{busy}, does {rate(stage.done)}/s{stage.backlog_text}"
    return Limit(processor=stage.name, reason=reason, concurrency=stage.concurrency, idle=True)


def _stuck_limit(stage: ProcessorLoad) -> Limit:
    why = "no executor runs" if stage.serves else "it takes no calls"
    reason = f"{why}{stage.backlog_text}"
    return Limit(
        processor=stage.name, reason=reason, concurrency=max(1, stage.concurrency), stuck=True
    )


def _load_limit(stage: ProcessorLoad, offered: float, load: float) -> Limit:
    seconds = service_time(stage)
    able = f"{rate(stage.concurrency / seconds)}/s" if seconds else "an unknown rate"
    capacity = plural(stage.concurrency, "concurrent call" if stage.is_shared else "executor")
    busy = f"{100 * (stage.utilisation or 0.0):.0f}% of {capacity}"

    needed = max(stage.concurrency, math.ceil(load / SPARE))
    gets = f"gets {rate(offered)}/s" if offered >= _NOTHING else "gets nothing new"
    reason = f"{busy} busy, {gets}, can do {able}{stage.backlog_text}"

    return Limit(
        processor=stage.name,
        reason=reason,
        concurrency=needed,
        enough=needed == stage.concurrency,
        has_backlog=stage.depth > 0,
        is_measured=stage.done > 0,
    )


def service_time(stage: ProcessorLoad) -> float | None:
    """Return the duration of one call in seconds, or None if unknown."""
    if stage.utilisation is None or stage.done <= 0:
        return None
    return stage.utilisation * stage.concurrency / stage.done


def _load(stage: ProcessorLoad, offered: float) -> float:
    """Return the concurrency that the offered rate keeps busy."""
    return offered * (service_time(stage) or 0.0)


def offered_rates(stages: Sequence[ProcessorLoad], flows: Sequence[PlugRate]) -> dict[str, float]:
    """Return the calls per second that would reach each processor without delays before it."""
    done = {stage.name: stage.done for stage in stages}
    gains = [
        (flow.source, flow.target, flow.rate / done[flow.source])
        for flow in flows
        if done.get(flow.source) and flow.target in done
    ]
    direct = {stage.name: stage.direct for stage in stages}
    return _solve_traffic(direct, gains, rounds=len(stages) + 50)


def _solve_traffic(
    direct: Mapping[str, float], gains: Sequence[tuple[str, str, float]], rounds: int
) -> dict[str, float]:
    """Solve the traffic equations by iteration; `rounds` limits cycles that amplify."""
    rates = dict(direct)
    for _ in range(rounds):
        fresh = dict(direct)
        for source, target, gain in gains:
            fresh[target] += rates[source] * gain
        if all(abs(fresh[name] - rates[name]) <= 1e-9 * (1 + rates[name]) for name in rates):
            return fresh
        rates = fresh
    return rates
