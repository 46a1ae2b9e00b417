"""Flows in the process of a test, for `flowctl.client`."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from math import inf

from agentd.local.local_queue import LocalQueue
from agentd.local.processor_runner import ProcessorRunner, load_runners
from agentd.local.shared_process import SharedPython, SharedSwitcher
from flowctl.model.local_run import LocalRunOrder
from flowctl.services.control import Control

LOCK = threading.RLock()
"""Variables, folder and dispatcher belong to the process, so threads take turns."""


class SharedFlow:
    """A queue and the processors that serve it; between its methods the process is the test's."""

    def __init__(self, control: Control, order: LocalRunOrder) -> None:
        self._control = control
        self._switcher = SharedSwitcher()
        self._runners: list[ProcessorRunner] = []
        self.queue = LocalQueue(control, (), order)

    def load(self, network: str) -> None:
        """Load the code of a network, and run its `on_start` hooks."""
        with self._switching():
            order, found = LocalRunOrder(network=network, begin=()), []
            for runner in load_runners(self._control, order, self._switcher):
                self._runners.append(runner)  # it must be stopped even if the next one fails
                found.append(runner)
            self.queue.serve(found)

    def run(self, until: float = inf) -> None:
        """Run the calls that are due up to this simulated time."""
        with self._switching():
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
        with self._switching(), ExitStack() as stack:
            while self._runners:
                stack.callback(self._runners.pop().stop)

    @contextmanager
    def _switching(self) -> Iterator[None]:
        with LOCK:
            try:
                yield
            finally:
                self._switcher.show(None)
