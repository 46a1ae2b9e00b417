"""Dask in the race; runs in an environment of its own: `on_dask.py VERB COUNT [PROCESSES]`.

Its scheduler keeps calls and results in memory, so this program starts the cluster, too.
"""

import json
import sys
import time

import passing
import work
from dask.distributed import Client


def send(client, count):
    client.gather(client.map(work.mark, range(count), pure=False))


def flows(client, count):
    firsts = client.map(work.first, range(count), pure=False)
    client.gather(client.map(work.second, firsts, pure=False))


def trips(client, count):
    took = []
    for number in range(count + 10):
        began = time.perf_counter()
        client.submit(work.mark, number, pure=False).result(timeout=60)
        took.append(time.perf_counter() - began)
    print(json.dumps(took[10:]))


def wide(client, count):
    def fan_in():
        branches = client.map(work.through, range(count), pure=False)
        return client.submit(work.total, branches, pure=False)

    time_canvas(client, fan_in, count)


def deep(client, count):
    def chain():
        value = 0
        for _ in range(count):
            value = client.submit(work.more, value, pure=False)
        return value

    time_canvas(client, chain, count)


def large(client, size):
    """Pass bytes from one worker process to another."""
    first, second = client.nthreads()
    for count in (1, size):
        made = client.submit(passing.make, count, workers=first, pure=False)
        took = client.submit(passing.take, made, workers=second, pure=False).result(timeout=300)
    print(json.dumps(took))


def time_canvas(client, canvas, count):
    client.submit(work.mark, 0, pure=False).result(timeout=60)
    began = time.perf_counter()
    assert canvas().result(timeout=300) == count
    print(json.dumps(time.perf_counter() - began))


def main(verb, count, processes="1"):
    with Client(n_workers=int(processes), threads_per_worker=1, dashboard_address=None) as client:
        {item.__name__: item for item in (send, flows, trips, wide, deep, large)}[verb](
            client, int(count)
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
