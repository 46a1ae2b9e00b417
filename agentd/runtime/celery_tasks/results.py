"""Connects an application's result backend with its calls; defines the tasks that workers send.

No user sends these two tasks. `CHORD_TASK` follows the last part of a chord, and sends its body.
`FAILURE_TASK` follows a call that ended without Celery, as by a crash or a cancellation, so that
errbacks and signals still run. `backend.py` explains *entries*; the *report* of a call is added to
the frame of its outcome.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from celery import Task, signals, states
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from flowctl.portable.celery.beat import other_backend
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK, JSON, NO_RESULT
from flowctl.portable.celery.states import exception_of
from flowctl.portable.formats.references import LARGE
from kombu.utils import json as tagged

from ..values import Outcome, write_value
from .backend import ExecutorBackend, StoredByTask
from .task_requests import request_of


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


def stores_errors(task: Any, context: Any) -> bool:
    """Return whether Celery stores the failure of a request."""
    is_ignored = context.ignore_result or task.ignore_result
    return bool(task.store_errors_even_if_ignored or not is_ignored)


def _join_chord(self: Any, chord: str) -> None:
    self.backend.join_chord(self, chord)


def _report_failure(self: Any, call: Any, arguments: Any, kind: str, message: str) -> None:
    """Do what Celery's main process does for a task that was revoked, or whose process has died."""
    context = Context(request_of(arguments, call, b"", self.app))
    task = self.app.tasks.get(context.task, self)
    error = exception_of(kind, message)
    options = {"request": context, "store_result": stores_errors(task, context)}
    if isinstance(error, TaskRevokedError):
        task.backend.mark_as_revoked(context.id, str(error), **options)
        is_expired = kind == "expired"
        is_terminated = call["has_started"]
        signals.task_revoked.send(
            task, request=context, terminated=is_terminated, signum=None, expired=is_expired
        )
    else:
        task.backend.mark_as_failure(context.id, error, **options)
        signals.task_failure.send(
            task,
            task_id=context.id,
            exception=error,
            args=context.args,
            kwargs=context.kwargs,
            traceback=None,
            einfo=None,
        )
