"""A Celery application that notes its requests, signals, hooks and log records in `notes.jsonl`.

`side.json` beside it has its settings, and the database of Django if it uses one.
"""

import inspect
import json
import logging
import os
import signal
import threading
import time
import types
from pathlib import Path
from typing import Any

import kombu
from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import Celery, Task, _state, signals
from celery.app.task import Context
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.result import AsyncResult
from celery.utils.dispatch import Signal
from celery.utils.log import get_task_logger
from celery.worker import WorkController
from celery.worker.consumer import Consumer
from celery.worker.control import control_command
from celery.worker.request import Request

FOLDER = Path(__file__).parent
NOTES = FOLDER / "notes.jsonl"
SIDE = json.loads((FOLDER / "side.json").read_text())
IMPORTED_BY = os.getpid()
SEEN: list[str] = []
"""The signals that this process has handled, or the process from which it was forked."""
SESSIONS: list[int] = []
"""The sessions of the database that the main process has used."""
_ATTEMPTS: dict[str, threading.Lock] = {}


def session() -> int:
    if not SIDE["database"]:
        return 0
    from django.db import connection

    with connection.cursor() as cursor:
        cursor.execute("select pg_backend_pid()")
        return int(cursor.fetchone()[0])


if SIDE["database"]:
    DATABASES = {"default": SIDE["database"]}
    os.environ["DJANGO_SETTINGS_MODULE"] = __name__
    SESSIONS.append(session())


def properties(value: Any) -> dict[str, Any]:
    """Return all public properties of an object."""
    members = inspect.getmembers(type(value), lambda member: isinstance(member, property))
    return {name: getattr(value, name) for name, _ in members if not name.startswith("_")}


def describe(value: Any) -> Any:  # noqa: PLR0911
    """Return what the application can read in a value, as JSON."""
    if isinstance(value, ExceptionWithTraceback):
        value = value.exc
    if isinstance(value, dict):
        return {str(name): describe(item) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [describe(item) for item in value]
    if value is None or isinstance(value, (str, int, float)):
        return value
    if (parts := _parts(value)) is not None:
        return describe(parts)
    if isinstance(value, (Task, Celery, logging.Logger, AsyncResult, kombu.Queue)):
        return str(getattr(value, "name", None) or getattr(value, "id", None) or value.main)
    if isinstance(value, types.TracebackType) or "Traceback" in type(value).__name__:
        return "a traceback"
    return value.isoformat() if hasattr(value, "isoformat") else f"a {type(value).__name__}"


def _parts(value: Any) -> dict[str, Any] | None:  # noqa: PLR0911
    if isinstance(value, BaseException):
        return {"type": type(value).__name__, "text": str(value)}
    if isinstance(value, ExceptionInfo):
        return {"exception": value.exception, "internal": value.internal}
    if isinstance(value, Context):
        names = {*vars(Context), *vars(value)}
        fields = {name: getattr(value, name) for name in names if not name.startswith("_")}
        return {name: field for name, field in fields.items() if not callable(field)}
    if isinstance(value, Request):
        fields = {**properties(value), "name": value.name, "time_limits": value.time_limits}
        return {name: field for name, field in fields.items() if not callable(field)}
    if isinstance(value, kombu.Message):
        return {name: getattr(value, name) for name in ("headers", "delivery_info", "content_type")}
    if isinstance(value, (WorkController, Consumer)):
        worker = getattr(value, "controller", value)
        return {"hostname": value.hostname, "app": value.app, "queues": [*worker.app.amqp.queues]}
    return None


def note(kind: str, task_id: Any, fields: dict[str, Any], retries: int = 0) -> None:
    """Append an observation; those in a task belong to it, unless they name another one."""
    task = _state.get_current_worker_task()
    is_in_task = task is not None and task_id in (None, task.request.id)
    line = {
        "kind": kind,
        "id": task.request.id if is_in_task else task_id,
        "task": task.name if is_in_task else "",
        "retries": task.request.retries if is_in_task else retries,
        "is_in_main": os.getpid() == IMPORTED_BY,
        "fields": describe(fields),
    }
    descriptor = os.open(NOTES, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(descriptor, f"{json.dumps(line)}\n".encode())
    os.close(descriptor)


def _on_signal(signal: Signal, **arguments: Any) -> None:
    request = arguments.get("request")
    headers = arguments.get("headers") or getattr(arguments.get("message"), "headers", {})
    task_id = arguments.get("task_id") or getattr(request, "id", None) or headers.get("id")
    retries = getattr(request, "request_dict", headers).get("retries", 0)
    if signal is signals.worker_process_init:
        arguments["inherited"] = list(SEEN)
    if signal is signals.worker_ready:
        SESSIONS.append(session())
        arguments["concurrency"] = arguments["sender"].controller.concurrency
        arguments["queues"] = sorted(q.name for q in arguments["sender"].task_consumer.queues)
        arguments["log_handlers"] = [type(handler).__name__ for handler in logging.root.handlers]
    if signal is signals.worker_init:
        arguments["pool_cls"] = str(arguments["sender"].pool_cls)
    if signal.name.startswith("worker_") and signal.name not in SEEN:
        SEEN.append(signal.name)
    if signal is signals.task_prerun:  # in Celery's threads, a retry may overtake its sender
        _ATTEMPTS.setdefault(task_id, threading.Lock()).acquire()
    note(signal.name, task_id, arguments, retries)
    if signal is signals.task_postrun:
        _ATTEMPTS[task_id].release()
    if signal is signals.task_prerun:
        note("request", task_id, _parts(arguments["task"].request))


class _Handler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        data = getattr(record, "data", None)
        fields = {"level": record.levelname, "message": record.getMessage(), "data": data}
        fields.update(processName=record.processName, has_traceback=bool(record.exc_info))
        note(f"log.{record.name}", data and data.get("id"), fields)


def _add_handler(logger: logging.Logger, **_: Any) -> None:
    logger.addHandler(_Handler())


logging.root.addHandler(logging.NullHandler())  # `worker_hijack_root_logger` removes it
for _signal in vars(signals).values():
    # A handler of `setup_logging` replaces Celery's logging.
    if isinstance(_signal, Signal) and _signal is not signals.setup_logging:
        _signal.connect(_on_signal)
signals.after_setup_logger.connect(_add_handler)
signals.after_setup_task_logger.connect(_add_handler)


def _noting_request(name: str) -> Any:
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        arguments = inspect.signature(getattr(Request, name)).bind(self, *args, **kwargs).arguments
        fields = {key: value for key, value in arguments.items() if key != "self"}
        note(f"Request.{name}", self.id, fields, self.request_dict["retries"])
        return getattr(Request, name)(self, *args, **kwargs)

    return method


def _noting_hook(name: str) -> Any:
    def method(_self: Any, *args: Any) -> None:
        fields = dict(zip(names, args, strict=True))
        note(name, fields["task_id"], fields)

    names = [*inspect.signature(getattr(Task, name)).parameters][1:]
    return method


_METHODS = ("on_accepted", "on_timeout", "on_retry", "on_failure")
_HOOKS = ("before_start", "on_success", "on_retry", "on_failure", "after_return")
NotingRequest = type("NotingRequest", (Request,), {n: _noting_request(n) for n in _METHODS})
Noting = type("Noting", (Task,), {"Request": NotingRequest, **{n: _noting_hook(n) for n in _HOOKS}})


kombu.serialization.register("unlisted", json.dumps, json.loads, "application/x-unlisted")
app = Celery(SIDE["name"])
app.conf.update(SIDE["settings"])


def task(function: Any = None, **options: Any) -> Any:
    def register(function: Any) -> Any:
        return app.task(function, name=function.__name__, base=Noting, **options)

    return register(function) if function else register


def echo(*args: Any, **kwargs: Any) -> Any:
    return [args, kwargs]


first, second, last = (app.task(echo, name=n, base=Noting) for n in ("first", "second", "last"))


@task
def errback() -> None: ...


@task
def inline_errback(request: Any, exc: Exception, traceback: Any) -> None:
    note("inline_errback", request.id, {"request": request, "exc": exc, "traceback": traceback})


@task
def fail(*_: Any) -> None:
    raise ValueError("no stock", 7)


@task(throws=(KeyError,))
def fail_as_expected() -> None:
    raise KeyError("tea")


@task(bind=True)
def retry_once(self: Any) -> int:
    if not self.request.retries:
        raise self.retry(exc=KeyError("not yet"), countdown=0)
    return self.request.retries


@task(autoretry_for=(OSError,), max_retries=1, default_retry_delay=0)
def retry_in_vain() -> None:
    raise OSError("no disk")


@task(bind=True)
def ignore(self: Any) -> None:
    self.update_state(state="SKIPPED", meta={"done": 1})
    raise Ignore


@task(bind=True, acks_late=True)
def reject(self: Any, requeue: bool) -> str:
    if self.request.delivery_info["redelivered"]:
        return "second delivery"
    raise Reject("not for me", requeue=requeue)


@task
def return_unserializable() -> Any:
    return lambda: None


class BrokenHook(Noting):
    def on_success(self, *_: Any) -> None:
        raise RuntimeError("a broken hook")

    def on_failure(self, exc: Exception, *_: Any) -> None:
        if isinstance(exc, KeyError):  # Celery calls it again with the error of the hook
            raise RuntimeError("a broken hook")


@app.task(name="break_hook", base=BrokenHook)
def break_hook(fails: bool) -> None:
    if fails:
        raise KeyError("before the hook")


@task(rate_limit="100/s")
def speak() -> None:
    get_task_logger("speaker").info("a record of the task")
    logging.getLogger("library").warning("a record of a library")
    separate = logging.getLogger("separate")  # no handler of it prints
    separate.propagate = False
    separate.addHandler(_Handler())
    separate.warning("a record that is not passed on")
    print("printed")


@task
def spawn() -> None:
    second.delay()


@task(bind=True)
def replace(self: Any) -> None:
    raise self.replace(second.s(1))


@task
def hold(name: str) -> str:
    try:
        while not (FOLDER / name).exists():
            time.sleep(0.02)
    except SoftTimeLimitExceeded:
        return "cleaned up"
    return "released"


@task
def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


@task
def shares_session() -> bool:
    return session() in SESSIONS


@task
def broadcast() -> Any:
    return app.control.broadcast("refresh", {"head": "of a task"}, reply=True, limit=1, timeout=120)


@control_command()
def refresh(state: Any, head: Any) -> dict[str, Any]:
    SESSIONS.append(session())
    is_in_main = os.getpid() == IMPORTED_BY
    return {"head": head, "is_in_main": is_in_main, "state": sorted(state), "app": state.app.main}


@control_command()
def break_command(_state: Any) -> None:
    raise LookupError("a broken command")
