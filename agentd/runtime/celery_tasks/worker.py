"""An executor's start and end, shown to the application as those of a worker.

A fork server is the worker's main process, and its executors are the pool. Any other executor is
both.
"""

from __future__ import annotations

import logging
import os
import socket
import sys
from typing import Any

from celery import _state, signals
from celery.app import trace
from flowctl.portable.celery.pools import GREEN, pool_of

from ..fork_server import fork_server

_LEVEL = "CELERY_WORKER_LOGLEVEL"


class _Stderr:
    """The present `sys.stderr`, which assigns text to the running call.

    Celery would log to the original one.
    """

    def __getattr__(self, name: str) -> Any:
        return getattr(sys.stderr, name)


class Worker:
    """The sender of worker signals, in place of Celery's worker and of its consumer."""

    pool_cls = "solo"
    concurrency = 1

    def __init__(self, app: Any, processor: str, calls: int) -> None:
        self.app = app
        self.controller = self
        self.hostname = f"{processor}@{socket.gethostname()}"
        if calls > 1:
            self.pool_cls = "threads"
            self.concurrency = calls

    def start(self, *, is_shared: bool) -> None:
        """Send the signals in the order of Celery's worker.

        A process that `is_shared` with a test keeps its logging.
        """
        app = self.app
        name = self.hostname
        trace.setup_worker_optimizations(app, name)
        signals.celeryd_init.send(sender=name, instance=self, conf=app.conf, options={})
        signals.worker_init.send(sender=self)
        if not is_shared:
            # As in Celery, tasks in a pool of greenlets may wait for others.
            _state._set_task_join_will_block(pool_of(app.conf) not in GREEN)  # noqa: SLF001
            self._set_up_logging()
        signals.celeryd_after_setup.send(sender=name, instance=self, conf=app.conf)
        is_prefork = pool_of(app.conf) == "prefork"
        fork_server.serve(expects_forks=is_prefork, on_start=self.announce, on_stop=self._stop_main)
        app.loader.init_worker_process()
        signals.worker_process_init.send(sender=None)

    def _set_up_logging(self) -> None:
        level = os.environ.get(_LEVEL, "").upper()
        self.app.log.setup(level or logging.INFO, hostname=self.hostname, colorize=False)
        for handler in (*logging.root.handlers, *logging.getLogger("celery.task").handlers):
            if type(handler) is logging.StreamHandler and handler.stream is sys.__stderr__:
                handler.setStream(_Stderr())
        if not level:  # the record of a call replaces the line about its success
            trace.logger.setLevel(trace.logger.level or logging.WARNING)

    def announce(self) -> None:
        """Report that tasks can run."""
        if not fork_server.is_forked:
            signals.worker_ready.send(sender=self)

    def stop(self) -> None:
        """Send the signals of a warm shutdown."""
        if fork_server.is_forked:
            self._stop_process()
        else:
            self._stop_main(with_process=True)

    def _stop_process(self) -> None:
        signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)

    def _stop_main(self, *, with_process: bool = False) -> None:
        signals.worker_shutting_down.send(
            sender=self.hostname, sig="SIGTERM", how="Warm", exitcode=0
        )
        if with_process:
            self._stop_process()
        signals.worker_shutdown.send(sender=self)
        self.app.loader.shutdown_worker()
