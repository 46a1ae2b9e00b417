"""Sends calls one at a time, as a web application does; standard library only."""

import json
import time

RATE = 100
"""Calls a second."""


def send_paced(send, count):
    """Send calls at `RATE`, and print when the first send returned, in nanoseconds."""
    send(0)
    first = time.time_ns()
    began = time.monotonic()
    for number in range(1, int(count)):
        time.sleep(max(0.0, began + number / RATE - time.monotonic()))
        send(number)
    print(json.dumps(first))
