"""Local runs that operations interrupt: after drawn calls, and at drawn moments at which all work waits."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from random import Random
from unittest.mock import patch

from agentd.local import local_control
from agentd.local.delivery_order import DrawnOrder
from agentd.local.local_control import LocalControl
from agentd.local.memory_broker import MemoryBroker
from agentd.local.shared_flow import SharedFlow
from flowctl.model.calls.messages import Outgoing
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import left_queues, queues, unrun_calls
from tests.simulation import course, local, operations
from tests.simulation.course import Outcome
from tests.simulation.graph import HOME, INNER, Flow
from tests.simulation.interpreter import Interpreter
from tests.simulation.recipes import Document, Layout, documents
from tests.simulation.stepped_queue import SteppedQueue
from tests.simulation.trial import Trial

_MOST_OPERATIONS = 3


def with_operations(flow: Flow, names: tuple[str, ...] = operations.NAMES) -> Flow:
    """Return a flow with operations at drawn moments."""
    random = Random(f"operations/{flow.seed}")
    calls = Interpreter(flow).run(flow.sends).ledger.total()
    changed = deepcopy(flow)
    count = random.randint(1, _MOST_OPERATIONS)
    changed.operations = sorted(
        (random.randint(0, calls), random.choice(names)) for _ in range(count)
    )
    return changed


def simulate(flow: Flow) -> Outcome:
    """Run a flow with its operations."""
    with patch.object(local_control, "MemoryBroker", AdministeredBroker):
        return local.run_once(flow, flow.seed, _InterruptedRuntime)


class AdministeredBroker(MemoryBroker):
    """With the methods that only operations on a cluster need."""

    def export(self, queues: Iterable[str], take: Callable[[list[Outgoing]], None]) -> None:
        for name in queues:
            messages = [item.message for item in self._filled.get(name, ())]
            messages += self._refused.get(name, ())
            take([Outgoing(queue=name, message=message) for message in messages])

    def delete(self, queue: str, *, if_empty: bool = True) -> bool:
        if queue not in self._specs or (if_empty and queue in self._filled):
            return False
        for places in (self._specs, self._filled):
            places.pop(queue, None)
        return True

    def delete_all(self, queues: Iterable[str]) -> int:
        return sum(self.delete(name, if_empty=False) for name in queues)

    def clear(self, queues: Iterable[str]) -> None:
        for name in queues:
            self.delete(name, if_empty=False)
            self._refused.pop(name, None)  # `export` includes them


class _InterruptedRuntime(local.LocalRuntime):
    def __init__(self, shared: SharedFlow, layout: Layout) -> None:
        super().__init__(shared, layout)
        self._moment = 0
        self._pending: list[tuple[int, str]] = []
        self._is_operating = False

    def begin(self, trials) -> None:
        (self._trial,) = trials
        flow = self._trial.flow
        self._pending = list(flow.operations)
        self._random = Random(f"choices/{flow.seed}")
        retries = flow.ending not in ("cancel", "give up")
        self._operations = operations.Operations(self, self._random, ends_with_retry=retries)
        # No cluster keeps a duplicate for as long as it keeps records.
        has_gc = any(name == "gc" for _, name in flow.operations)
        self._delivery = DrawnOrder(flow.seed, repeats=0.0 if has_gc else 0.1)
        self._shared.queue._delivery = self._delivery
        super().begin(trials)

    def work(self) -> None:
        self._moment += 1
        if self._is_due() or (self._is_operating and self._random.random() < 0.3):
            self._shared.queue._end = 0.0

    def _after_step(self, trial: Trial) -> bool:
        return not self._is_operating and trial.after_step()

    def _is_due(self) -> bool:
        return (
            bool(self._pending) and self._pending[0][0] <= self._moment and not self._is_operating
        )

    def interrupt(self, trial: Trial) -> bool:
        was_stopped = self._drain()
        self._moment += not was_stopped
        if self._shared.queue.is_paused:
            return was_stopped
        if not self._is_due():
            # Canvases send their steps to the names that sockets had at their start.
            renamed_queues.follow(self.control, is_complete=True)
            return was_stopped or self._shared.queue._has_messages()
        _, name = self._pending.pop(0)
        with self._operating():
            getattr(self._operations, name)()
        trial.operations += 1
        trial.has_forgotten_records = self._operations.has_forgotten_records
        trial.forgotten_calls = self._operations.forgotten_calls
        trial.forgotten_runs = self._operations.forgotten_runs
        trial.released_retries = self._operations.released_retries
        return True

    @contextmanager
    def _operating(self) -> Iterator[None]:
        self._is_operating = True
        try:
            yield
        finally:
            self._is_operating = False

    def _drain(self) -> bool:
        """Finish the calls that workers have begun; return whether `work` had stopped them."""
        queue = self._shared.queue
        was_stopped = queue._end == 0.0
        if was_stopped:
            with self._shared._switching():
                queue._run_open_batches()
                queue._commit(queue._ended)
            queue._end = float("inf")
        return was_stopped

    def rows(self) -> dict[str, int]:
        has_forgotten = self._trial.has_forgotten_records
        return local.count_rows(self.control, has_forgotten_records=has_forgotten)

    def recipe(self) -> Document:
        flow = self._trial.flow
        present = course.repaired(flow) if self._trial.is_repaired else flow
        return documents([present], self.layout)[HOME]

    def work_a_little(self) -> None:
        self._shared.run(self._shared.clock.skipped)
        self._drain()

    def run_scheduler(self) -> None:
        control = self.control
        self._shared.queue.scheduler.run()
        renamed_queues.follow_soon(control)
        rows = left_queues.rows(control, "", queues.model_queue_names(control))
        names = {row.name for row in rows}
        names -= renamed_queues.present_names(control, sorted(names)).keys()
        for name in queues.count_waiting(control, names):
            messages = queues.all_messages(control, name)
            # Their gathers and canvases would learn that they do not come; then the undo must be in time.
            if not any(message.gathers or message.canvas for message in messages):
                unrun_calls.end_waiting(control, name, [messages])

    def restart_workers(self) -> None:
        shared, former = self._shared, self._shared.queue
        own = LocalControl(self.control, former._broker, shared.clock)
        shared.queue = SteppedQueue(own, (), former._run_request, self._delivery)
        shared.queue.after_step = former.after_step
        shared.queue.is_paused = former.is_paused
        shared.queue.follow(former)
        for network in self.control.store.flows.networks():
            if network.name != INNER:
                shared.load(network.name)
        shared.queue.scheduler.run()
