"""The function and the sender of the part `ordinary`, for every system; standard library only."""

import json
import os
import sys
import time
from pathlib import Path

LEDGER = Path(os.environ["RACE_MARKS"])
_FILE = os.open(LEDGER, os.O_WRONLY | os.O_APPEND)


def run(task, sent, seconds):
    """Sleep, and record the call. With None, one call in each worker runs until its file is removed."""
    start = time.time()
    if seconds is None:
        _run_long()
    elif seconds:
        time.sleep(seconds)

    line = json.dumps([task, sent, start, time.time(), os.getppid(), os.getpid()])
    os.write(_FILE, f"{line}\n".encode())


def _run_long():
    file = LEDGER.with_name(f"{os.getppid()}.long")
    try:
        file.touch(exist_ok=False)
    except FileExistsError:
        time.sleep(0.4)  # so that further calls go to another worker
        return

    while file.exists():
        time.sleep(0.1)


def play(send):
    """Call `send(task, durations)` at the times in the file that the command line names."""
    sends = json.loads(Path(sys.argv[1]).read_text())

    began = time.monotonic()
    for at, task, durations in sends:
        time.sleep(max(0.0, began + at - time.monotonic()))
        send(task, durations)
