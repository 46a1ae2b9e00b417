"""After the first rest, a user repeats each key twice with `restart_failed`, and then retries all failures.

In one flow of three, the user first replays the runs whose first calls have failed.
A key must start one new run if its first call has no result, and none if its run is open or done.
A replay of a failure that can be retried continues its run, and no repair leaves its failure listed.
Nothing of a replaced run may run again, and no failure is settled by two repairs.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import TYPE_CHECKING

from flowctl.client.values import payload
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import SendOptions
from flowctl.model.calls.repeats import Repeat
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, run_summaries
from flowctl.services.networks import sockets
from flowctl.services.records import send_warnings
from flowctl.services.repairs import failed_calls
from tests.simulation import programs, values
from tests.simulation.combined_grammar import draw_combined
from tests.simulation.compositions import Failed
from tests.simulation.graph import Flow, Send
from tests.simulation.interpreter import Interpreter
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial
from tests.simulation.unspecified import Unspecified
from tests.support.replays import replay as replay_by_id

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

ENDING = "restart keys"


def draw_failing(seed: int) -> Flow:
    """Return the first combined flow of a seed in which a composition with a key fails."""
    for attempt in count():
        flow = replace(draw_combined(seed + attempt * 10_007), seed=seed)
        keyed = {send.target for send in flow.sends if send.form == "twice"}
        with suppress(Unspecified):
            compositions = Interpreter(flow).run(flow.sends).compositions
            if any(
                own.node.name in keyed and isinstance(own.outcome, Failed) for own in compositions
            ):
                return flow
    raise AssertionError


def with_restarts(flow: Flow) -> Flow:
    return replace(flow, ending=ENDING)


class Restarts:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._runtime = runtime
        self._control = runtime.control
        self._trial = trial
        self.replaced: dict[str, str] = {}
        """The new runs, by those that they replace."""
        self._replayed: set[str] = set()

    def violations(self) -> Iterator[Violation]:
        trial = self._trial
        trial.repair()
        for run, send in trial.sends_by_run().items():
            if send.form == "twice" and self._control.store.traffic.calls.find([run]):
                yield from self._restart(run, send)
        before = len(trial.ledger.read())
        self._runtime.come_to_rest([trial])
        trial.repair_and_retry()
        self._runtime.come_to_rest([trial])
        for attempt in trial.ledger.read()[before:]:
            # A join may continue the run of any of its values, and a handler's sends survive.
            node = trial.flow.nodes[attempt.socket]
            if attempt.run in self.replaced and not (node.cleans_up or "join" in node.keys):
                yield Violation("a replaced run continues", attempt.socket)
            elif attempt.run == attempt.call and attempt.run in self._replayed:
                yield Violation("a replayed call is retried", attempt.socket)
        for new in self.replaced.values():
            if not self._control.store.traffic.runs.state(new):
                yield Violation("a restarted key sends nothing", new)

    def _restart(self, run: str, send: Send) -> Iterator[Violation]:
        summary = run_summaries.read(self._control, run)
        status = calls.find(self._control, run).status
        repeats = self._replay(run) if status is CallStatus.FAILED and summary.has_ended else []
        if any(repeat.is_retry for repeat in repeats):
            if {repeat.run_id for repeat in repeats} != {run}:
                yield Violation("a replay both continues a run and starts one", send.target)
            return

        replay = [repeat.id for repeat in repeats]
        warnings: list[str] = []
        ids = set()
        with send_warnings.shown_by(warnings.append):
            for _ in range(2):
                with suppress(Refused):  # the call was cancelled, and its run has not ended
                    ids.add(self._send(send))
        new = ids - {run, *replay}  # the key follows the work to its replay
        has_failed = summary.has_ended and status in (CallStatus.FAILED, CallStatus.CANCELLED)
        awaits_clean_up = any("cleans up" in warning for warning in warnings)
        repairs = self._control.store.traffic.settlements.of_calls([run])
        has_started = any(attempt.call == run for attempt in self._trial.ledger.read())
        is_free = status is CallStatus.CANCELLED and not has_started  # as for any other send
        if not is_free and {row.successor for row in repairs if row.has_new_call} != {
            *new,
            *replay,
        }:
            yield Violation("a repair is not on record", f"{send.target}: {repairs}")
        if replay:
            # A replay that has failed by now is replaced together with its original.
            if new and not run_summaries.read(self._control, replay[0]).has_ended:
                yield Violation("a key restarts beside a replay", send.target)
            self._replayed.add(run)
        elif len(ids) > 1:
            yield Violation("two restarts make two calls", send.target)
        elif new and (summary.status == "done" or not summary.has_ended):
            yield Violation("a key restarts without a failure", summary.status)
        elif has_failed and not (new or awaits_clean_up):
            yield Violation("a failed key does not restart", f"{send.target}: {summary.status}")
        if (new or replay) and run in self._listed_failures():
            yield Violation("a repaired failure is still listed", send.target)
        if new:
            self.replaced[run] = min(new)

    def _listed_failures(self) -> set[str]:
        choice = failed_calls.Choice(filter=CallFilter(limit=10_000))
        return {call.id for call in failed_calls.failures(self._control, choice)}

    def _replay(self, run: str) -> Sequence[Repeat]:
        if self._trial.flow.seed % 3 == 0:
            with suppress(Refused):  # such as for an input that is not on record
                return replay_by_id(self._control, run)
        return []

    def _send(self, send: Send) -> str:
        trial = self._trial
        if trial.flow.nodes[send.target].kind == "program":
            return programs.send(self._control, trial.flow, trial.layout, send, restart_failed=True)
        socket = sockets.find(self._control, trial.address(send.target))
        body = payload(values.first_value(send.number, send.padding))
        options = SendOptions(key=f"key{send.number}", restart_failed=True)
        return calls.send(self._control, socket, [body], options)[0]
