"""A Celery application whose tasks use the features of senders and of workers."""

import os
import threading
import time
from pathlib import Path
from typing import Any

from celery import Celery
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.utils.log import get_task_logger
from celery.worker.control import inspect_command
from kombu import Exchange, Queue, serialization

app = Celery("features", broker="redis://127.0.0.1:1/0", set_as_current=False)
app.conf.update(
    broker_transport="flowctl.celery:Transport",
    result_backend="flowctl://",
    accept_content=["json", "pickle"],
    task_queues=[
        Queue("celery"),
        Queue("threads", Exchange("media", "topic"), "image.#"),
        Queue("mail.bulk"),
    ],
    task_routes={"routed": {"queue": "threads"}},
    worker_concurrency=2,
)
serialization.register("unlisted", repr, eval, "application/x-unlisted")


def note(path: str, line: object) -> None:
    with Path(path).open("a") as file:
        file.write(f"{line}\n")


def wait_for(path: str) -> None:
    while not Path(path).exists():
        time.sleep(0.01)


@inspect_command()
def measure(state: Any, text: str) -> list[Any]:
    return [state.hostname, len(text)]


@app.task(name="add")
def add(x: Any, y: Any = 0) -> Any:
    return x + y


@app.task(name="echo")
def echo(value: Any) -> Any:
    return value


@app.task(name="describe")
def describe(*args: Any, **kwargs: Any) -> str:
    return ascii((args, kwargs))


@app.task(name="routed", bind=True)
def routed(self: Any, *names: str) -> Any:
    return {name: getattr(self.request, name) for name in names}


@app.task(name="started")
def started() -> None:
    get_task_logger(__name__).info("hello")


@app.task(name="write")
def write(*values: Any, path: str) -> None:
    note(path, values)


@app.task(name="limited", rate_limit="5/s")
def limited() -> float:
    return time.time()


@app.task(name="countdown", bind=True)
def countdown(self: Any, left: int) -> list[Any]:
    if left:
        raise self.retry((left - 1,), exc=KeyError("not yet"), countdown=0.01)
    return [self.request.id, self.request.retries]


@app.task(name="broken", autoretry_for=(OSError,), max_retries=1, default_retry_delay=0)
def broken(path: str) -> None:
    write.delay("sent", path=path)
    raise OSError("no disk")


@app.task(name="unwritable", bind=True)
def unwritable(self: Any, path: str) -> str:
    write.delay("sent", path=path)
    self.backend._run().call["values"] = f"{path}.missing"  # as with a full disk
    return "x" * (2 << 20)


@app.task(name="refuse")
def refuse(how: str) -> None:
    raise Ignore if how == "ignore" else Reject("not for me")


@app.task(name="hold")
def hold(path: str, child: str = "") -> str:
    if child:
        write.delay("early", path=child)
    note(path, os.getppid())
    try:
        wait_for(f"{path}.go")
    except SoftTimeLimitExceeded:
        return "cleaned up"
    return "released"


@app.task(name="send_in_thread")
def send_in_thread(queue: str) -> list[str]:
    sent: list[str] = []
    thread = threading.Thread(target=lambda: sent.append(add.apply_async((1,), queue=queue).id))
    thread.start()
    thread.join()
    return sent


@app.task(name="send_to_queues")
def send_to_queues(path: str, *queues: str) -> None:
    for queue in queues:
        write.apply_async((queue,), {"path": path}, queue=queue)


@app.task(name="wait_for_child")
def wait_for_child() -> Any:
    return add.apply_async((1, 2), queue="threads").get(disable_sync_subtasks=False)


@app.task(name="length")
def length(queue: str) -> int:
    with app.connection_or_acquire() as connection:
        return connection.default_channel.queue_declare(queue, passive=True).message_count


@app.task(name="revoke")
def revoke(task_id: str) -> Any:
    app.control.revoke(task_id)
    return app.control.ping()


@app.task(name="order", throws=(LookupError,))
def order(is_expected: bool) -> None:
    raise KeyError("sold out") if is_expected else ValueError("a bug")


@app.task(name="add_name_to_results")
def add_name_to_results() -> None:
    """Replace a method that Celery's backends call for each state, for this result only."""
    usual = app.backend._get_result_meta

    def with_name(result: Any, state: str, traceback: Any, request: Any) -> dict[str, Any]:
        del app.backend._get_result_meta
        return {"name": request.task, **usual(result, state, traceback, request)}

    app.backend._get_result_meta = with_name
