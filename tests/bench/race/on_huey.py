"""Huey in the race; runs in an environment of its own: `on_huey.py VERB NUMBERS...`.

Configured as its documentation recommends: a graceful end, and interrupted calls are queued again.
`huey_consumer on_huey.huey` serves it.
"""

import json
import os
import sys
import time

import pacing
import work
from huey import RedisHuey, chord
from huey.signals import SIGNAL_INTERRUPTED

huey = RedisHuey(os.environ["RACE_QUEUE"], url=os.environ["RACE_RESULTS"], notify_result=True)

mark, first, second, through, total, more = (
    huey.task()(item)
    for item in (work.mark, work.first, work.second, work.through, work.total, work.more)
)


@huey.signal(SIGNAL_INTERRUPTED)
def on_interrupted(_signal, task, *_):
    huey.enqueue(task)


def send(count):
    for number in range(count):
        mark(number)


def paced(count):
    pacing.send_paced(mark, count)


def flows(count):
    for number in range(count):
        huey.enqueue(first.s(number).then(second))


def trips(count):
    took = []
    for number in range(count + 10):
        began = time.perf_counter()
        mark(number).get(blocking=True, timeout=60)
        took.append(time.perf_counter() - began)
    print(json.dumps(took[10:]))


def wide(count):
    canvas = chord([through.s(number) for number in range(count)], total.s())
    time_canvas(lambda: huey.enqueue(canvas).get(blocking=True, timeout=300), count)


def deep(count):
    canvas = more.s(0)
    for _ in range(count - 1):
        canvas.then(more)
    time_canvas(lambda: huey.enqueue(canvas)[-1], count)


def time_canvas(result, count):
    mark(0).get(blocking=True, timeout=60)
    began = time.perf_counter()
    assert result() == count
    print(json.dumps(time.perf_counter() - began))


if __name__ == "__main__":
    verb, number = sys.argv[1:]
    {item.__name__: item for item in (send, paced, flows, trips, wide, deep)}[verb](int(number))
