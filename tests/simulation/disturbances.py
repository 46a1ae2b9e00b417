"""Cancellations and purges at any moment of a flow: of queued, held and running calls, at any depth of a composition.

Unlike an operation, a disturbance changes what the flow computes. It is noted with its target, and `scope_laws.py` checks
that it has ended that target and nothing else.
"""

from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services import change_log
from flowctl.services.calls import calls, cancellations, confirmations
from flowctl.services.networks import undo
from flowctl.services.queues import queues, stored_calls
from tests.simulation.graph import Flow
from tests.simulation.interpreter import Interpreter
from tests.simulation.trial import Trial

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

NAMES = ("cancel_call", "cancel_composition", "cancel_run", "purge")
_WEIGHTS = (2, 3, 1, 3)
_MOST_DISTURBANCES = 3
_OPEN = CallFilter(status=tuple(sorted(set(CallStatus) - TERMINAL)), limit=1_000_000)


def with_disturbances(flow: Flow) -> Flow:
    """Return a flow with disturbances at drawn moments."""
    random = Random(f"disturbances/{flow.seed}")
    lines = Interpreter(flow).run(flow.sends).ledger.total()
    has_compositions = any(node.called for node in flow.nodes.values())
    changed = deepcopy(flow)
    for name in random.choices(NAMES, _WEIGHTS, k=random.randint(1, _MOST_DISTURBANCES)):
        is_possible = has_compositions or name != "cancel_composition"
        changed.disturbances.append(
            (random.randint(0, lines), name if is_possible else "cancel_call")
        )
    changed.disturbances.sort()
    return changed


class Target(NamedTuple):
    """A call, or without a socket its whole run."""

    run: str
    socket: str = ""
    call: str = ""
    may_be_duplicate: bool = False
    is_absence: bool = False
    """It only tells a gather or join that a call had no value for it."""


@dataclass
class Cancellation:
    target: Target
    position: int = 0
    """That which the workers must confirm."""
    awaits_steps: bool = False
    """Whether the request is confirmed, and the position is that of the steps of the call."""
    returned_at: float | None = None
    refusal: str = ""
    """Empty, "ended" if the request was refused, or "late" if the call has ended since."""


@dataclass
class Purge:
    socket: str
    entry: int
    """Its number in the history."""
    targets: list[Target] = field(default_factory=list)


class Disturbances:
    """Each method in `NAMES` returns whether it has found a target; otherwise it tries again later."""

    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._runtime = runtime
        self._control = runtime.control.for_user("cli", "flowctl")
        self._trial = trial
        self._flow = trial.flow
        self._random = Random(f"targets/{trial.flow.seed}")
        self._pending = list(trial.flow.disturbances)
        self.cancellations: list[Cancellation] = []
        self.purges: list[Purge] = []

    def after_step(self) -> bool:
        has_acted = False
        if self._pending and self._random.random() < 0.5:
            lines = len(self._trial.ledger.read())
            if due := [item for item in self._pending if item[0] <= lines]:
                chosen = self._random.choice(due)
                if has_acted := getattr(self, chosen[1])():
                    self._pending.remove(chosen)
                    self._trial.operations += 1
        self._await_workers()
        return has_acted

    def stop(self) -> None:
        self._pending.clear()

    def undo_purges(self) -> None:
        for purge in reversed(self.purges):
            undo.undo(self._runtime.control.for_user("cli", "flowctl"), purge.entry)

    def _now(self) -> float:
        return self._control.clock.now().timestamp()

    def _await_workers(self) -> None:
        """Do what `flowctl cancel` does after its request."""
        for item in self.cancellations:
            while item.returned_at is None and self._runtime.is_confirmed(item.position):
                if not item.awaits_steps and self._may_have_steps(item.target.call):
                    item.awaits_steps = True
                    item.position = self._control.store.traffic.cancels.last_cancellation()
                    continue
                item.returned_at = self._now()
                if item.target.call:
                    self._read_outcome(item)

    def _may_have_steps(self, call_id: str) -> bool:
        """End the late wait of a call; return whether `await_workers` then waits a second time."""
        started = cancellations.cancel_late_waits(self._control, [call_id]) if call_id else []
        records = self._control.store.traffic.calls.find(started)
        return not all(confirmations.is_over(self._control, call) for call in records)

    def _read_outcome(self, item: Cancellation) -> None:
        try:
            cancellations.outcome(self._control, item.target.call)
        except Refused:
            item.refusal = "late"

    def _filled_queues(self) -> dict[str, str]:
        """Return the socket behind each queue that has messages."""
        rows = (row for row in queues.rows_of(self._control) if row.role != "dead")
        sockets = {row.name: self._trial.name_of(row.target or row.owner) for row in rows}
        return {name: sockets[name] for name in queues.count_waiting(self._control, sockets)}

    def _queued(self, queue: str, socket: str) -> list[Target]:
        messages = queues.all_messages(self._control, queue)
        # A worker may have died between the commit and the acknowledgement.
        records = self._control.store.traffic.recorder.known_calls([item.id for item in messages])
        ended = {m.id for m in messages if m.id in records and records[m.id].covers(m.attempt)}
        joined = self._control.store.traffic.waits.joins_of([item.id for item in messages])
        ended |= {call_id for call_id, _, _ in joined}
        return [
            Target(m.run_id, socket, m.id, m.again or m.id in ended, m.content_type == ABSENT)
            for m in messages
        ]

    def _started(self) -> Iterator[Target]:
        """Yield the open calls on record, and those that have started last, which may still run."""
        found = calls.page(self._control, _OPEN)[0]
        programs = {run: send.target for run, send in self._trial.sends_by_run().items()}
        for call in found:
            if name := self._trial.name_of(call.socket) or programs.get(call.id):
                yield Target(call.run_id, name, call.id)
        for attempt in self._trial.ledger.read()[-2:]:
            yield Target(attempt.run, attempt.socket, attempt.call)

    def _choose(self, targets: list[Target]) -> Target:
        """Draw one; IDs and the order of records differ between executions."""
        runs = {run: index for index, run in enumerate(self._trial.sends_by_run())}
        lines = {a.call: index for index, a in enumerate(self._trial.ledger.read())}
        ordered = sorted(
            dict.fromkeys(targets),
            key=lambda t: (runs.get(t.run, -1), t.socket, lines.get(t.call, -1)),
        )
        return self._random.choice(ordered)

    def _cancel(self, targets: list[Target], request: Callable[..., object]) -> bool:
        if not targets:
            return False
        item = Cancellation(self._choose(targets))
        try:
            request(self._control, item.target.call or item.target.run)
            item.position = self._control.store.traffic.cancels.last_cancellation()
        except Refused:
            item.returned_at = self._now()
            item.refusal = "ended"
        self.cancellations.append(item)
        return not item.refusal

    def cancel_call(self) -> bool:
        queued = [t for item in self._filled_queues().items() for t in self._queued(*item)]
        return self._cancel([*queued, *self._started()], cancellations.request)

    def cancel_composition(self) -> bool:
        nodes = self._flow.nodes
        returned = [Target(a.run, a.socket, a.call) for a in self._trial.ledger.read()]
        cancelled = {item.target for item in self.cancellations}
        targets = [
            t
            for t in (*self._started(), *returned)
            if nodes[t.socket].called and t not in cancelled
        ]
        return self._cancel(targets, cancellations.request)

    def cancel_run(self) -> bool:
        runs = list(map(Target, self._trial.sends_by_run()))
        return self._cancel(runs, cancellations.request_run)

    def purge(self) -> bool:
        if not (filled := self._filled_queues()):
            return False
        queue = self._random.choice(sorted(filled))
        targets = self._queued(queue, filled[queue])
        if not queues.purge(self._control, queue):  # workers hold all its messages
            return False
        left = {target.call for target in self._queued(queue, filled[queue])}
        left |= {t.call for t in targets if stored_calls.held_queue(self._control, t.call)}
        (entry,) = change_log.history(self._control, limit=1)
        self.purges.append(
            Purge(filled[queue], entry.id, [t for t in targets if t.call not in left])
        )
        self._trial.purged |= {target.call for target in self.purges[-1].targets}
        return True
