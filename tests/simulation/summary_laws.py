"""What `ls runs`, `wait run`, `find`, `errors` and `status` report at rest agrees with the records and the interpreter.

`record_laws.py` ties those records to the ledger.
"""

from collections import Counter
from collections.abc import Iterator

from flowctl.model.calls.calls import Call
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.runs import RunStatus
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.run_summaries import RunSummary
from tests.simulation.compositions import Composition
from tests.simulation.influence import behind_joins
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.records import Records
from tests.simulation.trial import Trial

_SENTENCES = {"done": " is done", "partial": " is partial: ", "cancelled": " cancelled"}


class SummaryLaws:
    def __init__(self, trial: Trial, expected: Expected, records: Records) -> None:
        self._trial = trial
        self._flow = trial.flow
        self._expected = expected
        self._records = records
        retried = {call.replays for call in records.calls.values()}
        self._latest = [call for call in records.calls.values() if call.id not in retried]
        self._failed = [call for call in self._latest if _is_own_failure(call)]

    def violations(self) -> Iterator[Violation]:
        records = self._records
        for run, summary in records.summaries.items():
            yield from unmet("run summary", summary, self._of_counts(summary))
            yield from unmet("run summary", summary, _of_status(summary))
            yield from unmet("`wait run`", records.sentences[run], self._of_sentence(summary))
            yield from unmet("`find`", records.found[run], self._of_found(summary))
        yield from unmet("progress", list(records.summaries.values()), self._of_parts())
        yield from unmet("`errors`", records.errors, self._of_errors())
        for call in self._failed:
            yield from unmet("failure", call, self._of_failure(call))
        for call_id, letter in records.letters.items():
            yield from unmet("dead letter", (letter.id, letter.reason), self._of_letter(call_id))

    def _of_counts(self, summary: RunSummary) -> Claims:
        own = [call for call in self._latest if call.run_id == summary.id]
        lost = [call for call in own if call.status in (CallStatus.FAILED, CallStatus.CANCELLED)]
        lost = [call for call in lost if not call.fails_with_step and _type(call) != "skipped"]
        uncaught = [call for call in lost if not call.is_caught]
        cancelled = [call for call in uncaught if call.status is CallStatus.CANCELLED]
        yield "finished", summary.finished == sum(c.status is CallStatus.FINISHED for c in own)
        failed = len(uncaught) - len(cancelled)
        yield "failed", summary.failed == failed
        yield "omitted", summary.omitted == sum(call.is_omitted for call in cancelled)
        steps = [call for call in lost if call.id in self._records.nodes]
        yield "caught", summary.caught == sum(call.is_caught for call in steps)
        shown = [c for c in cancelled if not c.is_omitted and (c.failure or c in steps)]
        yield "cancelled", summary.cancelled == len(shown)
        waiting = sum(call.status is CallStatus.WAITING for call in own)
        yield "waiting", summary.waiting == ({"join": waiting} if waiting else {})

    def _of_sentence(self, summary: RunSummary) -> Claims:
        sentence = self._records.sentences[summary.id]
        if not summary.has_ended:
            names_values = bool(summary.waiting) and " waiting for other values at " in sentence
            yield "wait", names_values or "a gather or join waits for call" in sentence
        elif summary.omitted:
            yield "partial", " is partial: " in sentence
        elif summary.failed:
            yield "failed", f" is over: {summary.failed} call" in sentence and " failed" in sentence
        else:
            yield summary.status, _SENTENCES[summary.status] in sentence
        if summary.status == "done":
            yield "caught", (f"({summary.caught} failure" in sentence) == bool(summary.caught)

    def _of_found(self, summary: RunSummary) -> Claims:
        records = self._records
        found = records.found[summary.id]
        first = records.calls.get(summary.id)
        yield "calls", found.calls == len(records.of_run(summary.id))
        yield "order", found.status is min((p.status for p in found.places), key=[*RunStatus].index)
        if first:
            yield "first call", (found.socket, found.began_at) == (first.socket, first.sent_at)
        if not behind_joins(self._flow):  # which may continue it in another run
            status = "failed" if found.status is RunStatus.DEAD else found.status
            yield "status", status == summary.status
        places = {place.call: place for place in found.places}
        for call in self._failed:
            if call.run_id == summary.id:
                status = RunStatus.DEAD if call.id in records.letters else RunStatus.FAILED
                yield "failure", call.id in places and places[call.id].status is status
                yield "reason", call.id in places and call.failure.message in places[call.id].detail
        own = Counter(
            p.status for p in found.places if p.call in {c.id for c in records.of_run(summary.id)}
        )
        yield "failures", own[RunStatus.DEAD] + own[RunStatus.FAILED] == summary.failed
        yield "omitted", own[RunStatus.PARTIAL] == summary.omitted
        yield "cancelled", own[RunStatus.CANCELLED] == summary.cancelled
        yield "waiting", own[RunStatus.JOIN] >= summary.waiting.get("join", 0)

    def _of_parts(self) -> Claims:
        """The progress of all runs together is that of the interpreter, unless a race may have dropped a branch."""
        compositions = self._expected.compositions
        found: Counter[tuple[str, str]] = Counter()
        for summary in self._records.summaries.values():
            for socket, parts in summary.parts.items():
                yield "bounds", parts.failed <= parts.done <= parts.total
                name = self._trial.name_of(socket)
                found += Counter({(name, key): count for key, count in vars(parts).items()})
        if all(map(_is_certain, compositions)):
            required: Counter[tuple[str, str]] = Counter()
            for branch in (b for own in compositions for b in own.branches.values() if b.task):
                required[branch.task, "total"] += 1
                required[branch.task, "done"] += branch.is_done
                required[branch.task, "failed"] += branch.has_failed
            yield "parts", found == +required

    def _of_errors(self) -> Claims:
        records = self._records
        listed = Counter({(g.socket, g.type): g.calls for g in records.errors if g.calls})
        yield "groups", listed == Counter((call.socket, _type(call)) for call in self._failed)
        failed = {call.id for call in self._failed}
        yield "retriable", all(own in failed or own in records.letters for own in records.retriable)
        yield "unhandled", records.unhandled <= failed - records.letters.keys()

    def _of_failure(self, call: Call) -> Claims:
        """No failure is without a way to continue, or something that tells a person of it."""
        records = self._records
        node = records.nodes.get(call.id)
        is_handled = node and not call.canvas and self._flow.leaving(node.name, "error")
        is_retriable = _type(call) in ("DrawnError", "expired", "schema", "timeout")
        if is_retriable and node is None and call.id == call.run_id:
            # A composition that a program has sent, whose handler has passed the failure on.
            yield "silent", call.id in records.unhandled
        elif is_retriable and not call.canvas:
            yield "no dead letter", is_handled or call.id in records.letters or node.called
            yield "not retriable", call.id in records.retriable or node.called
            yield "warning", (call.id in records.warned) == bool(is_handled) or node.called
        is_awaited = any(plug.gather or plug.argument for plug in self._flow.plugs)
        if is_handled and _type(call) == "DrawnError" and not is_awaited:
            yield "dead letter", call.id not in records.letters
        has_error_plugs = any(plug.on == "error" for plug in self._flow.plugs)
        if _type(call) == "deadline" and not has_error_plugs:
            yield (
                "silent",
                call.id in records.unhandled or call.canvas or self._has_listed_step(call),
            )
        if not has_error_plugs:
            yield "warning", call.id not in records.warned

    def _has_listed_step(self, call: Call) -> bool:
        """Return whether `status` lists a step, or its dead letter, in place of the composition."""
        records = self._records
        canvas = call.parent if call.socket.endswith(".complete") else call.id
        for listed in records.unhandled | (records.letters.keys() & records.calls.keys()):
            step = records.calls[listed]
            while pointer := read_pointer(step.canvas):
                if pointer.canvas == canvas:
                    return True
                step = records.calls[pointer.canvas]
        return False

    def _of_letter(self, call_id: str) -> Claims:
        letter = self._records.letters[call_id]
        call = self._records.calls.get(call_id)
        yield "origin", letter.origin
        yield "expiry", letter.expires is None or letter.reason == "expired"
        if call:
            yield "status", call.status is CallStatus.FAILED and not call.is_caught
            yield "reason", letter.reason.startswith(_type(call))
            yield "attempt", letter.attempt == call.attempt


def _of_status(summary: RunSummary) -> Claims:
    """At rest, a run has ended or waits in a gather or join."""
    ends = (
        ("failed", summary.failed),
        ("partial", summary.omitted),
        ("cancelled", summary.cancelled),
    )
    end = next((status for status, count in ends if count), "done")
    yield "status", summary.status == (end if summary.has_ended else "join")
    yield "reason", bool(summary.reason) != summary.has_ended
    if summary.waiting:
        yield "end", not summary.has_ended
        yield "reason", " waiting for other values at " in summary.reason
    elif not summary.has_ended:
        yield "reason", "a gather or join waits for call" in summary.reason


def _type(call: Call) -> str:
    return call.failure.type if call.failure else ""


def _is_own_failure(call: Call) -> bool:
    return call.status is CallStatus.FAILED and not (call.fails_with_step or call.is_caught)


def _is_certain(composition: Composition) -> bool:
    return all(
        step.is_certain and step.failure != "deadline" for step in composition.steps.values()
    )
