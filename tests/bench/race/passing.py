"""The two steps that pass a large value, in every system; standard library only."""

import os
import time


def make(size):
    """Return random bytes, and the time at which they were complete."""
    data = os.urandom(min(size, 10**6)) * max(1, size // 10**6)
    return {"data": data, "made": time.time()}


def take(value):
    """Return the seconds since `make`, after a search through all of the bytes."""
    value["data"].find(b"no random megabyte has this")
    return time.time() - value["made"]


class Steps:
    """The same functions, for an actor."""

    def make(self, size):
        return make(size)

    def take(self, value):
        return take(value)
