"""Two laws that no page of the manual can excuse. They need no interpreter, so they hold for every flow.

- Every accepted send runs, is an exact repeat, or ends as a visible failure.
- No call combines values of different runs, unless the rule of a join asks for it.

A send that is listed as waiting at rest, such as behind a failed composition, has not ended yet.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from flowctl.errors import FlowError
from flowctl.model.addresses import split_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.control import Control
from tests.simulation import influence, values
from tests.simulation.functions import Attempt
from tests.simulation.graph import Flow, Send
from tests.simulation.laws import Violation, listed
from tests.simulation.trial import Trial

LOST_SEND = "an accepted send is lost"
MIXED_RUNS = "a call combines values of different runs"
_VISIBLE = (CallStatus.FAILED, CallStatus.CANCELLED, CallStatus.SUPERSEDED, CallStatus.WAITING)
_ALL = 1_000_000


class GuaranteeLaws:
    def __init__(self, control: Control, trial: Trial) -> None:
        self._control = control
        self._trial = trial
        self._flow = trial.flow
        self._ended: dict[str, Call] = {}
        """The visible failures of earlier rests: a user may have removed them since."""

    def at_rest(self) -> list[Violation]:
        attempts = self._attempts()
        records = self._ended | self._trial.forgotten_calls | self._records()
        self._ended = {id_: call for id_, call in records.items() if _has_ended_visibly(call)}
        return [
            *self._sends_of_users(attempts, records),
            *self._sends_of_tasks(attempts, records),
            *mixed_runs(self._flow, attempts),
        ]

    def _attempts(self) -> list[Attempt]:
        return [*self._trial.ledger.read(), *self._trial.ledger.lost()]

    def _records(self) -> dict[str, Call]:
        every = CallFilter(all_records=True, limit=_ALL)
        return {call.id: call for call in calls.page(self._control, every)[0]}

    def _held(self) -> list[HeldCall]:
        """Return the calls that a limit holds; they are listed, but have no record yet."""
        return self._control.store.traffic.held.calls(HeldQuery(reason=HoldReason.LIMIT))

    def _has_run(self, send: Send, id_: str, attempts: list[Attempt]) -> bool:
        entry = (send.target, values.input_text(values.sent_arguments(send)))
        return any((a.socket, a.input) == entry and a.run == id_ for a in attempts)

    def _sends_of_users(
        self, attempts: list[Attempt], records: dict[str, Call]
    ) -> Iterator[Violation]:
        """An exact repeat has the ID and the input of the first send, and so shares its fate."""
        held = {call.message.id for call in self._held()}
        for send, id_ in self._trial.accepted:
            record = records.get(id_)
            if self._flow.nodes[send.target].has_function:
                has_run = self._has_run(send, id_, attempts)
            else:
                has_run = any(a.run == id_ for a in attempts) or _has_finished(record)
            if not (has_run or id_ in held or (record and record.status in _VISIBLE)):
                status = record.status if record else "no record"
                yield Violation(LOST_SEND, f"{send.target} <- r{send.number}: {status}")

    def _sends_of_tasks(
        self, attempts: list[Attempt], records: dict[str, Call]
    ) -> Iterator[Violation]:
        """The send of a task is accepted when its attempt is recorded as a success."""
        started = {a.call for a in attempts}
        for target in {plug.target for plug in self._flow.plugs if plug.on == "send"}:
            senders = {plug.source for plug in self._flow.entering(target) if plug.on == "send"}
            sent = {
                a.call: a.sent
                for a in self._trial.ledger.read()
                if a.socket in senders
                and a.succeeded
                and not _has_ended_visibly(records.get(a.call))
            }
            received = {a.call: a.input for a in attempts if a.socket == target}
            unrun = Counter(sent.values()) - Counter(received.values())
            visible = sum(
                call.status in _VISIBLE and id_ not in started
                for id_, call in records.items()
                if self._trial.name_of(call.socket) == target
            )
            visible += sum(
                self._trial.name_of(split_queue(call.socket)[1]) == target for call in self._held()
            )
            if unrun.total() > visible:
                yield Violation(LOST_SEND, listed((target, text) for text in unrun))

    def send_with_used_key(self) -> Send | None:
        """Send another input with a key that is in use; return the send if it is accepted."""
        keyed = (send for send, _ in self._trial.accepted if send.form == "twice")
        first = next((send for send in keyed if self._flow.nodes[send.target].has_function), None)
        if first is None:
            return None

        self._ended = self._records()
        other = replace(first, padding=first.padding + 1)
        try:
            self._trial.send_once(other)
        except FlowError:
            return None
        return other

    def after_used_key(self, send: Send) -> Iterator[Violation]:
        """That send is no repeat, so the fate of the first send does not count for it."""
        entry = (send.target, values.input_text(values.sent_arguments(send)))
        has_run = any((a.socket, a.input) == entry for a in self._attempts())
        is_visible = any(
            call.status in _VISIBLE and call != self._ended.get(id_)
            for id_, call in self._records().items()
            if self._trial.name_of(call.socket) == send.target
        )
        if not (has_run or is_visible):
            yield Violation(LOST_SEND, f"{listed([entry])}: its key has another input")


def _has_finished(call: Call | None) -> bool:
    return call is not None and call.status is CallStatus.FINISHED


def _has_ended_visibly(call: Call | None) -> bool:
    return call is not None and call.status in _VISIBLE and call.status is not CallStatus.WAITING


def mixed_runs(flow: Flow, attempts: list[Attempt]) -> Iterator[Violation]:
    """Each value names the run of the function that made it. What follows a join of runs may mix them, too."""
    asking = influence.behind(flow, (name for name in flow.nodes if flow.joins_runs(name)))
    if mixed := [
        (a.socket, a.input) for a in attempts if len(a.runs) > 1 and a.socket not in asking
    ]:
        yield Violation(MIXED_RUNS, listed(mixed))
