"""The faults of the engine that the simulation finds, until they are repaired.

The laws state the right behaviour. An entry here explains the violations that one understood fault causes, and no others:
the tests of seeds accept them, and `make simulate` counts them under the name of the fault. The seed of each entry must
still show its fault, so a repair of the engine must delete the entry.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.simulation import influence
from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.interpreter import Interpreter
from tests.simulation.laws import Violation
from tests.simulation.long_loops import has_long_loop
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
    targets = [
        plug.target
        for plug in flow.plugs
        if plug.on == "request" and "cancel" in flow.nodes[plug.source].table
    ]
    is_loss = violation.law.startswith(("missing call", "number of failures"))
    return is_loss and any(flow.nodes[name].composes for name in targets)


def _purges_result(violation: Violation, flow: Flow) -> bool:
    return violation.law == "purge takes what is no input" and flow.nodes[violation.detail].composes


def _misses_nested_composition(violation: Violation, flow: Flow) -> bool:
    if not violation.law.endswith("step after its cancellation") or "its run" in violation.detail:
        return False
    step, _, cancelled = violation.detail.split()[:3]
    return any(step in flow.nodes[name].called for name in influence.steps_of(flow, cancelled))


def _overflows_in_long_loop(violation: Violation, flow: Flow) -> bool:
    return violation.law == "exception (RecursionError)" and has_long_loop(flow)


FAULTS: tuple[KnownFault, ...] = (
    KnownFault(
        "long loop cannot be retried",
        "Each round of a loop is a canvas inside that of the round before, and a retry recurses through them. After a "
        "failure some hundred rounds deep, `errors retry --all` dies of `RecursionError`.",
        _overflows_in_long_loop,
        "flows",
        3073,
    ),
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
        "two copies of a message run",
        "After a crash between publishing and acknowledging, the outputs are published again as repeats. The original is "
        "neither looked up nor leased, so two workers can each run one copy, although neither has crashed.",
        lambda violation, _: violation.law == crashes.TWO_COPIES,
        "workers",
        488,
    ),
    KnownFault(
        "result waits in the queue of inputs",
        "The result of a composition returns through the queue of its task. So it waits behind the inputs that the rate of "
        "the task, or its back-pressure, holds back. If that queue and that of a step are full, both wait for ever.",
        causes.result_waits_in_queue,
        "workers",
        289,
    ),
    KnownFault(
    ),
    KnownFault(
        "purge takes the result of a composition",
        "The result returns through the input queue of the task, so a purge of its inputs also ends work that is done.",
        _purges_result,
        "disturbances",
        8,
    ),
    KnownFault(
        "nested composition outlives its cancellation",
        "A cancellation lists the nested compositions of that moment. A step that is just ending starts another one.",
        _misses_nested_composition,
        "disturbances",
        139,
    ),
    KnownFault(
        "failed composition cannot be cancelled",
        "Its record is closed at the first failed step, so `cancel` refuses it while its other branches continue.",
        lambda violation, _: violation.law == "step of a composition that cannot be cancelled",
        "disturbances",
        111,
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
