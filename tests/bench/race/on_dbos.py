"""DBOS in the race; runs in an environment of its own: `on_dbos.py VERB NUMBERS...`.

Configured as its documentation recommends: state in Postgres, workflows that do their work in steps,
a queue with a limit per process, and an ID for each process. `on_dbos.py serve ID` is a worker.
"""

import json
import os
import signal
import sys
import threading
import time

import work
from dbos import DBOS

NAME = os.environ["RACE_QUEUE"]
LIMIT = int(os.environ.get("RACE_AT_ONCE", "100"))
"""Workflows that a process runs at once."""
POLL = 0.01
"""Seconds between two looks for calls or for a result in the database: DBOS's own default is one second."""

mark, first, second, through, total, more = (
    DBOS.step()(item)
    for item in (work.mark, work.first, work.second, work.through, work.total, work.more)
)
nap = DBOS.step()(work.async_nap)


@DBOS.workflow()
async def wait(seconds):
    return await nap(seconds)


@DBOS.workflow()
def call(number):
    return mark(number)


@DBOS.workflow()
def flow(number):
    return second(first(number))


@DBOS.workflow()
def branch(number):
    return through(number)


@DBOS.workflow()
def funnel(count):
    branches = [DBOS.enqueue_workflow(NAME, branch, number) for number in range(count)]
    return total([branch.get_result(polling_interval_sec=POLL) for branch in branches])


@DBOS.workflow()
def chain(count):
    value = 0
    for _ in range(count):
        value = more(value)
    return value


@DBOS.workflow()
def short_chain(number):
    return second(through(work.first(number)))


@DBOS.workflow()
def short_map(number):
    for item in [work.first(number)] * 3:
        through(item)
    return second(number)


@DBOS.workflow()
def saga(number):
    try:
        return second(through(work.first(number)))
    except OSError:
        return through(0)


BACKLOGS = {"send": call, "flows": flow, "chains": short_chain, "maps": short_map, "sagas": saga}


def launch(name, queues):
    """Connect this process, which runs the workflows of these queues."""
    DBOS(
        config={
            "name": "race",
            "system_database_url": os.environ["RACE_RESULTS"],
            "executor_id": name,
            "log_level": "ERROR",
        }
    )
    DBOS.listen_queues(queues)
    DBOS.launch()
    DBOS.register_queue(NAME, worker_concurrency=LIMIT, polling_interval_sec=POLL)


def serve(name):
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    launch(name, [NAME])
    ended.wait()
    DBOS.destroy(workflow_completion_timeout_sec=15)


def result(workflow, argument):
    """Run a workflow on the worker and return its result."""
    return DBOS.enqueue_workflow(NAME, workflow, argument).get_result(polling_interval_sec=POLL)


def send(workflow, count):
    for number in range(int(count)):
        DBOS.enqueue_workflow(NAME, workflow, number)


def naps(text):
    for seconds in json.loads(text):
        DBOS.enqueue_workflow(NAME, wait, seconds)


def trips(count):
    took = []
    for number in range(int(count) + 10):
        began = time.perf_counter()
        result(call, number)
        took.append(time.perf_counter() - began)
    print(json.dumps(took[10:]))


def wide(count):
    time_workflow(funnel, int(count))


def deep(count):
    time_workflow(chain, int(count))


def time_workflow(workflow, count):
    result(call, 0)
    began = time.perf_counter()
    assert result(workflow, count) == count
    print(json.dumps(time.perf_counter() - began))


if __name__ == "__main__":
    verb, *rest = sys.argv[1:]
    if verb == "serve":
        serve(*rest)
    else:
        launch("client", [])
        if verb in BACKLOGS:
            send(BACKLOGS[verb], *rest)
        else:
            {item.__name__: item for item in (naps, trips, wide, deep)}[verb](*rest)
        DBOS.destroy()
