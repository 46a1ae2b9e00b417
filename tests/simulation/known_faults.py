"""The faults of the engine that the simulation finds, until they are repaired.

The laws state the right behaviour. An entry here explains the violations that one understood fault causes, and no others:
the tests of seeds accept them, and `make simulate` counts them under the name of the fault. The seed of each entry must
still show its fault, so a repair of the engine must delete the entry.
"""

from __future__ import annotations

import re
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


def _late_socket(violation: Violation) -> str:
    """Return the socket that ran after its run was reported as ended; empty for other laws."""
    is_early = violation.law.endswith("run is reported as ended too early")
    is_overlap = violation.law == "run starts before the previous one has ended"
    return violation.detail.split()[0] if is_early or is_overlap else ""


def _overlooks_steps(violation: Violation, flow: Flow) -> bool:
    steps = {step for node in flow.nodes.values() for step in node.called}
    requested = [
        plug.target for plug in flow.plugs if plug.on == "request" and plug.source in steps
    ]
    has_loss = violation.law.startswith("run starts") or re.search(
        "fail|dead|cancel", violation.detail
    )
    return bool(has_loss) and _late_socket(violation) in steps | influence.behind(flow, requested)


def _forgets_outputs_at_retry(violation: Violation, flow: Flow) -> bool:
    sends_when_failing = any(p.on == "error" or p.gather or p.argument for p in flow.plugs)
    return violation.law == "after retry: run is reported as ended too early" and sends_when_failing


def _forgets_request(violation: Violation, flow: Flow) -> bool:
    has_request = any(plug.on == "request" for plug in flow.plugs)
    has_purge = any(name == "purge" for _, name in flow.disturbances)
    follows_purge = "purged" in violation.detail or violation.law.startswith("after retry")
    return bool(_late_socket(violation)) and has_request and has_purge and follows_purge


def _overlooks_delayed_link(violation: Violation, flow: Flow) -> bool:
    targets = [plug.target for plug in flow.plugs if flow.is_link(plug) and "delay" in plug.keys]
    return _late_socket(violation) in influence.behind(flow, targets)


def _overlooks_notice(violation: Violation, flow: Flow) -> bool:
    """Return whether the late socket depends on a gather or join, before which a branch can end."""
    can_end = (
        n for n in flow.nodes.values() if n.failures or n.kind != "task" or n.cancels or n.composes
    )
    ends = flow.nodes.values() if flow.disturbances else can_end
    plugs = flow.reach(plug for node in ends for plug in flow.leaving(node.name))
    collectors = [plug.target for plug in plugs if plug.gather or plug.argument]
    return _late_socket(violation) in influence.behind(flow, collectors)


def _overlooks_empty_map(violation: Violation, flow: Flow) -> bool:
    nodes = flow.nodes.values()
    empty = [n.name for n in nodes if any(p.form == "map" and not p.size for p in n.parts)]
    return _late_socket(violation) in influence.behind(flow, (), empty)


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
        "run ends beside a failed step",
        "The end of a run is guessed from the queues of plugs. Once a composition has failed, nothing shows the steps that "
        "its other branches have queued, so the run counts as ended after 3.5 seconds.",
        _overlooks_steps,
        "flows",
        2,
    ),
    KnownFault(
        "run ends early after a retry",
        "The end of a run is guessed from the number of outputs of its calls. A retry resets that of the failed call, whose "
        "messages to error plugs, gathers and joins still count as arrived, and so hide as many queued calls.",
        _forgets_outputs_at_retry,
        "flows",
        7,
    ),
    KnownFault(
        "run ends early after the purge of an approval",
        "The purge resets the number of outputs of the approval, whose request still counts as arrived.",
        _forgets_request,
        "disturbances",
        27,
    ),
    KnownFault(
        "run ends before a delayed call in another network",
        "Such a call has no record while it waits, and the guess of the end of a run does not read timers.",
        _overlooks_delayed_link,
        "flows",
        94,
    ),
    KnownFault(
        "run ends before a gather or join",
        "A call that ends a branch, such as an empty generator, notifies the gather or join behind it directly. The guess "
        "of the end of a run reads only the queues of the call's own plugs, and gives that notice up after 3.5 seconds.",
        _overlooks_notice,
        "flows",
        83,
    ),
    KnownFault(
        "run ends before the result of an empty map",
        "The result of a composition returns through the queue of its task. The guess of the end of a run reads that queue "
        "only if a first step is on record.",
        _overlooks_empty_map,
        "flows",
        204,
    ),
    KnownFault(
        "gc forgets a run whose calls are queued",
        "Retention keeps the first call of a run, with its key and tags, only for calls that are open on record.",
        lambda violation, _: (
            violation.law.endswith("gc deletes the first call of an open run")
            and violation.detail.endswith("no call was open on record")
        ),
        "histories",
        8,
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
    KnownFault(
        "run ends while a worker holds its message",
        "The end of a run is guessed from the depths of queues, and those of RabbitMQ omit the messages that a worker holds.",
        causes.depends_on_hidden_deliveries,
        "workers",
        263,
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
