"""A Celery application for the tests of results and canvases."""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, chain, group
from celery.exceptions import Ignore

app = Celery("canvases", set_as_current=False)
app.conf.update(
    broker_transport="flowctl.celery:Transport",
    result_backend="flowctl://",
    worker_concurrency=2,
)
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


class Refused(Exception):
    """An exception of the application."""


def wait_for(path):
    while not Path(path).exists():
        time.sleep(0.01)


@app.task
def add(x, y):
    return x + y


@app.task
def add_in(network):
    other = Celery(broker="flowctl://", set_as_current=False)
    other.conf.broker_transport_options = {"network": network}
    return other.send_task(add.name, (1, 2)).id


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def echo(value):
    return value


@app.task
def unique(values):
    return set(values)


@app.task
def fail(*_):
    raise Refused("no stock", 7)


@app.task
def note(value, path):
    with Path(path).open("a") as file:
        print(value, file=file)
    return value


@app.task
def on_error(request, error, _traceback, path):
    note(f"{request.task}: {type(error).__name__}", path)


@app.task
def bad_errback(_request, error, _traceback):
    raise error


@app.task
def die():
    os.kill(os.getpid(), signal.SIGKILL)


@app.task
def kill_worker_once(value, path):
    if not Path(path).exists():
        Path(path).touch()
        os.kill(os.getppid(), signal.SIGKILL)
        signal.pause()
    return value


@app.task(bind=True, track_started=True)
def progress(self, folder):
    wait_for(f"{folder}/STARTED")
    self.update_state(state="PROGRESS", meta={"done": 1})
    wait_for(f"{folder}/PROGRESS")
    return self.AsyncResult(self.request.id).info


@app.task(bind=True)
def own_state(self):
    self.update_state(state="SKIPPED", meta="nothing to do")
    raise Ignore


@app.task(bind=True)
def again(self):
    raise self.retry(exc=Refused("later"), countdown=3600)


@app.task(bind=True)
def return_after_retry(self, value, countdown, path):
    note(self.request.retries, path)
    if self.request.retries < 2:
        self.retry(countdown=countdown, throw=False)
    return value


@app.task(bind=True)
def replaced(self, x):
    raise self.replace(chain(add.s(x, 1), group(add.s(10), add.s(20)), total.s()))


@app.task(bind=True)
def grow(self):
    self.add_to_chord(add.s(20, 20))
    return 1


@app.task(bind=True)
def postponed(self):
    raise self.replace(add.s(1, 1).set(countdown=3600))


@app.task
def send_twice():
    signature = echo.s(1)
    result = signature.freeze()
    for _ in range(2):
        signature.delay()
        result.ready()  # a read commits the sends


@app.task
def spawn():
    add.delay(1, 2)


@app.task
def wait_for_child():
    return group(add.s(1, 2), add.s(3, 4))().get(timeout=120, disable_sync_subtasks=False)
