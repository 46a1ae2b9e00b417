"""Main function of a worker."""

import ctypes
import gc
import logging
import os
import signal
import threading
from collections.abc import Callable
from contextlib import ExitStack

from agentd.execution.identity import Identity, read_identity
from agentd.worker.status_report import StatusReporter
from agentd.worker.worker import Worker
from flowctl.base.config.settings import Settings, load
from flowctl.base.daemons.hardening import hide, keep_capabilities
from flowctl.base.daemons.log import follow_file, set_up
from flowctl.base.daemons.workers import CUT_SIGNAL
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError, Unavailable
from flowctl.services.control import Control, open_control

_PR_SET_CHILD_SUBREAPER = 36
_BROKEN_THREAD = 70
"""Exit status after an unexpected error in any thread."""
_CONNECT_PAUSE = 1.0
_NEW_OBJECTS = 20_000
"""Objects after which Python searches for garbage.

With its default of 700, it examines each call that the worker holds several times, which takes an
eighth of the worker's time.
"""

Begin = Callable[[Settings, ExitStack], tuple[Identity, Control | None]]
"""Returns a worker's identity, and its connections if they are open; the stack closes them."""


def main(arguments: list[str]) -> int:
    """Run a worker; return its exit status."""
    return run(lambda _settings, _stack: (read_identity(arguments[-1]), None))


def run(begin: Begin) -> int:
    """Set up this process and run the worker that `begin` returns; return its exit status."""
    try:
        hide()
        keep_capabilities()
        settings = load()

        set_up(settings.log_level, "json")
        threading.excepthook = _end
        gc.set_threshold(_NEW_OBJECTS)
        # Orphaned processes of user code become our children, so that they can be found and killed.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)

        with ExitStack() as stack:
            identity, control = begin(settings, stack)
            follow_file(settings.paths.logs)  # a forked worker has its log only now
            control = control or stack.enter_context(
                open_control(settings, name=identity.worker, worker_of=identity.agent)
            )

            _wait_for_servers(control, identity)
            core = Worker(control, identity)

            for number in (signal.SIGTERM, signal.SIGINT):
                signal.signal(number, lambda _number, _frame: core.shutdown.begin())
            signal.signal(CUT_SIGNAL, lambda _number, _frame: core.shutdown.cut_short())
            return core.run()
    except FlowError as error:
        logging.getLogger(__name__).error("%s %s", error, error.remedy)
        return 1


def _wait_for_servers(control: Control, identity: Identity) -> None:
    """Wait until the broker can be opened, which may need the database: an exit would be a crash.

    The worker itself waits in all later outages.
    """
    reporter = StatusReporter(identity.status)
    for _ in poll(_CONNECT_PAUSE):
        try:
            control.lazy_broker.enter()
        except Unavailable as error:
            reporter.wait_for_server(str(error), control.clock.monotonic())
        else:
            return


def _end(failure: threading.ExceptHookArgs) -> None:
    """End the process: without one of its threads a worker would only look alive."""
    logging.getLogger(__name__).critical(
        "a thread failed: %r", failure.exc_value, exc_info=failure.exc_value
    )
    os._exit(_BROKEN_THREAD)
