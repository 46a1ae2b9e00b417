"""Flows in the process of a test, for `flowctl.client`."""

import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from math import inf

from agentd.local.debugger_clock import debugger_clock
from agentd.local.debugger_quit import DebuggerQuit, prompts
from agentd.local.delivery_order import DrawnOrder
from agentd.local.local_control import open_local
from agentd.local.local_queue import LocalQueue
from agentd.local.processor_runner import ProcessorRunner, load_runners
from agentd.local.shared_process import SharedPython, SharedSwitcher
from flowctl.base.config.settings import Settings
from flowctl.model.local_run import LocalRunRequest

LOCK = threading.RLock()
"""Variables, folder and dispatcher belong to the process, so threads take turns."""


class SharedFlow:
    """A queue and the processors that serve it; between its methods the process is the test's."""

    def __init__(
        self,
        settings: Settings,
        run_request: LocalRunRequest,
        *,
        follows_system: bool = True,
        seed: int | None = None,
    ) -> None:
        """Open a private home. With a `seed`, the order of delivery is drawn.

        See `SimulatedClock` for `follows_system`.
        """
        self._opened = ExitStack()
        local = self._opened.enter_context(open_local(settings, follows_system=follows_system))
        self.control = local.control
        self.clock = local.clock
        self._follows_system = follows_system
        self._switcher = SharedSwitcher()
        self._runners: list[ProcessorRunner] = []
        self.queue = LocalQueue(local, (), run_request, None if seed is None else DrawnOrder(seed))

    def load(self, network: str) -> list[str]:
        """Load a network's code and run its `on_start` hooks; return which settings are ignored."""
        with self._switching():
            run_request = LocalRunRequest(network=network, begin=())
            loaded = []
            for runner in load_runners(self.control, run_request, self._switcher):
                self._runners.append(runner)  # it must be stopped even if the next one fails
                loaded.append(runner)
                processor = runner.assignment.processor.name
                self.control.store.flows.save_tasks(network, processor, runner.tasks)
            self.queue.serve(loaded)
        return [sentence for runner in loaded for sentence in runner.ignored]

    def follow_plugs(self) -> None:
        """Let the loaded processors use the plugs that were added since."""
        deployments = [runner.assignment.deployment for runner in self._runners]
        present = self.control.store.fleet.assignments_of(deployments)
        by_id = {assignment.processor.id: assignment for assignment in present}
        for runner in self._runners:
            self.queue.reassign(runner, by_id[runner.assignment.processor.id])

    def run(self, until: float = inf) -> None:
        """Run the calls that are due until the clock has skipped so many seconds."""
        watching = debugger_clock.watching() if self._has_real_limits() else nullcontext()
        with self._switching(), watching:
            self.queue.run(until)
        for source in (runner.source for runner in self._runners):
            if isinstance(source, SharedPython) and (outcome := source.test_outcome):
                source.test_outcome = None
                raise outcome

    def error(self, call_id: str) -> BaseException | None:
        """Return the exception of a call."""
        sources = (r.source for r in self._runners if isinstance(r.source, SharedPython))
        return next((s.errors[call_id] for s in sources if call_id in s.errors), None)

    def close(self) -> None:
        """Run the `on_stop` hooks, and end programs and containers."""
        with self._opened, self._switching(), ExitStack() as stack:
            while self._runners:
                stack.callback(self._runners.pop().stop)

    def _has_real_limits(self) -> bool:
        """Return whether real time can end a call; other tests are spared a further thread."""
        if self._follows_system or "celery" in sys.modules:
            return True

        return any(
            runner.assignment.processor.spec.timeout
            or any(socket.spec.timeout for socket in runner.assignment.sockets)
            for runner in self._runners
        )

    @contextmanager
    def _switching(self) -> Iterator[None]:
        with LOCK:
            try:
                with prompts.ending_at_quit():
                    yield
            except DebuggerQuit:
                # With --pdb, pytest would open the debugger again for a KeyboardInterrupt.
                if pytest_outcomes := sys.modules.get("_pytest.outcomes"):
                    pytest_outcomes.exit("Quitting debugger")
                raise
            finally:
                self._switcher.show(None)
