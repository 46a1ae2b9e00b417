"""Runs a flow in this process, with a drawn order of delivery and a simulated clock."""

import logging
import sqlite3
import tempfile
import traceback
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING
from unittest.mock import patch

from agentd.local import shared_flow
from agentd.local.shared_flow import SharedFlow
from agentd.worker.commit import commits
from flowctl.base.config.settings import Settings
from flowctl.errors import InvalidInput, RecipeError, Refused
from flowctl.model.addresses import DEAD, QueueName
from flowctl.model.calls.messages import Message
from flowctl.model.local_run import LocalRunRequest
from flowctl.services.control import Control
from flowctl.services.local import private_instances
from flowctl.services.waits import waits
from tests.simulation import awaited_events, course, functions, refusals
from tests.simulation.awaited_events import EventFlow
from tests.simulation.course import Outcome
from tests.simulation.graph import FAR, HOME, Flow
from tests.simulation.key_laws import SCHEDULE_PERIODS
from tests.simulation.laws import Violation
from tests.simulation.recipes import SIMULATED, Layout, documents
from tests.simulation.stepped_queue import SteppedQueue
from tests.simulation.trial import Published, Trial, apply

if TYPE_CHECKING:
    from tests.simulation.workers.runtime import SteppedRuntime

RECORDS = {
    *("schema_version", "sqlite_sequence", "counter", "journal", "event", "lease", "fire"),
    *("network", "processor", "task", "socket", "plug", "queue_trait", "rate_start", "schedule"),
    *("call", "result", "stream_value", "run_tag", "decision", "cancel", "dropped"),
    *("stored_value", "value_chunk", "value_store", "canvas", "canvas_node", "canvas_failure"),
    *("firing", "name_change", "socket_identity", "reused_key", "webhook_address", "part_count"),
    *("call_start", "settlement", "debounce_winner", "parked_message", "former_run"),
}
"""The tables that keep rows after all runs have ended. Any other, also a new one, must then be empty."""
_MEMORY = Path("/dev/shm")
_MOST_STEPS = 2000
_MOST_CALLS = 5000
_OPEN_ROWS = """SELECT count(*) FROM queued_call WHERE call_id NOT IN (SELECT id FROM call)
AND run_id NOT IN (SELECT substr(id, -length(run_id)) FROM dropped)"""
"""The rows of recorded calls and of cancelled runs count for nothing."""
_EXCESS_COUNTS = """SELECT total(calls) FROM (
    SELECT run_id, calls FROM finished_count
    UNION ALL SELECT run_id, -1 FROM call WHERE status = 'finished' AND id <> run_id
    AND plug <> '(result)'
) GROUP BY run_id"""
"""For each run, by how much its count exceeds its finished records; relays are not counted."""


def simulate(flow: Flow) -> Outcome:
    """Run a flow; one in which values share a position of a list runs in a second order, too."""
    outcome = run_once(flow, flow.seed)
    can_differ = flow.scheduled or any("queue" in plug.keys for plug in flow.plugs)
    has_merges = any(len(flow.entering(n.name)) > len(n.parameters) for n in flow.nodes.values())
    is_comparable = outcome.lists and has_merges and not can_differ and not outcome.violations
    if is_comparable and not any("debounce" in node.keys for node in flow.nodes.values()):
        other = run_once(flow, flow.seed + 1)
        outcome.violations = other.violations
        if not other.violations and other.lists != outcome.lists:
            lists = sorted(set(outcome.lists) ^ set(other.lists))
            outcome.violations = [
                Violation("order of a list differs between runs", "\n".join(lists))
            ]
    return outcome


def refusal(flow: Flow) -> str:
    """Return why `plan` refuses a flow, or an empty text."""
    with _local_runtime(flow.seed) as runtime:
        return runtime.apply(flow)


def run_once(flow: Flow, order: int, kind: type[LocalRuntime] | None = None) -> Outcome:
    with _local_runtime(order, kind) as runtime:
        return run_on(runtime, flow)


def run_on(runtime: LocalRuntime | SteppedRuntime, flow: Flow) -> Outcome:
    try:
        if reason := runtime.apply(flow):
            false = list(refusals.violations(flow, reason))
            return Outcome(flow, refusal="" if false else reason, violations=false)
        runtime.reload()
        if isinstance(flow, EventFlow):
            return awaited_events.run(runtime, flow)
        return course.run(runtime, [flow])[0]
    except Exception as error:  # noqa: BLE001 - it is reported with its flow
        law = f"exception ({type(error).__name__})"
        return Outcome(flow, violations=[Violation(law, traceback.format_exc(limit=-5))])


@contextmanager
def private_home() -> Iterator[tuple[Settings, Layout]]:
    """Create a temporary home with an empty database."""
    with tempfile.TemporaryDirectory(dir=_MEMORY if _MEMORY.is_dir() else None) as folder:
        settings = private_instances.private_settings(Path(folder), {})
        private_instances.create_state(settings)
        yield settings, Layout(Path(folder), SIMULATED)


def try_to_apply(control: Control, flow: Flow, layout: Layout) -> tuple[list[str], str]:
    """Return the networks that run, and why `plan` has refused the flow, if it has."""
    is_of_events = isinstance(flow, EventFlow)
    recipes = {HOME: awaited_events.RECIPE} if is_of_events else documents([flow], layout)
    try:
        apply(control, recipes)
    except (RecipeError, Refused, InvalidInput) as error:
        return [], course.refusal_of(error)
    return [name for name in recipes if name in (HOME, FAR)], ""


def count_rows(
    control: Control, ignored: Collection[str] = (), *, has_forgotten_records: bool = False
) -> dict[str, int]:
    """Return `Observed.rows`, without some further tables. Of `finished_count`, only wrong counts are included."""
    broker = control.broker
    depths = broker.depth(name for name in broker.queues() if not name.endswith(DEAD))
    found = {"queues": sum(depth.ready for depth in depths.values())}
    with closing(sqlite3.connect(control.settings.paths.data / "state.db")) as database:
        tables = database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
        for table in {name for (name,) in tables} - {*RECORDS, *ignored}:
            (found[table],) = database.execute(f'SELECT count(*) FROM "{table}"').fetchone()
        # An ended row has the time of the next start of a rate.
        held = database.execute("SELECT count(*) FROM held_call WHERE reason <> 'ended'")
        (found["held_call"],) = held.fetchone()
        # The fingerprint of the input of a call with a key is a part of its record.
        entries = database.execute("SELECT count(*) FROM task_entry WHERE id NOT LIKE 'key-%'")
        (found["task_entry"],) = entries.fetchone()
        (found["queued_call"],) = database.execute(_OPEN_ROWS).fetchone()
        excesses = [excess for (excess,) in database.execute(_EXCESS_COUNTS) if excess]
        found["finished_count"] = sum(own < 0 or not has_forgotten_records for own in excesses)
    return {name: count for name, count in found.items() if count}


@contextmanager
def _local_runtime(seed: int, kind: type[LocalRuntime] | None = None) -> Iterator[LocalRuntime]:
    with ExitStack() as stack:
        settings, layout = stack.enter_context(private_home())
        run_request = LocalRunRequest(network="", begin=(), calls=_MOST_CALLS)
        with patch.object(shared_flow, "LocalQueue", SteppedQueue):
            shared = SharedFlow(settings, run_request, follows_system=False, seed=seed)
        stack.callback(shared.close)
        runtime = (kind or LocalRuntime)(shared, layout)
        surroundings = functions.Surroundings(runtime.now, runtime.work, runtime.stall)
        stack.enter_context(patch.object(functions, "surroundings", surroundings))
        stack.enter_context(patch.object(commits, "random", Random(f"jitter/{seed}")))
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.ERROR)
        yield runtime


class LocalRuntime:
    is_local = True
    has_steps = True

    def __init__(self, shared: SharedFlow, layout: Layout) -> None:
        self.control = shared.control
        self.layout = layout
        self._shared = shared
        self._networks: list[str] = []
        self._has_stalled = False

    def apply(self, flow: Flow) -> str:
        self._networks, reason = try_to_apply(self.control, flow, self.layout)
        return reason

    def reload(self) -> None:
        for network in self._networks:
            self._shared.load(network)

    def now(self) -> float:
        return self._shared.clock.now().timestamp()

    def work(self) -> None:
        """Take no time in a function."""

    def interrupt(self, _trial: Trial) -> bool:
        """Do what is due between two steps; return whether workers may have something to do now."""
        return False

    def stall(self) -> None:
        """Pause all workers, once, for longer than messages live."""
        if not self._has_stalled:
            self._has_stalled = self._shared.queue.is_paused = True

    def is_confirmed(self, _position: int) -> bool:
        self._shared.queue.confirm_cancellations()
        return True

    def _after_step(self, trial: Trial) -> bool:
        return trial.after_step()

    def has_calls(self) -> bool:
        return self._shared.queue.has_calls()

    def begin(self, trials: Sequence[Trial]) -> None:
        (trial,) = trials
        flow = trial.flow
        self._shared.queue.after_step = partial(self._after_step, trial)
        if flow.is_extended:
            self._note_messages(trial)
        trial.start()
        can_expire = any(send.expires for send in flow.sends)
        if can_expire and flow.seed % 2:
            self.stall()
        if flow.scheduled:
            self._advance(trial, SCHEDULE_PERIODS * SIMULATED["period"])
            trial.stop_schedule()

    def _note_messages(self, trial: Trial) -> None:
        broker = self._shared.queue._broker
        append = broker._append

        def note(queue: QueueName, message: Message) -> None:
            trial.published.append(Published(queue, message))
            append(queue, message)

        broker._append = note

    def come_to_rest(self, trials: Sequence[Trial]) -> None:
        self._advance(trials[0], inf)

    def _advance(self, trial: Trial, end: float) -> None:
        """Move the clock from one due time to the next, so that the trial can act between them."""
        shared = self._shared
        has_lengths = any("max_length" in p.keys.get("queue", {}) for p in trial.flow.plugs)
        until = shared.clock.skipped
        for _ in range(_MOST_STEPS):
            shared.run(until)
            if self.interrupt(trial):
                until = shared.clock.skipped
                continue
            queue = shared.queue
            if queue.is_paused:
                shared.run(shared.clock.skipped + SIMULATED["life"] + 1)
                queue.is_paused = False
                until = shared.clock.skipped
                continue
            if has_lengths:
                trial.note_waits(waits.list_waits(self.control, groups=0))
            if trial.act():
                continue
            if queue.next_due == end == inf or shared.clock.skipped >= end:
                return
            until = min(queue.next_due, end)
            if end < inf:  # `next_due` does not include schedules
                until = min(until, shared.clock.skipped + SIMULATED["period"])
        raise TimeoutError("the flow does not come to rest")

    def rows(self) -> dict[str, int]:
        return count_rows(self.control)
