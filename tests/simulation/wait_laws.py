"""While a run is open, its summary and `find` name the reasons for which its calls wait.

At drawn steps of a local run, they are compared with the lists of approvals, held calls and delayed messages.
"""

from collections import Counter
from random import Random
from typing import TYPE_CHECKING

from flowctl.errors import NotFound
from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Match
from flowctl.portable.tasks.run_summaries import RunSummary
from flowctl.services.calls import approvals, run_summaries
from flowctl.services.queues import queues
from flowctl.services.runs import found_runs
from flowctl.services.runs.run_progress import RunProgress
from flowctl.services.waits import waits
from tests.simulation import influence
from tests.simulation.laws import Claims, Violation, unmet
from tests.simulation.trial import Trial

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

_MOST_LOOKS = 6
_ALL = 1_000_000
_OF_HELD = {
    HoldReason.RETRY: "retrying",
    HoldReason.LIMIT: "held",
    HoldReason.FAIR: "held",
    HoldReason.DEBOUNCE: "held",
}
_WORDS = {
    "retrying": "waiting for a retry",
    "approval": "waiting for a decision",
    "held": "held",
    "delayed": "delayed",
}


class WaitLaws:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self.violations: list[Violation] = []
        self._runtime = runtime
        self._control = runtime.control
        self._trial = trial
        self._random = Random(f"waits/{trial.flow.seed}")
        flow = trial.flow
        # The lists also have the calls that are about to be dropped.
        can_drop = influence.unrepairable(flow) or any(n.cancels for n in flow.nodes.values())
        is_plain = flow.is_extended and flow.records_all and not (can_drop or flow.scheduled)
        self._looks = _MOST_LOOKS if runtime.is_local and is_plain else 0

    def after_step(self) -> bool:
        is_possible = self._looks and self._trial.runs and not self._trial.is_repaired
        if is_possible and not self._runtime.has_calls() and self._random.random() < 0.4:
            self._look(self._random.choice(self._trial.runs))
        return False

    def _look(self, run: str) -> None:
        try:
            summary = run_summaries.read(self._control, run)
        except NotFound:
            summary = run_summaries.without_record(self._control, run)
            self.violations += unmet("open run", summary, self._of_counts(summary))
            return
        if not summary.has_ended:
            self._looks -= 1
            self.violations += unmet("open run", summary, self._of_counts(summary))
            self.violations += unmet("open run", summary, self._of_views(summary))

    def _waiting(self, run: str) -> Counter[str]:
        control = self._control
        statuses = {}
        for queue in queues.model_queue_names(control):
            for page in control.store.timers.pages(queue, _ALL):
                for message in (message for message in page if message.run_id == run):
                    statuses[message.id] = "retrying" if message.attempt > 1 else "delayed"
        for held in waits.held_calls(control, HeldQuery(run_id=run)):
            if held.reason in _OF_HELD:
                statuses[held.message.id] = _OF_HELD[held.reason]
        pending = approvals.pending(control)
        statuses |= {approval.id: "approval" for approval in pending if approval.run_id == run}
        return Counter(statuses.values())

    def _of_counts(self, summary: RunSummary) -> Claims:
        listed = self._waiting(summary.id)
        for status, words in _WORDS.items():
            count = summary.waiting.get(status, 0)
            # No list has a retry that has entered its queue, or an approval that was just decided.
            yield status, count <= listed[status] or status in ("retrying", "approval")
            # A held call counts as running from the moment at which it has its place.
            yield status, count + summary.waiting.get("running", 0) >= listed[status]
            yield "reason", bool(count) == (words in summary.reason)
        if summary.waiting:
            first = next(status for status in RunStatus if status in summary.waiting)
            yield "status", summary.status in (first, "join")

    def _of_views(self, summary: RunSummary) -> Claims:
        control = self._control
        sentence = RunProgress(control, summary.id).check().sentence
        if summary.status != "join":
            yield "`wait run`", summary.reason in sentence
        is_composing = any(parts.done < parts.total for parts in summary.parts.values())
        if is_composing and summary.status in _WORDS and not summary.failed:
            yield "progress in `wait run`", run_summaries.describe_parts(summary.parts) in sentence
        found = found_runs.describe(control, Match(summary.id, "", "", control.clock.now()))
        places = {place.status for place in found.places}
        yield "`find`", places >= self._waiting(summary.id).keys() & summary.waiting.keys()
