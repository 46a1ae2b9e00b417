"""A Celery application in an executor, and its tasks as those of sockets.

`call` is the head of a CALL frame, and `setup` that of the SETUP frame (`wire.py`). A *request* is
Celery's dict about one attempt of a task, and the *tracer* is Celery's function that runs a task
with its signals and callbacks. The socket `OTHER_TASKS` takes the tasks that have no socket.
"""

from __future__ import annotations

import logging
import os
import signal
import threading
from contextvars import ContextVar
from datetime import datetime
from typing import Any, ClassVar

from celery import signals
from celery.app import trace
from celery.exceptions import NotRegistered
from flowctl.portable.celery import beat
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK
from flowctl.portable.celery.loading import load
from flowctl.portable.celery.messages import as_arguments
from flowctl.portable.celery.names import APPLICATION_PREFIX, OTHER_TASKS
from flowctl.portable.celery.pools import pool_of

from .. import greenlets
from ..lifetime import lifetime
from ..origins import may_act_for_running_call
from ..running_call import current
from ..tasks import Task, describe, parameters_of
from ..values import Fault, Outcome, read_input
from . import results, transport
from .backend import ExecutorBackend, StoredByTask
from .received import announce, report_unknown
from .task_requests import request_of
from .task_run import SOFT_LIMIT, TaskRun
from .worker import Worker

_OWN_TASKS = (beat.TASK, CHORD_TASK, FAILURE_TASK)
_current: ContextVar[TaskRun | None] = ContextVar("flowctl_celery_task", default=None)


class Application:
    """The application of a processor; its worker has started when this is made."""

    _only: ClassVar[TaskRun | None] = None
    """The running task if there is one at a time, for its threads.

    The processors of a local run share an app.
    """

    def __init__(self, setup: dict[str, Any], *, is_shared: bool) -> None:
        place = setup["place"]
        self.prefix = place["prefix"]
        self.frame_cap = int(setup.get("frame_cap") or 0)
        self.may_exit = bool(setup.get("is_executor"))
        """Whether a hard time limit may end the process; not in a local run."""
        self.has_signal = not is_shared and threading.current_thread() is threading.main_thread()
        """Whether `SOFT_LIMIT` is handled."""
        self._pid = os.getpid()
        self._calls = setup["calls"] if self.may_exit else 1
        self._created_at = datetime.fromisoformat(setup["created_at"])
        self.app = load(setup["celery"], self._prepare)
        conf = self.app.conf
        if self.may_exit and pool_of(conf) == "prefork":  # as in Celery, no other pool has limits
            most_kib = int(conf.worker_max_memory_per_child or 0)
            lifetime.limit(int(conf.worker_max_tasks_per_child or 0), most_kib << 10)
        self._worker = Worker(self.app, place["processor"], self._calls)
        self._worker.start(is_shared=is_shared)
        self._pid = os.getpid()  # it may have been forked
        if self._calls > 1:
            greenlets.prepare_many_calls()
        for name, task in self.app.tasks.items():
            self._build_tracer(name, task)
        if self.has_signal:
            signal.signal(SOFT_LIMIT, self._raise_time_limit)
        self._worker.announce()

    def _prepare(self, app: Any) -> None:
        transport.install(app, self.running)
        self.has_backend = results.install(app, self._stored)
        records = beat.Records(ExecutorBackend(app, self._stored), self._created_at)
        beat.register(app, records, lambda: self.running("send").outbox.raise_refusal())

    def _stored(self) -> StoredByTask:
        return self.running("use the result backend").stored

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
                "in a worker signal, in a child process, "
                "or in a thread that has outlived its task"
            )
            logging.getLogger("flowctl").error(message)  # background code often catches all errors
            raise RuntimeError(message)
        return run

    def run(self, value: Any, call: dict[str, Any], body: bytes) -> Outcome:
        """Run the task in an object of arguments."""
        try:
            request = request_of(value, call, body, self.app)
        except Fault as fault:
            signals.task_rejected.send(sender=self._worker, message=body, exc=fault.__cause__)
            raise
        request["hostname"] = self._worker.hostname
        if not self.has_backend and request["task"] in (beat.TASK, FAILURE_TASK):
            request["ignore_result"] = True  # they would fill the application's store of results
        run = TaskRun(self, call, request)
        token = _current.set(run)
        if self._calls == 1:
            Application._only = run
        else:
            greenlets.pass_on(current, _current)
        try:
            return run.run(self._receive(run, request))
        finally:
            run.has_ended = True
            Application._only = None
            _current.reset(token)
            call["is_internal"] = request["task"] in _OWN_TASKS

    def _receive(self, run: TaskRun, request: dict[str, Any]) -> Any:
        """Return the task of a request, or fail the run if the application does not have it."""
        task = self.app.tasks.get(request["task"])
        if task is None:
            report_unknown(self._worker, request, error := NotRegistered(request["task"]))
            run.refuse(error)
        if signals.task_received.receivers:
            announce(self._worker, task, request)
        if task.__trace__ is None:  # it was registered later
            self._build_tracer(task.name, task)
        return task

    def stop(self) -> None:
        """Close the scheduler of beat, and send the signals of the shutdown."""
        beat.close(self.app)
        self._worker.stop()


class CeleryTask(Task):
    """The task of a socket; without one, the input names it."""

    def __init__(self, application: Application, task: Any) -> None:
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
