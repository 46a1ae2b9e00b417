"""An executor's start and end, shown to the application as those of a worker.

A fork server is the worker's main process, and its executors are the pool. Any other executor is
both. That of beat is neither, and sends no signals of a worker.
"""

from __future__ import annotations

import logging
import os
import socket
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import celery
from celery import _state, signals
from celery.app import trace
from celery.worker import WorkController
from flowctl.portable.celery.command_lines import WORKER, Command
from flowctl.portable.celery.pools import GREEN, pool_of

from ..fork_server import ServerHooks, fork_server
from ..log_records import unlogged_stderr
from . import remote_commands

LOG_LEVEL = "CELERY_WORKER_LOGLEVEL"
_PRINTS = "celery.redirected"
"""The logger to which Celery passes printed text."""


class _Stderr:
    """The present `sys.stderr`, which assigns text to the running call.

    Celery would log to the original one.
    """

    def __getattr__(self, name: str) -> Any:
        return getattr(unlogged_stderr(), name)


class Worker(WorkController):  # type: ignore[misc]
    """Celery's worker without its bootsteps; it also stands for the consumer and the pool."""

    def __init__(
        self,
        app: Any,
        setup: dict[str, Any],
        options: dict[str, Any],
        sending: Callable[[], AbstractContextManager[None]],
    ) -> None:
        """`options` are those of its command line; handlers can send tasks inside `sending`."""
        self._sending = sending
        self.app = app
        self._setup = setup
        self._command = Command(WORKER, options)
        self.controller = self.consumer = self
        self.hostname = f"{setup['place']['processor']}@{socket.gethostname()}"
        self.startup_time = datetime.now(UTC)  # noqa: TID251 - for Celery's `info`
        self._process_sender = self.hostname if celery.VERSION >= (5, 7) else None
        self._stderr = _Stderr()
        self._is_announced = False

    @property
    def is_beat(self) -> bool:
        """Whether this process runs beat; `start` may fork one for that."""
        return bool(self._setup.get("is_beat"))

    @property
    def calls(self) -> int:
        """How many tasks this process runs at once."""
        return int(self._setup["calls"]) if self._setup.get("is_executor") else 1

    def start(self, *, is_shared: bool) -> None:
        """Send the signals in the order of Celery's worker.

        A process that `is_shared` with a test keeps its logging.
        """
        app = self.app
        name = self.hostname
        trace.setup_worker_optimizations(app, name)

        if self.is_beat:
            if not (is_shared or self._set_up_logging()):
                self._redirect_prints()
            return

        with self._sending():
            signals.celeryd_init.send(sender=name, instance=self, conf=app.conf, options={})
        pool = pool_of(app.conf)
        self._take_settings(pool)
        self.task_consumer = SimpleNamespace(queues=self._queues())
        with self._sending():
            signals.worker_init.send(sender=self)

        may_redirect = False
        if not is_shared:
            # As in Celery, tasks in a pool of greenlets may wait for others.
            _state._set_task_join_will_block(pool not in GREEN)  # noqa: SLF001
            may_redirect = not self._set_up_logging()
        with self._sending():
            signals.celeryd_after_setup.send(sender=name, instance=self, conf=app.conf)
        if may_redirect:
            self._redirect_prints()
        self._warn_of_bootsteps()

        hooks = ServerHooks(self.announce, self._before_fork, self.run_command, self._stop_main)
        is_spawned = app.conf.get("worker_pool_start_method") == "spawn"
        fork_server.serve(expects_forks=pool == "prefork" and not is_spawned, hooks=hooks)
        if not self.is_beat:
            app.loader.init_worker_process()
            with self._sending():
                signals.worker_process_init.send(sender=self._process_sender)

    def _take_settings(self, pool: str) -> None:
        """Set the attributes that handlers read."""
        self.options: dict[str, Any] = {}
        self.setup_defaults(loglevel=logging.getLevelName(_level() or "INFO"))
        if self.calls > 1:
            self.concurrency = self.calls
        if self.calls > 1 and pool in ("prefork", "solo"):  # a recipe has chosen threads
            self.pool_cls = "threads"
        self.concurrency = self.concurrency or 1

    def _queues(self) -> list[Any]:
        """Return the queues that its command line takes."""
        declared = self.app.amqp.queues
        names = filter(self._command.takes, self._command.queues or declared)
        return [declared.get(name) or declared.new_missing(name) for name in names]

    def _set_up_logging(self) -> bool:
        """Return whether the application has done it, in a handler of `setup_logging`."""
        is_handled = self.app.log.setup(
            _level() or logging.INFO, hostname=self.hostname, colorize=False
        )
        for handler in (*logging.root.handlers, *logging.getLogger("celery.task").handlers):
            if type(handler) is logging.StreamHandler and handler.stream is sys.__stderr__:
                handler.setStream(self._stderr)
        if not _level():  # the record of a call replaces the lines about its receipt and success
            trace.logger.setLevel(trace.logger.level or logging.WARNING)
        return bool(is_handled)

    def _redirect_prints(self) -> None:
        """Log printed text as Celery does, if a handler of the application would receive it."""
        conf = self.app.conf
        loggers = logging.getLogger(_PRINTS), logging.getLogger("celery"), logging.root
        handlers = [handler for logger in loggers for handler in logger.handlers]
        has_reader = any(
            not isinstance(handler, logging.NullHandler)
            and getattr(handler, "stream", None) is not self._stderr
            for handler in handlers
        )
        if conf.worker_redirect_stdouts and has_reader:
            console = sys.stderr
            self.app.log.redirect_stdouts(conf.worker_redirect_stdouts_level)
            vars(sys.stderr)["flowctl_unlogged"] = console

    def _warn_of_bootsteps(self) -> None:
        """Name them again: `plan` does not see those that a signal handler adds."""
        steps = (step for group in self.app.steps.values() for step in group)
        if names := sorted(getattr(step, "__name__", str(step)) for step in steps):
            logging.getLogger("flowctl").warning("bootsteps do not run: %s", ", ".join(names))

    def announce(self) -> None:
        """Report once that tasks can run; a fork server does it for its executors."""
        if not (self._is_announced or self.is_beat):
            self._is_announced = True
            with self._sending():
                signals.worker_ready.send(sender=self)

    def _before_fork(self) -> None:
        signals.worker_before_create_process.send(sender=self)

    def run_command(self, command: dict[str, Any]) -> dict[str, Any] | None:
        """Run a remote control command of the application; return the request with its reply."""
        return remote_commands.run(self, command)

    def stop(self) -> None:
        """Send the signals of a warm shutdown."""
        if self.is_beat:
            return
        if fork_server.is_forked:
            self._stop_process()
        else:
            self._stop_main(with_process=True)

    def _stop_process(self) -> None:
        signals.worker_process_shutdown.send(
            sender=self._process_sender, pid=os.getpid(), exitcode=0
        )

    def _stop_main(self, *, with_process: bool = False) -> None:
        signals.worker_shutting_down.send(
            sender=self.hostname, sig="SIGTERM", how="Warm", exitcode=0
        )
        self.on_close()
        if with_process:
            self._stop_process()
        signals.worker_shutdown.send(sender=self)


def _level() -> str:
    return os.environ.get(LOG_LEVEL, "").upper()
