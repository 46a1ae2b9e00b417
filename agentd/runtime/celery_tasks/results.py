"""Connects an application's result backend with its calls; defines the tasks that workers send.

No user sends these two tasks. `CHORD_TASK` follows the last part of a chord, and sends its body.
`FAILURE_TASK` follows a call that ended without Celery, as by a crash or a cancellation, so that
errbacks and signals still run. `call["report"]` is added to the frame of the outcome.
"""

from __future__ import annotations

import json
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import Task, states
from celery.exceptions import TaskRevokedError
from flowctl.portable.celery.beat import other_backend
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK, JSON, NO_RESULT
from flowctl.portable.celery.states import exception_of
from flowctl.portable.formats.references import LARGE
from kombu.utils import json as tagged

from ..values import Outcome, write_value
from .backend import ExecutorBackend, StoredByTask
from .task_requests import request_of

_REPEATING = ("acks_late", "retry_on_worker_lost")
_options_lock = threading.Lock()


def install(app: Any, run: Callable[[], StoredByTask]) -> bool:
    """Give an application flowctl's backend unless it keeps another; return whether it got it."""
    options = {"base": Task, "bind": True, "ignore_result": True, "shared": False}
    app.task(name=FAILURE_TASK, **options)(_report_failure)
    if other_backend(app):
        return False
    app._backend_cache = ExecutorBackend(app, run)  # noqa: SLF001 - that of all threads
    app.task(name=CHORD_TASK, **options)(_join_chord)
    return True


def outcome_of(
    stored: StoredByTask, value: Any, state: str, limit: int, *, has_backend: bool
) -> Outcome:
    """Return the result of a call, and add its entries to its report.

    `value` is what the task returned.
    """
    content_type, body = stored.result or (JSON, NO_RESULT)
    if not has_backend and state == states.SUCCESS:  # the record is only for people
        with suppress(TypeError, ValueError, RecursionError):
            body = tagged.dumps(value).encode()
    if len(body) > LARGE:
        is_json = content_type == JSON
        data = json.loads(body) if is_json else body
        content_type, body = write_value(data, limit, stored.call, body if is_json else b"")
    if stored.entries or state != states.SUCCESS:  # also none show that Celery knows the failure
        stored.call["report"]["entries"] = stored.end()
    return Outcome(content_type, body)


def _join_chord(self: Any, chord: str) -> None:
    self.backend.join_chord(self, chord)


def _report_failure(self: Any, call: Any, arguments: Any, kind: str, message: str) -> None:
    """Do what Celery's main process does for a task that was revoked, or whose process has died."""
    request = request_of(arguments, call, b"", self.app, self.request.hostname, unknown=self)
    error = exception_of(kind, message)
    if not isinstance(error, TaskRevokedError):
        report_loss(request, error)
        return
    signum = signal.SIGTERM if call["has_started"] else None
    reason = "terminated" if signum else str(error)
    request._announce_revoked(reason, bool(signum), signum, kind == "expired")  # noqa: SLF001


def report_loss(request: Any, error: Exception) -> None:
    """Let Celery record the failure of a task whose process has ended without one.

    The worker has decided that the task does not run again, so the options for that must not apply.
    """
    task = request.task
    with _options_lock:
        options = {name: getattr(task, name, False) for name in _REPEATING}
        vars(task).update(dict.fromkeys(_REPEATING, False))
        try:
            raise error
        except type(error):
            request.on_failure(ExceptionInfo())
        finally:
            vars(task).update(options)
