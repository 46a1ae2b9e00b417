"""The records of a flow agree with the ledger, and with each other: see docs/reference/records.md."""

from collections import defaultdict
from collections.abc import Iterator
from datetime import timedelta
from itertools import pairwise

from flowctl.model.calls.calls import Call
from flowctl.model.states import TERMINAL, CallStatus
from tests.simulation.functions import Attempt, called_at
from tests.simulation.graph import Node
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.records import Records
from tests.simulation.trial import Trial

_TICKS = timedelta(milliseconds=1)
"""By so much, two readings of the clock may be in the wrong order."""


class RecordLaws:
    def __init__(self, trial: Trial, expected: Expected, records: Records) -> None:
        self._trial = trial
        self._flow = trial.flow
        self._expected = expected
        self._records = records
        self._attempts: dict[str, list[Attempt]] = defaultdict(list)
        for attempt in trial.ledger.read():
            self._attempts[attempt.call].append(attempt)

    def violations(self) -> Iterator[Violation]:
        records = self._records
        for call_id, attempts in self._attempts.items():
            node = self._flow.nodes[attempts[0].socket]
            if call_id in records.calls:
                call = records.calls[call_id]
                yield from unmet("record", call, self._of_function(call, node, attempts))
            elif node.records_all:
                yield Violation("call has no record", f"{node.name} <- {attempts[0].input}")
        for call in records.calls.values():
            yield from unmet("record", call, self._of_any(call))
            yield from unmet("record", call, self._of_failure(call))
            yield from unmet("record", call, self._of_origin(call))

    def _of_function(self, call: Call, node: Node, attempts: list[Attempt]) -> Claims:
        first, last = attempts[0], attempts[-1]
        yield "socket", self._records.nodes.get(call.id) is node
        yield "run", call.run_id == last.run
        yield "parent", call.parent == last.parent
        yield "due time", last.is_scheduled == bool(self._flow.scheduled)
        if not node.records_all:
            return
        if call.status is CallStatus.CANCELLED or node.diverges:
            return
        yield "attempt", call.attempt == last.number
        lost = [own for own in self._trial.ledger.lost() if own.call == call.id]
        yield "first attempt", first.number == 1 or call.replays or lost
        yield "worker", call.worker and call.agent
        yield "version", call.version

        # A worker that has only looked dead may still be the first to record the call.
        recorded = [last, *lost] if call.id in self._trial.looked_dead else [last]
        yield "start", any(self._has_start_of(call, own) for own in recorded)
        earliest_end = min(own.end for own in recorded) - self._trial.slack
        yield "end", call.finished_at and call.finished_at.timestamp() > earliest_end
        yield "duration", call.duration is not None
        if node.kind in ("task", "generator", "listing", "chooser") and "wait" not in node.keys:
            yield "input", self._records.inputs.get(call.id) == last.input or node.cleans_up
        if not last.succeeded:
            yield "status", call.status is CallStatus.FAILED
            yield "failure", call.failure and call.failure.message == last.input
        elif not (node.composes or node.role == "reraises"):
            yield "status", call.status is CallStatus.FINISHED
            yield from self._of_result(call, node, last)

    def _of_result(self, call: Call, node: Node, last: Attempt) -> Claims:
        yield "failure", call.failure is None
        if node.kind == "task":
            yield "result", self._records.results.get(call.id) == last.outputs[0]
            yield "size", node.padding < call.size < node.padding + 1000

    def _has_start_of(self, call: Call, attempt: Attempt) -> bool:
        trial = self._trial
        began = called_at(attempt, trial.ledger.read()) if attempt.batch > 1 else attempt.start
        return bool(call.started_at and abs(call.started_at.timestamp() - began) < trial.slack)

    def _of_any(self, call: Call) -> Claims:
        node = self._records.nodes.get(call.id)
        times = [call.sent_at, call.received_at, call.started_at, call.finished_at]
        known = [time for time in times if time]
        yield "order of times", all(early < late + _TICKS for early, late in pairwise(known))
        if call.id in self._attempts and (call.canvas or not call.parent):
            yield "time of the send", call.sent_at
        yield "end", bool(call.finished_at) == (call.status in TERMINAL)
        may_wait = call.status is CallStatus.WAITING and self._expected.may_wait
        yield "open at rest", call.status in TERMINAL or may_wait
        has_lost = call.status in (CallStatus.FAILED, CallStatus.CANCELLED)
        if call.status is CallStatus.FINISHED:
            yield "failure", call.failure is None
            yield "receipt", call.received_at and call.started_at
        if has_lost:
            yield "result", call.id not in self._records.results and not call.size
        if node and call.id in self._records.results and node.composes:
            yield "result", (node.name, self._records.results[call.id]) in self._expected.results
        if node and node.composes and call.status is CallStatus.FINISHED:
            yield "missing result", call.id in self._records.results or call.may_be_replaced_round
        if node and call.status in TERMINAL and not self._trial.is_repaired:
            yield from self._of_outputs(call, node)

    def _of_outputs(self, call: Call, node: Node) -> Claims:
        """Each output starts a call, except those that only tell a gather or join of an end."""
        children = self._records.children(call)
        if not (node.commits or node.called):
            yield "outputs", call.outputs >= sum(not child.is_omitted for child in children)
        has_collectors = any(plug.gather or plug.argument for plug in self._flow.plugs)
        if self._flow.records_all and not (has_collectors or node.called):
            yield "outputs", call.outputs <= len(children)

    def _of_failure(self, call: Call) -> Claims:
        failure = call.failure
        if call.status is not CallStatus.FAILED:
            return
        yield "failure", failure
        if not failure:
            return
        if call.fails_with_step:
            step = self._records.calls.get(call.failed_step)
            yield "failed step", not call.failed_step or (step and step.run_id == call.run_id)
            return
        if call.id in self._attempts and not self._attempts[call.id][-1].succeeded:
            place = (failure.socket, failure.call_id, failure.run_id, failure.worker)
            yield "place of the failure", place == (call.socket, call.id, call.run_id, call.worker)
            yield "attempt of the failure", failure.attempt == call.attempt
            # The ledger omits an attempt that diverges, which raises no exception.
            yield "traceback", failure.type in failure.traceback or failure.type == "diverged"
            last = self._attempts[call.id][-1]
            if not (call.canvas or self._flow.nodes[last.socket].records_failed_inputs):
                yield "payload despite track", failure.input is None and not call.output
            elif "~" not in last.input and not last.input.startswith("!"):
                yield "input of the failure", failure.input is not None

    def _of_origin(self, call: Call) -> Claims:
        """The parent and the plug of a call are those of the recipe."""
        records = self._records
        node, source = records.nodes.get(call.id), records.nodes.get(call.parent)
        parent = records.calls.get(call.parent)
        if self._flow.records_all:
            yield "missing parent", parent or not call.parent
        yield "first call", bool(call.parent or call.replays) != (call.id == call.run_id)
        if parent:
            yield "run", parent.run_id == call.run_id
        if node and node.is_step:
            yield "step", call.canvas and not call.plug
        if source and call.plug and call.id in self._attempts and node.parameters == ("x",):
            entering = self._flow.entering(node.name)
            yield "plug", any(plug.source == source.name or plug.gather for plug in entering)
