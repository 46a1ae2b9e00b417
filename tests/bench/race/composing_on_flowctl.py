"""Tasks that return compositions, as the guides teach: `composing_on_flowctl.py VERB COUNT`."""

import os
import sys

import work

from flowctl import App, Composition, Failure

app = App("race", env={"RACE_MARKS": os.environ["RACE_MARKS"]})


@app.task
def mark(number: int) -> int:
    return work.mark(number)


@app.task
def through(number: int) -> int:
    return work.through(number)


@app.task
def second(number: int) -> int:
    return work.second(number)


@app.task
def undo(failure: Failure) -> int:
    return 0


@app.task
def chains(number: int) -> Composition[int]:
    return through.s(work.first(number)) | second


@app.task
def maps(number: int) -> Composition[int]:
    return through.map([work.first(number)] * 3) | second.s(number)


@app.task(tags={"order": "number"})
def sagas(number: int) -> Composition[int]:
    return (through.s(work.first(number)) | second).options(deadline="1h").catch(undo)


if __name__ == "__main__":
    TASKS = {"backlog": mark, "chains": chains, "maps": maps, "sagas": sagas}
    TASKS[sys.argv[1]].send_many(range(int(sys.argv[2])))
    app.close()
