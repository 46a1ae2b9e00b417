"""A Celery application in an executor, and its tasks as those of sockets.

Each attempt gets a `Request` of Celery, and runs through Celery's tracer, the function that calls a
task with its signals and callbacks. The socket `OTHER_TASKS` takes the tasks that have no socket.
"""

from __future__ import annotations

import logging
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime
from typing import Any, ClassVar

from celery import signals
from celery.app import trace
from celery.exceptions import NotRegistered
from flowctl.portable.celery import beat
from flowctl.portable.celery.command_lines import application_of
from flowctl.portable.celery.entries import FAILURE_TASK
from flowctl.portable.celery.loading import load
from flowctl.portable.celery.messages import as_arguments
from flowctl.portable.celery.names import APPLICATION_PREFIX, OTHER_TASKS, name_of
from flowctl.portable.celery.pools import pool_of

from .. import greenlets
from ..application import Application, Host, refuse_override
from ..fork_server import fork_server
from ..lifetime import lifetime
from ..origins import may_act_for_running_call
from ..running_call import current
from ..tasks import Task, describe, parameters_of
from ..values import Fault, Outcome, read_input
from . import remote_commands, results, transport
from .backend import ExecutorBackend, StoredByTask
from .guests import Guest, connect_applications
from .outbox import SignalOutbox
from .task_requests import OWN_TASKS, rejected_message, request_of
from .task_run import SOFT_LIMIT, TaskRun
from .worker import LOG_LEVEL, Worker

_received_log = logging.getLogger("celery.worker.strategy")
_current: ContextVar[TaskRun | None] = ContextVar("flowctl_celery_task", default=None)


def _named_network(app: Any) -> str:
    return app.conf.broker_transport_options.get("network") or ""


class CeleryApplication(Application):
    """The application of a processor; its worker starts when this is made."""

    _has_stopped = False
    _in_signal: tuple[int, int] | None = None
    """The process and the thread that run the handlers of a worker's start."""
    _only: ClassVar[TaskRun | None] = None
    """The running task if there is one at a time, for its threads.

    The processors of a local run share an app.
    """

    def __init__(self, host: Host) -> None:
        setup = host.setup
        self._host = host
        self.name = application_of(setup["celery"])
        self.prefix = setup["place"]["prefix"]
        self.frame_cap = int(setup.get("frame_cap") or 0)
        self.may_exit = bool(setup.get("is_executor"))
        """Whether a hard time limit may end the process; not in a local run."""
        self.has_signal = not host.is_shared and _can_handle_soft_limit()
        """Whether `SOFT_LIMIT` is handled."""
        self._pid = os.getpid()

        queue = setup.get("celery_queue", "").removeprefix(self.prefix)
        self.app, _, options = load(setup["celery"], self._prepare, queue)
        self._limit_lifetime()
        if "loglevel" in options:
            os.environ[LOG_LEVEL] = logging.getLevelName(options["loglevel"])
        self._worker = Worker(self.app, setup, options, self._sending_in_signals)
        if setup.get("imports_only"):
            return
        self._worker.start(is_shared=host.is_shared)

        # It may have been forked, also for beat.
        self._pid = os.getpid()
        self._calls = self._worker.calls
        self._records.since = datetime.fromisoformat(setup["created_at"])
        self.time_limit = self._limit_of_worker("time_limit", options)
        self.soft_time_limit = self._limit_of_worker("soft_time_limit", options)

        if self._calls > 1:
            greenlets.prepare_many_calls()
        for name, task in self.app.tasks.items():
            self._build_tracer(name, task)
        if self.has_signal:
            signal.signal(SOFT_LIMIT, self._raise_time_limit)

        self._worker.announce()
        host.sends.read_setup(setup)  # it may have become that of beat

    def _prepare(self, app: Any) -> None:
        if not self._host.is_shared:  # the applications of a test are left alone
            connect_applications(self._running_for)
        transport.install(app, self._sender)
        self.has_backend = results.install(app, self._stored)
        created_at = datetime.fromisoformat(self._host.setup["created_at"])
        self._records = beat.Records(ExecutorBackend(app, self._stored), created_at)
        beat.register(app, self._records, lambda: self.running("send").outbox.raise_refusal())

    @contextmanager
    def _sending_in_signals(self) -> Iterator[None]:
        """Let this thread send tasks; the worker must send nothing but answers meanwhile."""
        self._in_signal = _own_thread()
        try:
            yield
        finally:
            self._in_signal = None

    def _sender(self, purpose: str) -> transport.Sender:
        if self._in_signal and self._in_signal == _own_thread() and fork_server.wire:
            return Guest(SignalOutbox(fork_server.wire, self.prefix))
        return self.running(purpose)

    def _running_for(self, app: Any, purpose: str) -> transport.Sender:
        """Return the sender, unless a `Celery` object is meant for another network."""
        run = self._sender(purpose)
        named = _named_network(app)
        place = self._host.setup["place"]
        original = os.environ.get("FLOWCTL_PARENT_IN_PRODUCTION") or place["network"].split("--")[0]
        in_code = _named_network(self.app), name_of(self.app.main or "")
        if named and named not in (place["network"], place["home"], original, *in_code):
            raise RuntimeError(
                f"cannot {purpose}: this Celery object names the app {named}, but a task reaches "
                f"only its own app, {place['network']}; put both tasks into one application, "
                "or call the other app over HTTP"
            )
        return run

    def _limit_of_worker(self, name: str, options: dict[str, Any]) -> float:
        """Return an option or else its setting, which only Celery 5.7 copies to the tasks."""
        if self._worker.is_beat:
            return 0
        return options.get(name) or self.app.conf[f"task_{name}"] or 0

    def _limit_lifetime(self) -> None:
        conf = self.app.conf
        if self.may_exit and pool_of(conf) == "prefork":  # as in Celery, no other pool has limits
            most_kib = int(conf.worker_max_memory_per_child or 0)
            lifetime.limit(int(conf.worker_max_tasks_per_child or 0), most_kib << 10)

    def _stored(self) -> StoredByTask:
        return self._sender("use the result backend").stored

    def _build_tracer(self, name: str, task: Any) -> None:
        # Through the module, where Sentry replaces the function.
        app = self.app
        hostname = self._worker.hostname
        task.__trace__ = trace.build_tracer(name, task, app.loader, hostname, app=app)

    def _raise_time_limit(self, _number: int, _frame: Any) -> None:
        if self._only and self._only.error:
            error = self._only.error
            self._only.error = None
            greenlets.raise_in_task(error)

    def task(self, name: str) -> CeleryTask:
        """Return the task of a socket; raises Fault if the application does not have it."""
        refuse_override(self._host, name)
        if name != OTHER_TASKS and name not in self.app.tasks:
            raise Fault("task", f'the Celery application has no task "{name}"; apply it again')
        return CeleryTask(self, self.app.tasks.get(name))

    def running(self, purpose: str) -> TaskRun:
        """Return the task that this code belongs to.

        Raises:
            RuntimeError: there is none.
        """
        run = _current.get()
        only = self._only
        if run is None and only is not None and may_act_for_running_call():
            run = only
        if run is None or run.has_ended or os.getpid() != self._pid:
            message = (
                f"cannot {purpose} outside of a task: while a module is imported, "
                "while a worker stops or forks, in a child process, "
                "or in a thread that has outlived its task"
            )
            logging.getLogger("flowctl").error(message)  # background code often catches all errors
            raise RuntimeError(message)
        return run

    def run(self, value: Any, call: dict[str, Any], body: bytes) -> Outcome:
        """Run the task in an object of arguments."""
        try:
            request = request_of(value, call, body, self.app, self._worker.hostname)
        except Fault as fault:
            message = rejected_message(value, body)
            signals.task_rejected.send(sender=self._worker, message=message, exc=fault.__cause__)
            raise

        if not self.has_backend and request.type in (beat.TASK, FAILURE_TASK):
            # They would fill the application's store of results.
            request.request_dict["ignore_result"] = True

        run = TaskRun(self, call, request)
        token = _current.set(run)
        if self._calls == 1:
            CeleryApplication._only = run
        else:
            greenlets.pass_on(current, _current)

        try:
            self._receive(run, request)
            return run.run()
        finally:
            run.has_ended = True
            CeleryApplication._only = None
            _current.reset(token)
            call["is_internal"] = request.type in OWN_TASKS

    def _receive(self, run: TaskRun, request: Any) -> None:
        """Do what Celery's consumer does with a message; end the run if it cannot start."""
        if request.type not in self.app.tasks:
            error = NotRegistered(request.type)
            about = {"name": request.type, "id": request.id, "message": request.message}
            signals.task_unknown.send(sender=self._worker, exc=KeyError(request.type), **about)
            run.refuse(error)
        if trace.logger.isEnabledFor(logging.INFO):
            data = {"id": request.id, "name": request.name, "eta": request.eta}
            data.update(args=request.argsrepr, kwargs=request.kwargsrepr)
            _received_log.info(trace.LOG_RECEIVED, data, extra={"data": data})
        run.end_if_expired()
        signals.task_received.send(sender=self._worker, request=request)
        if request.task.__trace__ is None:  # it was registered later
            self._build_tracer(request.type, request.task)

    def commands(self) -> list[str]:
        """Return the names of the application's remote control commands."""
        return [] if self._worker.is_beat else sorted(remote_commands.handlers())

    def run_command(self, command: dict[str, Any]) -> dict[str, Any] | None:
        """Run the command in a COMMAND frame; return its reply, if the sender waits for one."""
        return self._worker.run_command(command)

    def stop(self) -> None:
        """Close the scheduler of beat, and send the signals of the shutdown."""
        if self._has_stopped:
            return
        self._has_stopped = True
        beat.close(self.app)
        self._worker.stop()


class CeleryTask(Task):
    """The task of a socket; without one, the input names it."""

    def __init__(self, application: CeleryApplication, task: Any) -> None:
        super().__init__(task.run if task else lambda **_: None)
        self._application = application
        self.offers = ()
        self.is_async = False

        parameters = parameters_of(self.function)
        self.arguments = [
            describe(position, parameter) for position, parameter in enumerate(parameters)
        ]
        if task is None:  # by this, senders know which application a network runs
            self.module = APPLICATION_PREFIX + (application.app.main or "")
        self._names = [
            parameter.name
            for parameter in parameters
            if parameter.kind is not parameter.VAR_KEYWORD
        ]

    def start(self, call: dict[str, Any], body: bytes, _limit: int) -> Outcome:
        """Run a call."""
        value = as_arguments(read_input(call, body), call, self._names)
        return self._application.run(value, call, body)


def _own_thread() -> tuple[int, int]:
    return os.getpid(), threading.get_ident()


def _can_handle_soft_limit() -> bool:
    return bool(SOFT_LIMIT) and threading.current_thread() is threading.main_thread()
