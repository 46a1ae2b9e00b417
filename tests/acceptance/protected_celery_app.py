"""A Celery application with a task that starts at most once, and with hidden arguments."""

import os
from pathlib import Path

from celery import Celery

app = Celery("devices", set_as_current=False)
app.conf.update(
    broker_transport="flowctl.celery:Transport",
    result_backend="flowctl://",
    worker_concurrency=1,
    accept_content=["json", "pickle"],
    task_routes={"*.audit": {"queue": "slow"}},
)


@app.task(at_most_once=True)
def configure(ledger):
    with Path(ledger).open("a") as file:
        file.write("x")
    if Path(ledger).read_text() == "x":
        os._exit(1)


@app.task(bind=True)
def connect(self, host, password):
    print(password)
    if not self.request.retries:
        raise self.retry(countdown=0)
    return len(password)


@app.task
def count_keys(**keys):
    return len(keys)


@app.task
def name_host():
    return "router"


@app.task(hide_input=True)
def reset(host, password):
    os._exit(1)


@app.task
def audit(ledger):
    configure.run(ledger)
