"""Two tasks that note each of their runs on their host, and their sender.

It is copied to a project of its own, and also runs with the previous release.
"""

import hashlib
import time
from pathlib import Path

from flowctl import App

LEDGER = "/var/tmp/ledger"
HOLD = "/run/hold-calls"
"""No call ends on a host that has this file; a boot removes it."""
CONCURRENCY = 3
_LARGE = 2_000_000
_SENDS = 6
"""Those of one process of the sender; it pauses half a second after each."""

app = App("ledger")


def text_of(number: int) -> str:
    """Return the input of a call; every fifth is a large value."""
    text = f"{number} "
    return text.ljust(_LARGE, "x") if number % 5 == 0 else text


def summary(text: str) -> str:
    """Return the number, the length and the digest of a text."""
    return f"{text.split()[0]} {len(text)} {hashlib.sha256(text.encode()).hexdigest()[:16]}"


def is_long(task: str, number: int) -> bool:
    """Return whether a call takes some seconds, so that a shutdown or an upgrade meets it."""
    return number % 8 == (0 if task == "extend" else 4)


def _work(task: str, text: str) -> None:
    with Path(LEDGER).open("a") as ledger:
        ledger.write(f"{task} {summary(text)}\n")
    time.sleep(6 if is_long(task, int(text.split()[0])) else 0.1)
    while Path(HOLD).exists():
        time.sleep(0.1)


@app.task(processor="first")
def extend(text: str) -> str:
    _work("extend", text)
    return text + "+"


@app.task(processor="second")
def measure(text: str) -> str:
    _work("measure", text)
    return summary(text)


app.plug(extend, measure)
app.processor("first", concurrency=CONCURRENCY)
app.processor("second", concurrency=CONCURRENCY)


def send(folder: Path) -> None:
    """Send the next calls; `sends` gets a line for each, with its ID or its error."""
    with (folder / "sends").open("a+", buffering=1) as sends:
        sends.seek(0)
        first = len(sends.readlines())
        for number in range(first, first + _SENDS):
            try:
                sends.write(f"{number} accepted {extend.send(text_of(number)).id}\n")
            except Exception as error:  # noqa: BLE001 - the test judges it
                sends.write(f"{number} refused {error!r}\n")
            time.sleep(0.5)
    app.close()
