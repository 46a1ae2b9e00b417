"""The functions of the stored installations. Each run is noted in the file `ledger` in TMPDIR."""

import json
import os
from pathlib import Path


def note(context, value):
    socket = context.socket.rpartition(".")[2]
    with Path(os.environ["TMPDIR"], "ledger").open("a") as ledger:
        ledger.write(f"{socket} {json.dumps(value)}\n")


def double(number, context):
    note(context, number)
    return 2 * number


def flaky(number, context):
    """Double a number; the first attempt with an odd one fails."""
    note(context, number)
    if number % 2 and context.attempt == 1:
        raise TimeoutError("first attempt")
    return 2 * number


def fragile(number, context):
    """Double a number, if the file `repaired` exists."""
    note(context, number)
    if not Path(os.environ["TMPDIR"], "repaired").exists():
        raise ValueError("not repaired")
    return 2 * number


def echo(value, context):
    note(context, value)
    return value


def scatter(numbers, context):
    note(context, numbers)
    yield from numbers


def total(numbers, context):
    note(context, numbers)
    return sum(numbers)


def pair(left, right, context):
    note(context, [left, right])
    return [left, right]


def hexadecimal(raw, context):
    note(context, raw.hex())
    return raw.hex()


def count_words(text, context):
    note(context, len(text))
    return text.count("word ")


def reveal(variable, context):
    note(context, variable)
    return os.environ[variable]


def failure_type(failure, context):
    note(context, failure["input"])
    return failure["type"]
