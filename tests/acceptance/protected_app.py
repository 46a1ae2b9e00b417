"""Tasks that start at most once, and tasks whose inputs are hidden."""

import asyncio
import os
import time
from collections.abc import Iterator
from pathlib import Path

from flowctl import App, Composition, Failure, Retry

app = App("bank", retry={"max": 2, "backoff": "10ms"})
app.processor("many", calls_per_executor=4, concurrency=4)


def note_start(ledger: str) -> int:
    """Add a start to a file, and return their number."""
    with Path(ledger).open("a") as file:
        file.write(f"{os.getppid()}\n")
    return len(Path(ledger).read_text().split())


@app.task(at_most_once=True, timeout="20s")
def pay(ledger: str, first_start: str) -> int:
    starts = note_start(ledger)
    if starts == 1:
        match first_start:
            case "exits":
                os._exit(1)
            case "hangs":
                time.sleep(60)
            case "raises":
                raise ConnectionError("no answer")
            case "polls":
                raise Retry(after="10ms")
    return starts


@app.task(processor="many", at_most_once=True)
async def pay_slowly(ledger: str) -> None:
    note_start(ledger)
    await asyncio.sleep(60)


@app.task(processor="many")
async def crash_once(ledger: str) -> int:
    if (starts := note_start(ledger)) == 1:
        os._exit(1)
    return starts


@app.task
def report(failure: Failure) -> str:
    return f"{failure.type} {failure.input}"


@app.task(hide_input=True, retry=0)
def log_in(password: str, succeeds: bool = True) -> int:
    print("trying", password)
    if not succeeds:
        raise KeyError(password)
    return len(password)


@app.task(hide_input=True, stream=True)
def export(password: str) -> Iterator[int]:
    yield len(password)


@app.task(hide_input=True, debounce={"wait": "1s"})
def rotate(password: str) -> int:
    return len(password)


@app.task(hide_input=True, batch={"size": 2, "wait": "10ms"}, retry=0)
def check(passwords: list[str]) -> list[int]:
    raise ValueError(passwords)


@app.task(hide_input=True)
def enrol(password: str) -> Composition[int]:
    return log_in.s(password, succeeds=False)


@app.task(hide_input=True)
def paused(password: str) -> None:
    pass


@app.task(hide_input=True, limit={"concurrency": 1})
def held(password: str) -> None:
    pass


@app.task(hide_input=True, join={"by": "user"})
def joined(login: dict[str, str], answer: dict[str, str]) -> None:
    pass


app.plug(enrol, report, on="error")
app.plug(log_in, report, on="error")
