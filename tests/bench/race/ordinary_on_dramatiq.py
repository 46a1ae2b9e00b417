"""The tasks of the part `ordinary`, with the settings of on_dramatiq.py: `ordinary_on_dramatiq.py FILE` sends."""

import os
import time

import dramatiq
import ordinary_work
from on_dramatiq import NAME, broker, stored

TASKS = [
    dramatiq.actor(ordinary_work.run, actor_name=f"task{number}", queue_name=NAME, **stored)
    for number in range(int(os.environ["RACE_TASKS"]))
]


def send(task, durations):
    for seconds in durations:
        TASKS[task].send(task, time.time(), seconds)


if __name__ == "__main__":
    ordinary_work.play(send)
    broker.close()
