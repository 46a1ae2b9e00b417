"""Each wait lasts as long as its rule says, and no longer.

In a local run, functions take no time, so a call that no rule holds back starts when its message is sent. `key_laws.py`
has the lower bounds that also hold on daemons.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus
from tests.simulation.compositions import StepCall
from tests.simulation.expressions import DEADLINE, DELAY
from tests.simulation.functions import POLL_INTERVAL, SEND_OPTIONS, Attempt
from tests.simulation.graph import Flow, Node, Plug
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.recipes import PROCESSOR_RATE
from tests.simulation.records import Records
from tests.simulation.trial import Trial

_JITTER = 0.5
_CAP = 300.0
_SCHEDULER = 6.0
"""Seconds within which the scheduler ends a wait."""


class TimeLaws:
    def __init__(self, trial: Trial, expected: Expected, records: Records) -> None:
        self._trial = trial
        self._flow = trial.flow
        self._records = records
        self._seconds = trial.layout.durations
        self._attempts = trial.ledger.read()
        self._steps = identifiable_steps(expected)
        self._is_punctual = not (trial.outages or _can_stop(trial.flow))

    def violations(self) -> Iterator[Violation]:
        for call_id, node in self._records.nodes.items():
            call = self._records.calls[call_id]
            attempts = [attempt for attempt in self._attempts if attempt.call == call_id]
            if attempts:
                yield from unmet("time", call, self._of_start(call, node, attempts[0]))
                yield from unmet("time", call, self._of_retries(node, attempts))
            yield from unmet("time", call, self._of_timeout(call, node))

    def _lasts(self, name: str, seconds: float, least: float, spare: float | None) -> Claims:
        """`spare` is None if the call may also have waited for something else."""
        slack = self._trial.slack
        yield f"{name} is too short", seconds > least - slack
        if spare is not None and self._is_punctual:
            yield f"{name} is too long", seconds < least + spare + slack

    def _spare(self, node: Node, seconds: float = 0.0) -> float | None:
        is_held = {"limit", "fair", "debounce", "batch", "rate"} & node.keys.keys()
        return None if is_held or self._flow.cluster else seconds + self._shared_rate(node)

    def _shared_rate(self, node: Node) -> float:
        """Return the seconds in which the rate of a processor lets all its calls start."""
        if node.processor != "rated":
            return 0.0

        nodes = self._flow.nodes
        return sum(nodes[a.socket].processor == "rated" for a in self._attempts) / PROCESSOR_RATE

    def _of_start(self, call: Call, node: Node, first: Attempt) -> Claims:
        spare = self._spare(node)
        if call.canvas:
            if step := self._steps.get((node.name, first.input)):
                waited = first.start - call.sent_at.timestamp()
                yield from self._lasts("the delay of a step", waited, step.delays * DELAY, spare)
            return
        parent = self._records.calls.get(call.parent)
        entering = self._flow.entering(node.name)
        if len(entering) != 1 or entering[0].gather:
            return
        (plug,) = entering
        if plug.on == "send" and call.sent_at:
            waited = first.start - call.sent_at.timestamp()
            delay = SEND_OPTIONS["delay"] if "delay" in plug.options else 0
            yield from self._lasts("the delay of a send", waited, delay, spare)
        elif parent and plug.on in ("result", "error", "reject") and not self._streams(plug):
            waited = first.start - parent.finished_at.timestamp()
            yield from self._lasts("the wait behind a plug", waited, self._delay(plug), spare)

    def _streams(self, plug: Plug) -> bool:
        return self._flow.nodes[plug.source].is_stream

    def _delay(self, plug: Plug) -> float:
        """The drawn times of `until` have passed."""
        delay = plug.keys.get("delay", {})
        return self._seconds[delay["duration"]] if delay and "until" not in delay else 0.0

    def _of_retries(self, node: Node, attempts: list[Attempt]) -> Claims:
        rule = node.keys.get("retry", {})
        if not rule:
            return
        for earlier, later in pairwise(attempts):
            cap = self._seconds["backoff"] if "cap" in rule else _CAP
            pause = min(cap, self._seconds["backoff"] * 2 ** (earlier.number - 1))
            spare = self._spare(node, min(_JITTER, cap - pause))
            yield from self._lasts("a backoff", later.start - earlier.end, pause, spare)

    def _of_timeout(self, call: Call, node: Node) -> Claims:
        kind = call.failure.type if call.failure and not call.fails_with_step else ""
        if not (call.received_at and call.finished_at):
            return
        waited = (call.finished_at - call.received_at).total_seconds()
        if kind == "timeout" and node.kind == "approval":
            yield from self._lasts("an approval", waited, self._seconds["decision"], _SCHEDULER)
        elif kind == "join_timeout" and not node.called:
            yield from self._lasts("a join", waited, self._seconds["partner"], _SCHEDULER)
        if node.role == "polls" and call.status is CallStatus.CANCELLED:
            yield "polls", call.attempt <= DEADLINE // POLL_INTERVAL + 2
        if kind == "deadline" and node.composes:
            yield from self._lasts("a deadline", waited, DEADLINE, None)


def identifiable_steps(expected: Expected) -> dict[tuple[str, str], StepCall]:
    """Return the steps that no other call equals, by their socket and input."""
    steps = [step for own in expected.compositions for step in own.steps.values()]
    places = Counter(step.entry for step in steps)
    return {step.entry: step for step in steps if places[step.entry] == 1 and step.node.is_step}


def _can_stop(flow: Flow) -> bool:
    """Return whether workers may pause, or full queues hold work back."""
    owners = (*flow.nodes.values(), *flow.plugs)
    return any("queue" in own.keys for own in owners) or any(send.expires for send in flow.sends)
