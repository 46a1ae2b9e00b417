"""The tasks of the part `ordinary`, with the settings of on_celery.py: `ordinary_on_celery.py FILE` sends."""

import os
import time

import ordinary_work
from on_celery import app

TASKS = [
    app.task(name=f"task{number}")(ordinary_work.run)
    for number in range(int(os.environ["RACE_TASKS"]))
]


def send(task, durations):
    for seconds in durations:
        TASKS[task].delay(task, time.time(), seconds)


if __name__ == "__main__":
    ordinary_work.play(send)
