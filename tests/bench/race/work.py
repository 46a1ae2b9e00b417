"""The functions that every system runs; standard library only.

What counts notes its moment in one file, 8 bytes a call, so that all are measured by one clock.
"""

import os
import struct
import time

_MARKS = os.open(os.environ["RACE_MARKS"], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)


def mark(value=None):
    """Note that this call ran, and return the value."""
    os.write(_MARKS, struct.pack("<Q", time.time_ns()))
    return value


def first(number):
    """Note that the first stage of a flow ran, and return its number."""
    return _stage(1, number)


def second(number):
    """Note that the second stage of a flow ran, and return its number."""
    return _stage(2, number)


def _stage(stage, number):
    os.write(_MARKS, struct.pack("<QQQ", time.time_ns(), stage, number))
    return number


def part(number):
    """Take a moment, and note the process in which this part of a chord ran."""
    time.sleep(0.01)
    return _stage(os.getpid(), number)


def joined(parts, expected):
    """Note the process in which the callback of a chord ran, if it got the results of all parts."""
    assert parts == expected
    return _stage(os.getpid(), parts[-1] + 1)


def through(value=None):
    """Return the value: one of many that meet."""
    return value


def nap(seconds):
    """Be busy without a cpu, and note when, and who was."""
    began = time.time_ns()
    time.sleep(seconds)
    return _napped(began, seconds)


async def async_nap(seconds):
    """The same in an event loop."""
    import asyncio  # it would delay the start of the others

    began = time.time_ns()
    await asyncio.sleep(seconds)
    return _napped(began, seconds)


def _napped(began, seconds):
    os.write(_MARKS, struct.pack("<QQQ", began, time.time_ns(), os.getpid()))
    return seconds


def burn(seconds):
    """Use a cpu for so many seconds of its time."""
    until = time.thread_time() + seconds
    while time.thread_time() < until:
        sum(range(200))
    return mark(seconds)


def pair(left, right):
    """Note that two values met."""
    return mark([left, right])


def total(values):
    """Return how many values there are: the end of a fan-in."""
    return mark(len(values))


def more(value):
    """Return the next number."""
    return value + 1
