"""The events of a call agree with the ledger and with its record: "Events" of docs/reference/records.md."""

from collections import Counter
from collections.abc import Iterator
from datetime import datetime

from flowctl.model.calls.calls import Call
from flowctl.model.calls.dropped_sends import DROPPED_SENDS
from flowctl.model.cluster.event_documents import EventDocument
from flowctl.model.states import CallStatus
from tests.simulation import values
from tests.simulation.functions import Attempt
from tests.simulation.graph import Node
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.records import Records
from tests.simulation.trial import Trial

_EXPIRED_AT_BROKER = "expired: it waited in"


class EventLaws:
    def __init__(self, trial: Trial, _expected: Expected, records: Records) -> None:
        self._trial = trial
        self._flow = trial.flow
        self._records = records
        self._attempts = trial.ledger.read()
        self._repeated = {attempt.call for attempt in trial.ledger.lost()}
        sends = zip(trial.runs, trial.flow.sends, strict=False)
        self._traces = {run: values.trace_of(send.number) for run, send in sends}

    def violations(self) -> Iterator[Violation]:
        for call_id, node in self._records.nodes.items():
            call = self._records.calls[call_id]
            attempts = [attempt for attempt in self._attempts if attempt.call == call_id]
            if node.records_all:
                yield from unmet("documents", call, self._of_documents(call, node))
                yield from unmet("events", call, self._of_outcome(call, node))
            is_whole = call.status is not CallStatus.CANCELLED and call_id not in self._repeated
            if node.records_all and attempts and is_whole and not node.diverges:
                yield from unmet("documents", call, self._of_attempts(call, node, attempts))
                yield from unmet("events", call, self._of_retries(call, node, attempts))

    def _documents(self, call: Call, action: str) -> list[EventDocument]:
        own = self._records.documents.get(call.id, ())
        return [document for document in own if document["action"] == action]

    def _actions(self, call: Call) -> Counter[str]:
        return Counter(event.action for event in self._records.events.get(call.id, ()))

    def _of_documents(self, call: Call, node: Node) -> Claims:
        for document in self._records.documents.get(call.id, ()):
            place = (document["run"], document["parent"], document["replays"])
            yield "place", place == (call.run_id, call.parent, call.replays)
        for end in self._documents(call, "postrun"):
            yield (
                "poll",
                end.get("poll", False) == (node.role == "polls" and end["status"] == "retrying"),
            )
            yield "error", bool(end["error"]) == (end["status"] != "finished")
        for last in self._documents(call, "postrun")[-1:]:
            if last["status"] == call.status and not node.called:
                yield "caught", last.get("caught", False) == call.is_caught
                yield "size", last["size"] == call.size
                yield "end", datetime.fromisoformat(last["at"]) == call.finished_at

    def _of_attempts(self, call: Call, node: Node, attempts: list[Attempt]) -> Claims:
        """Each attempt produces `received`, `prerun` and `postrun` once."""
        ends = self._documents(call, "postrun")
        started = [end for end in ends if not end["error"].startswith("expired")]
        yield "ends", [end["attempt"] for end in started] == [own.number for own in attempts]
        if not self._trial.outages:
            yield "starts", len(self._documents(call, "prerun")) == len(ends)
            yield "receipts", len(self._documents(call, "received")) == len(ends)
        for end, attempt in zip(started, attempts, strict=False):
            yield "status", (end["status"] == "finished") == attempt.succeeded
            yield "trace", end["traceparent"] == self._traces.get(call.run_id, "")
            seconds = datetime.fromisoformat(end["at"]).timestamp() - attempt.end
            # The ledger has the members of a batch in turn, but they end together.
            slack = self._trial.slack * attempt.batch
            yield "time", abs(seconds) < slack or node.composes  # it adds real time

    def _of_outcome(self, call: Call, node: Node) -> Claims:
        actions = self._actions(call)
        is_own = call.status is CallStatus.FAILED and not (call.fails_with_step or node.called)
        yield "failed", actions["failed"] or not is_own
        for event in self._records.events.get(call.id, ()):
            yield "run", event.run_id == call.run_id or event.action == "sent"
            yield "network", event.network
        is_separate = call.id == call.run_id and self._is_sent_to(node)
        yield "sent", bool(actions["sent"]) == is_separate

    def _is_sent_to(self, node: Node) -> bool:
        return any(plug.on == "send" for plug in self._flow.entering(node.name))

    def _of_retries(self, call: Call, node: Node, attempts: list[Attempt]) -> Claims:
        actions = self._actions(call)
        statuses = Counter(end["status"] for end in self._documents(call, "postrun"))
        yield "retried", actions["retried"] == statuses["retrying"]
        if not node.called:
            # A message that expires at the broker fails its call without an attempt.
            events = self._records.events.get(call.id, ())
            expiries = sum(event.note.startswith(_EXPIRED_AT_BROKER) for event in events)
            yield "failed", actions["failed"] == statuses["failed"] + expiries
        drops = bool(self._flow.leaving(node.name, "send")) and not node.commits
        failures = sum(not attempt.succeeded for attempt in attempts)
        yield "dropped sends", actions[DROPPED_SENDS] == (failures if drops else 0)
