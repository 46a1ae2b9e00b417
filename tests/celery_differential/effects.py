"""A Celery application in one profile of `changes.py`; its tasks note their ends in files.

`side.json` beside it names the profile, and has the settings for the broker and the results.
"""

import json
import logging
import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from celery import Celery, signals
from celery.beat import PersistentScheduler
from celery.exceptions import SoftTimeLimitExceeded
from celery.result import ResultSet
from celery.utils.log import get_task_logger
from celery.worker.request import Request
from changes import PROFILES

FOLDER = Path(__file__).parent
SIDE = json.loads((FOLDER / "side.json").read_text())
NAME = SIDE["profile"]
PROFILE = PROFILES[NAME]
SPARE_QUEUE = f"spare-{NAME}"
LOG = FOLDER / "log.txt"
MODULES = ("of_imports", "of_include", "of_option")

os.environ["TZ"] = "JST-9"
time.tzset()
EARLY_HANDLER = logging.NullHandler()
logging.root.addHandler(EARLY_HANDLER)

app = Celery(NAME)
queue = PROFILE.needs.get("task_default_queue", NAME)
queues = {name: {"exchange": name, "routing_key": name} for name in (queue, SPARE_QUEUE)}
app.conf.update(task_default_queue=queue, task_queues=queues, worker_concurrency=2)
app.conf.update({**PROFILE.needs, **PROFILE.settings, **SIDE["settings"]})


def note(name: str, value: Any) -> None:
    draft = FOLDER / os.urandom(8).hex()
    draft.write_text(json.dumps(value, default=repr))
    draft.rename(FOLDER / f"{name}.note")


@signals.task_prerun.connect
def _note_start(task: Any, **_: Any) -> None:
    task.request.started = time.time()


@signals.task_postrun.connect
def _note_end(task: Any, task_id: str, state: str, retval: Any, **_: Any) -> None:
    request = task.request
    fields = {name: getattr(request, name) for name in ("argsrepr", "eta", "retries", "task")}
    fields |= {name: request.delivery_info.get(name) for name in ("exchange", "routing_key")}
    fields |= {
        "state": state,
        "value": str(retval),
        "priority": request.delivery_info.get("priority") or 0,
        "worker": request.hostname.partition("@")[0],
        "errbacks": len(request.errbacks or ()),
        "colour": getattr(task, "colour", None),
        "modules": [name for name in MODULES if name in sys.modules],
        "has_early_handler": EARLY_HANDLER in logging.root.handlers,
        "is_main_thread": threading.current_thread() is threading.main_thread(),
        "pid": os.getpid(),
        "period": [request.started, time.time()],
    }
    note(f"{task_id}-retry" if state == "RETRY" else task_id, fields)


@signals.task_rejected.connect
def _note_rejection(message: Any, **_: Any) -> None:
    note(message.headers["id"], {"state": "REJECTED"})


@signals.task_revoked.connect
def _note_revocation(request: Any, **_: Any) -> None:
    note(request.id, {"state": "REVOKED"})


@signals.after_setup_logger.connect
@signals.after_setup_task_logger.connect
def _copy_log(logger: logging.Logger, **_: Any) -> None:
    copy = logging.FileHandler(LOG)
    copy.setFormatter(logger.handlers[-1].formatter)
    logger.addHandler(copy)


class NotingRequest(Request):
    def on_accepted(self, *args: Any, **kwargs: Any) -> None:
        note("accepted", True)
        super().on_accepted(*args, **kwargs)


class NotingScheduler(PersistentScheduler):
    def tick(self, *args: Any, **kwargs: Any) -> float:
        note("interval", float(self.max_interval))
        return super().tick(*args, **kwargs)


def _noting_timeout(join: Any) -> Any:
    def method(self: Any, timeout: float | None = None, *args: Any, **kwargs: Any) -> Any:
        if timeout:
            note("join_timeout", timeout)
        return join(self, timeout, *args, **kwargs)

    return method


ResultSet.join = _noting_timeout(ResultSet.join)
ResultSet.join_native = _noting_timeout(ResultSet.join_native)


def task(**options: Any) -> Any:
    """Register a task; unless an option is None, the settings for results and rates spare it."""

    def register(function: Any) -> Any:
        name = function.__name__
        changed = {key: value for key, (of, value) in PROFILE.task_options.items() if of == name}
        usual = {"name": name, "ignore_result": False, "rate_limit": 0}
        return app.task(**{**usual, **options, **changed})(function)

    return register


@task()
def echo(*args: Any) -> Any:
    return args


@task()
def routed() -> None: ...


@task()
def named() -> None: ...


@task()
def perishable() -> None: ...


@task(rate_limit=None)
def paced() -> None: ...


@task(rate_limit="1/s")
def limited() -> None: ...


@task(ignore_result=None)
def quiet() -> None: ...


@task()
def tick() -> None:
    note("tick", True)


@task()
def verbose() -> str:
    return "a long result"


@task()
def type_of(value: Any) -> str:
    return type(value).__name__


@task(bind=True)
def own_state(self: Any) -> str:
    return self.AsyncResult(self.request.id).state


@task()
def fail() -> None:
    raise ValueError("sold out")


@task(ignore_result=False)
def store_result() -> None:
    pass


@task(ignore_result=True)
def fail_quietly() -> None:
    raise ValueError("sold out")


@task(bind=True)
def retry_always(self: Any) -> None:
    raise self.retry(countdown=0)


@task(bind=True)
def retry_later(self: Any) -> None:
    if not self.request.retries:
        raise self.retry()


@task()
def spawn() -> str:
    return echo.delay().id


@task()
def speak(word: str) -> None:
    logging.getLogger("library").warning("%s logged", word)
    logging.getLogger("library").debug("%s debugged", word)
    get_task_logger("speaker").warning("%s reported", word)
    print(f"{word} printed")


def _sleep(seconds: float) -> str:
    try:
        time.sleep(seconds)
    except SoftTimeLimitExceeded:
        return "limited"
    return "slept"


def _sleep_despite_soft_limit(seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(SoftTimeLimitExceeded):
            time.sleep(0.2)


@task()
def sleep(seconds: float) -> str:
    return _sleep(seconds)


@task()
def nap() -> str:
    return _sleep(2)


@task()
def stubborn_sleep() -> None:
    _sleep_despite_soft_limit(9)


@task(soft_time_limit=0.5)  # Celery sets the hard limit only after the soft one
def stubborn_nap() -> None:
    _sleep_despite_soft_limit(3)
