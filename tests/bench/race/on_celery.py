"""Celery in the race; runs in the peers' environment: `on_celery.py VERB NUMBERS...`.

Set up as safe as Celery can be: quorum queues, confirms, acknowledged late, rejected when a
worker is lost. `celery -A on_celery worker` serves it.
"""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pacing
import work
from celery import Celery, chain, chord
from kombu import Queue

NAME = os.environ["RACE_QUEUE"]
POLL = 0.002
"""Seconds between two looks for a result in the database: Celery's own default is half a second."""

app = Celery("race", broker=os.environ["RACE_BROKER"], backend=os.environ["RACE_RESULTS"])
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    task_default_queue=NAME,
    task_default_exchange=NAME,
    task_default_routing_key=NAME,
    task_queues=[Queue(NAME, routing_key=NAME, queue_arguments={"x-queue-type": "quorum"})],
    broker_transport_options={"confirm_publish": True},
    worker_detect_quorum_queues=True,
    worker_prefetch_multiplier=int(os.environ.get("RACE_PREFETCH", "4")),
    broker_connection_retry_on_startup=True,
    worker_hijack_root_logger=False,
    result_chord_join_timeout=120,
)
if os.environ["RACE_RESULTS"] == "flowctl://":
    app.conf.broker_transport = "flowctl.celery:Transport"

part, joined = (app.task(name=f"race.{item.__name__}")(item) for item in (work.part, work.joined))
mark, first, second, through, nap, total, more = (
    app.task(name=f"race.{item.__name__}")(item)
    for item in (work.mark, work.first, work.second, work.through, work.nap, work.total, work.more)
)


@app.task(name="race.undo")
def undo(request, error, traceback):
    return 0


@app.task(name="race.open_chain", bind=True)
def open_chain(self, number):
    return self.replace(through.s(work.first(number)) | second.s())


@app.task(name="race.open_map", bind=True)
def open_map(self, number):
    items = [through.s(item) for item in [work.first(number)] * 3]
    return self.replace(chord(items, second.si(number)))


@app.task(name="race.open_saga", bind=True)
def open_saga(self, number):
    return self.replace((through.s(work.first(number)) | second.s()).on_error(undo.s()))


def send(count, task=mark):
    for number in range(int(count)):
        task.delay(number)


def paced(count):
    pacing.send_paced(mark.delay, count)


def send_in_threads(count):
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(mark.delay, range(int(count))))


def by_name(text):
    names, arguments = json.loads(text)
    for name in names:
        app.send_task(name, arguments)


def flows(count):
    for number in range(int(count)):
        chain(first.s(number), second.s()).apply_async()


def naps(text):
    for seconds in json.loads(text):
        nap.delay(seconds)


def trips(count):
    took = []
    for number in range(int(count) + 10):
        began = time.perf_counter()
        mark.delay(number).get(timeout=60, interval=POLL)
        took.append(time.perf_counter() - began)
    print(json.dumps(took[10:]))


def ready():
    """Wait until a worker runs calls, so that its start does not count."""
    mark.delay(0).get(timeout=60, interval=POLL)


def wide(count):
    ready()
    began = time.perf_counter()
    found = chord([through.s(number) for number in range(int(count))])(total.s())
    assert found.get(timeout=300, interval=POLL) == int(count)
    print(json.dumps(time.perf_counter() - began))


def chords(count, parts):
    size = int(parts) + 1
    for start in range(0, int(count) * size, size):
        numbers = list(range(start, start + size - 1))
        chord([part.s(number) for number in numbers])(joined.s(numbers))


def deep(count):
    ready()
    began = time.perf_counter()
    found = chain(more.s(0), *[more.s() for _ in range(int(count) - 1)]).apply_async()
    assert found.get(timeout=300, interval=POLL) == int(count)
    print(json.dumps(time.perf_counter() - began))


if __name__ == "__main__":
    VERBS = (send, paced, send_in_threads, by_name, flows, naps, trips, wide, chords, deep)
    COMPOSING = {"chains": open_chain, "maps": open_map, "sagas": open_saga}
    if task := COMPOSING.get(sys.argv[1]):
        send(sys.argv[2], task)
    else:
        {verb.__name__: verb for verb in VERBS}[sys.argv[1]](*sys.argv[2:])
