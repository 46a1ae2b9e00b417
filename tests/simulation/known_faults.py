"""The faults of the engine that the simulation finds, until they are repaired.

The laws state the right behaviour. An entry here explains the violations that one understood fault causes, and no others:
the tests of seeds accept them, and `make simulate` counts them under the name of the fault. The seed of each entry must
still show its fault, so a repair of the engine must delete the entry.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.interpreter import Interpreter
from tests.simulation.laws import Violation
from tests.simulation.workers import causes, crashes


@dataclass(frozen=True)
class KnownFault:
    name: str
    description: str
    """What the engine does, and why."""
    explains: Callable[[Violation, Flow], bool]
    series: str
    """The name in `series.SERIES` under which `seed` shows the fault."""
    seed: int


def _retries_omitted_step(violation: Violation, flow: Flow) -> bool:
    has_gc = any(name == "gc" for _, name in flow.operations)
    if violation.law != "after retry: extra call" or not has_gc:
        return False
    compositions = Interpreter(flow).run(flow.sends).compositions
    steps = (step for composition in compositions for step in composition.steps.values())
    omitted = {" <- ".join(step.entry) for step in steps if step.failure and step.extent}
    return not omitted.isdisjoint(violation.detail.split("; "))


def _cancels_composition_of_request(violation: Violation, flow: Flow) -> bool:
    asked = [
        plug.target
        for plug in flow.plugs
        if plug.on == "request" and "cancel" in flow.nodes[plug.source].table
    ]
    is_loss = violation.law.startswith(("missing call", "number of failures"))
    return is_loss and any(flow.nodes[name].composes for name in asked)


FAULTS: tuple[KnownFault, ...] = (
    KnownFault(
        "early error plug",
        "The error plug of a task fires at the first failed step of its composition, while other branches still run.",
        lambda violation, _: violation.law == "error plug before the end of its composition",
        "flows",
        116,
    ),
    KnownFault(
        "branches outlive a rejection",
        "A rejected or cancelled step fails its composition as a repairable failure does, so the other branches continue.",
        lambda violation, _: violation.law.endswith("step after a final failure"),
        "flows",
        611,
    ),
    KnownFault(
        "omitted step is retried after gc",
        "Only the record of its parent shows that a call is a step. Retention deletes that record, but keeps the failure "
        "if its run has a dead letter. `errors retry --all` then runs the omitted step as an ordinary call, with its plugs.",
        _retries_omitted_step,
        "histories",
        23,
    ),
    KnownFault(
        "cancellation reaches the composition of a request",
        "The cancellation of a call takes the compositions of all its children for nested ones. So that of an approval "
        "also cancels the composition that the target of its request plug has returned.",
        _cancels_composition_of_request,
        "flows",
        358,
    ),
    KnownFault(
        "result waits behind inputs",
        "The result of a composition returns through the queue of its task. So it waits behind the inputs that the rate of "
        "the task, or its back-pressure, holds back.",
        causes.waits_behind_inputs,
        "workers",
        289,
    ),
    KnownFault(
        "task that calls itself waits for its own queue",
        "A call stays unacknowledged while its steps wait for room. If they go to the full queue of its own task, such calls "
        "fill the prefetch, and nobody empties that queue. `plan` accepts the limit.",
        causes.is_cycle_of_full_queues,
        "workers",
        30,
    ),
    KnownFault(
        "two copies of a message run",
        "After a crash between publishing and acknowledging, the outputs are published again as repeats. The original is "
        "neither looked up nor leased, so two workers can each run one copy, although neither has crashed.",
        lambda violation, _: violation.law == crashes.TWO_COPIES,
        "workers",
        53,
    ),
    KnownFault(
        "slow rate starves held calls",
        "A held call that has waited in its worker for half a lease is given back, and uses the token of the rate for that. "
        "So if a worker gets less than one token in 30 seconds, it takes and gives back the same call for ever.",
        causes.has_slow_rate_for_held_calls,
        "workers",
        293,
    ),
    KnownFault(
        "limit forgets its rate",
        "A held call that is taken again counts twice for the rate of its partition. The next start is then so late that "
        "`read_places` takes it for a clock that was set back, and lets the next call start at once.",
        lambda violation, _: violation.law == crashes.TAKEN_AGAIN,
        "workers",
        41,
    ),
)


def fault_of(violation: Violation, flow: Flow) -> KnownFault | None:
    """Return the first fault that explains a violation."""
    return next((fault for fault in FAULTS if fault.explains(violation, flow)), None)


def shown(outcome: Outcome) -> set[str]:
    """Return the names of the known faults that a flow has shown."""
    faults = (fault_of(violation, outcome.flow) for violation in outcome.violations)
    return {fault.name for fault in faults if fault}


def unexplained(outcome: Outcome) -> list[Violation]:
    return [item for item in outcome.violations if fault_of(item, outcome.flow) is None]
