"""A Celery application for gevent or eventlet, which the variable PATCH chooses; without it, for processes."""

import os
from importlib import import_module

PATCH = os.environ.get("PATCH", "")
if PATCH == "gevent":
    import_module("gevent.monkey").patch_all()
elif PATCH == "sockets":
    import_module("gevent.monkey").patch_all(thread=False)
elif PATCH == "eventlet":
    import_module("eventlet").monkey_patch()

import asyncio  # noqa: E402
import subprocess  # noqa: E402
import time  # noqa: E402

from celery import Celery  # noqa: E402
from celery.exceptions import SoftTimeLimitExceeded  # noqa: E402

app = Celery("pools", set_as_current=False)
app.conf.update(
    broker_transport="flowctl.celery:Transport",
    result_backend="flowctl://",
    worker_pool=os.environ.get("POOL", "prefork"),
    worker_max_tasks_per_child=int(os.environ.get("MOST_TASKS", "0")) or None,
    worker_max_memory_per_child=int(os.environ.get("MOST_KIB", "0")) or None,
    worker_pool_start_method=os.environ.get("START_METHOD", "fork"),
)
IMPORTED_BY = os.getpid()
ARRIVED: list[int] = []


@app.task(name="meet")
def meet(count: int) -> bool:
    """Wait until so many calls run in this process; return whether an event loop runs, which Django refuses."""
    ARRIVED.append(count)
    while len(ARRIVED) < count:
        time.sleep(0.01)
    return asyncio._get_running_loop() is not None


@app.task(name="pid")
def pid(megabytes: int = 0, fails: bool = False) -> int:
    assert len(b"x" * (megabytes << 20)) == megabytes << 20
    if fails:
        raise ValueError(os.getpid())
    return os.getpid()


@app.task(name="is_forked")
def is_forked() -> bool:
    return os.getpid() != IMPORTED_BY


@app.task(name="spread")
def spread(count: int, queue: str) -> list[str]:
    """Send a task from each of several greenlets, which other greenlets have started."""
    spawn = import_module("eventlet" if PATCH == "eventlet" else "gevent").spawn

    def result(greenlet: object) -> str:
        return getattr(greenlet, "wait" if PATCH == "eventlet" else "get")()

    def send() -> str:
        return result(spawn(lambda: pid.apply_async(queue=queue).id))

    return [result(greenlet) for greenlet in [spawn(send) for _ in range(count)]]


@app.task(name="wait_for_child")
def wait_for_child(queue: str) -> int:
    return pid.apply_async(queue=queue).get()


@app.task(name="linger")
def linger(computes: bool = False) -> str:
    try:
        while True:
            if not computes:
                time.sleep(3600)
    except SoftTimeLimitExceeded:
        return "cleaned up"


@app.task(name="run_program")
def run_program(script):
    subprocess.run(["sh", "-c", script], check=False)
