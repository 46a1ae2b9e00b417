"""A Celery application; as a program, it runs the case that each line of its input names."""

import os
import sys

import celery

app = celery.Celery(
    "orders",
    broker=os.environ.get("BREADTH_BROKER", "flowctl://"),
    backend=os.environ.get("BREADTH_RESULTS", "flowctl://"),
)
app.conf.update(
    task_acks_late=True,
    worker_prefetch_multiplier=64,
    broker_transport_options={"confirm_publish": True},
)
DICTS = [{"id": n, "name": f"item {n}", "price": n / 4} for n in range(10_000)]


@app.task(name="echo")
def echo(value):
    return value


@app.task(name="count")
def count(values):
    return len(values)


CASES = {
    "delay().get()": lambda times: [echo.delay(n).get() for n in range(times)],
    "delay()": lambda times: [echo.delay(n) for n in range(times)].pop().get(),
    "group": lambda times: celery.group(echo.s(n) for n in range(times))().get(),
    "chord": lambda times: celery.chord([echo.s(n) for n in range(times)])(count.s()).get(),
    "10,000 dicts and back": lambda times: [echo.delay(DICTS).get() for _ in range(times)],
}

if __name__ == "__main__":
    for line in sys.stdin:
        name, _, times = line.rpartition(" ")
        CASES[name](int(times))
        print("done", flush=True)
