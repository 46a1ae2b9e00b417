"""Counts outcomes, and describes failures."""

import re
import signal
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace

from tests.simulation import histories, known_faults, local, releases
from tests.simulation.awaited_events import EventFlow
from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.laws import Violation
from tests.simulation.release_grammar import ReleaseFlow
from tests.simulation.shrinking import describe, shrink
from tests.simulation.workers import runtime

MOST_SECONDS = 60
"""CPU time after which a flow counts as endless."""
_MOST_SECONDS_IN_SHRINKING = 10
_ENDLESS = "exception (TimeoutError)"


def simulate(flow: Flow) -> Outcome:
    if isinstance(flow, ReleaseFlow):
        return releases.simulate(flow)
    if flow.cluster:
        return runtime.simulate(flow)
    if flow.operations or flow.disturbances:
        return histories.simulate(flow)
    return local.simulate(flow)


def simulate_within(flow: Flow, seconds: float) -> Outcome:
    """Run a flow; it fails with a `TimeoutError` after this CPU time."""
    signal.signal(signal.SIGPROF, _interrupt)
    signal.setitimer(signal.ITIMER_PROF, seconds, 1.0)
    try:
        return simulate(flow)
    except TimeoutError as error:  # while its home was created or deleted
        return Outcome(flow, violations=[Violation(_ENDLESS, str(error))])
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _interrupt(_number: int, _frame: object) -> None:
    raise TimeoutError("the flow does not end")


def _without_known_faults(outcome: Outcome) -> Outcome:
    return replace(outcome, violations=known_faults.unexplained(outcome))


def failed(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Return the outcomes with violations that no known fault explains, and with only these."""
    return [outcome for outcome in map(_without_known_faults, outcomes) if outcome.violations]


def smaller(outcome: Outcome) -> Iterator[Outcome]:
    """Yield ever smaller failed flows. Endless flows have none, nor have those of events or releases, which are small."""
    if outcome.violations[0].law != _ENDLESS and outcome.flow.nodes:
        yield from shrink(
            outcome,
            lambda flow: _without_known_faults(simulate_within(flow, _MOST_SECONDS_IN_SHRINKING)),
        )


def command(kind: str, seed: int) -> str:
    return f'To repeat and shrink: make simulate ONLY="{kind} {seed}"'


def failure_text(outcome: Outcome) -> str:
    """Return the laws that a flow breaks, and its recipe."""
    flow = outcome.flow
    return "\n".join(
        [
            *(f"{law}: {detail}" for law, detail in outcome.violations[:3]),
            flow.describe() if isinstance(flow, EventFlow | ReleaseFlow) else describe(flow),
            *(f"at moment {moment}: {name}" for moment, name in outcome.flow.operations),
            *(f"after {lines} lines: {name}" for lines, name in outcome.flow.disturbances),
        ]
    )


def summary(title: str, outcomes: list[Outcome]) -> Iterator[str]:
    """Yield the counts of outcomes, with the reasons for refusals and the seeds that broke each law."""
    refused = [re.sub(r"\S*s\d+\S*", "SOCKET", item.refusal) for item in outcomes if item.refusal]
    broken = failed(outcomes)
    known = sum(bool(item.violations) for item in outcomes) - len(broken)
    unspecified = [item.unspecified for item in outcomes if item.unspecified]
    passed = len(outcomes) - len(refused) - known - len(broken)
    share = len(refused) / max(len(outcomes), 1)
    yield (
        f"{title}: {len(outcomes)} flows, {passed} passed, {len(refused)} refused ({share:.1%}), "
        f"{known} with known faults, {len(broken)} failed"
    )
    for name in ("operations", "crashes", "outages", "claims", "timeouts"):
        if total := sum(getattr(item, name) for item in outcomes):
            yield f"{total:7}  {name}"
    for label, texts in (("refused", refused), ("not compared", unspecified)):
        for text, count in Counter(texts).most_common():
            yield f"{count:7}  {label}: {text}"
    for law, count in Counter(item.violations[0].law for item in broken).most_common():
        own = (str(item.flow.seed) for item in broken if item.violations[0].law == law)
        yield f"{count:7}  failed: {law} (seeds {', '.join(own)})"
    seeds: dict[str, list[int]] = defaultdict(list)
    for outcome in outcomes:
        for name in known_faults.shown(outcome):
            seeds[name].append(outcome.flow.seed)
    for name, own in sorted(seeds.items()):
        yield f"{len(own):7}  known fault: {name} (first seed {own[0]})"
