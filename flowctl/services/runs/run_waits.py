"""Names what the open calls of runs wait for, from the states of the runs and of their tasks."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cache, partial

from msgspec import structs

from flowctl.model.addresses import QueueName, address_of, queue_of
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.calls.run_queries import RunWait
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.calls.wait_reasons import WAIT_REASONS, WaitKind
from flowctl.model.calls.waits import FOR_A_TURN
from flowctl.model.ids import RunId
from flowctl.services.control import Control
lazy from flowctl.services.networks import task_names
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.runs import found_runs
lazy from flowctl.services.waits import waits

STATUSES = {
    **{reason.kind: (status,) for status, reason in WAIT_REASONS.items()},
    WaitKind.QUEUE: (RunStatus.QUEUED, RunStatus.APPROVAL),
    WaitKind.REPAIR: (RunStatus.JOIN, RunStatus.HELD),
    WaitKind.WORKER: (RunStatus.QUEUED, RunStatus.HELD),
}
"""A run with such a wait has calls with one of these statuses."""
_RANKS = {kind: rank for rank, kind in enumerate(WaitKind)}
_HOLDS: dict[str, str] = {
    HoldReason.FAIR: "in turn with other partitions",
    HoldReason.DEBOUNCE: "debounce",
}


class WaitReader:
    """Reads what it needs of each task only once, so it serves one listing."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._names = task_names.short_names(control)
        self.target = cache(partial(found_runs.target_of, control))
        """Returns the network and the socket that a queue leads to now."""
        self.task = cache(self._task)
        """Returns the short name of a socket."""
        self._obstacle = cache(partial(found_runs.obstacle_of, control))
        self._pause = cache(partial(waits.pause_of, control))

    def _task(self, network: str, socket: str) -> str:
        return self._names.get(address_of(network, socket), socket)

    def running_tasks(self, state: RunState) -> tuple[str, ...]:
        """Return the tasks of the running calls of a run."""
        return tuple(filter(None, map(self._task_at, state.queues(RunStatus.RUNNING))))

    def of_runs(self, states: Sequence[RunState]) -> dict[RunId, tuple[RunWait, ...]]:
        """Return the waits of each run, in the order of `WaitKind`."""
        timed = [
            calls.call
            for state in states
            for calls in state.waits
            if calls.count == 1 and calls.status in (RunStatus.RETRYING, RunStatus.DELAYED)
        ]
        due_times = stored_calls.due_times(self._control, timed)
        return {state.id: self._of_run(state, due_times) for state in states}

    def _of_run(self, state: RunState, due_times: Mapping[str, datetime]) -> tuple[RunWait, ...]:
        if not (state.waits or state.awaited):
            return ()

        merged: dict[tuple[WaitKind, str, str], RunWait] = {}
        for calls in state.waits:
            if calls.status not in WAIT_REASONS:
                continue
            wait = self._describe(calls, due_times.get(calls.call))
            key = wait.kind, wait.task, wait.reason
            if other := merged.get(key):
                wait = structs.replace(wait, calls=wait.calls + other.calls, due_at=None)
            merged[key] = wait

        run_waits = list(merged.values())
        if failed := [*state.awaited, *state.behind]:
            reason = f"blocked by call {failed[0][:12]}"
            run_waits.append(
                RunWait(kind=WaitKind.REPAIR, task="", calls=len(failed), reason=reason)
            )

        return tuple(sorted(run_waits, key=lambda wait: _RANKS[wait.kind]))

    def _describe(self, calls: OpenCalls, due_at: datetime | None) -> RunWait:
        obstacle = self._find_obstacle(calls)
        is_decided = calls.status is RunStatus.APPROVAL and not calls.held_for
        kind = WaitKind.QUEUE if is_decided else WAIT_REASONS[calls.status].kind
        return RunWait(
            kind=WaitKind.WORKER if obstacle else kind,
            task=self._task_at(calls.queue),
            calls=calls.count,
            reason=obstacle or _HOLDS.get(calls.held_for, ""),
            due_at=due_at,
        )

    def _task_at(self, queue: QueueName) -> str:
        return self.task(*self.target(queue)) if queue else ""

    def _find_obstacle(self, calls: OpenCalls) -> str:
        if not calls.queue:
            return ""
        if calls.status is RunStatus.QUEUED:
            return self._obstacle(*self.target(calls.queue))
        if calls.held_for in FOR_A_TURN:
            return self._pause(queue_of(*self.target(calls.queue)))
        return ""
