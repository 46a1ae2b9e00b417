"""The tasks of the part `ordinary` as an `App`; the benchmark appends them to its copy of this file."""

import os
import time

import ordinary_work

from flowctl import App

app = App(
    "ordinary",
    concurrency=int(os.environ["RACE_CONCURRENCY"]),
    env={name: os.environ[name] for name in ("RACE_MARKS", "RACE_CONCURRENCY")},
)


def send(task, durations):
    globals()[f"task{task}"].send_many([(time.time(), seconds) for seconds in durations])


def main():
    ordinary_work.play(send)
    app.close()
