"""One task in each kind of function, and what its exceptions must lead to.

The input of `rows` is the expression of the exception to raise; with an empty one, it waits. The
expected retries are those of `retry.on = [ConnectionError]`.
"""

import fcntl
from pathlib import Path
from typing import NamedTuple

CODE = """
from __future__ import annotations
import asyncio, fcntl, gc, json, pathlib, time
from flowctl import Fail, Failure, Retry
class Invalid(ExceptionGroup): pass
def group(*errors): return ExceptionGroup("several", [caught(error) for error in errors])
def caught(error):
    try: throw(error)
    except Exception as raised: return raised
def throw(error): raise error
def locked():
    file = open("lock", "w")
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return file
def work(text):
    lock = locked()
    if text: throw(eval(text))
    try:
        pathlib.Path("waiting").touch()
        while True: time.sleep(0.005)
    finally: pathlib.Path("clean").touch()
async def awork(text):
    lock = locked()
    await asyncio.sleep(0)
    if text: throw(eval(text))
    try:
        pathlib.Path("waiting").touch()
        await asyncio.sleep(600)
    finally: pathlib.Path("clean").touch()
"""
FUNCTIONS = {
    "plain": "def rows(text: str): work(text)",
    "async": "async def rows(text: str): await awork(text)",
    "generator": "def rows(text: str):\n yield 1\n work(text)",
    "async generator": "async def rows(text: str):\n yield 1\n await awork(text)",
    "batch": "def rows(texts: list[str]): work(texts[0])",
    "async batch": "async def rows(texts: list[str]): await awork(texts[0])",
    "gather": "async def rows(text: str): await asyncio.gather(awork(text), asyncio.sleep(600))",
    "task group": """
async def rows(text: str):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(awork(text))
        tasks.create_task(asyncio.sleep(600))
""",
}


def is_locked(file: Path) -> bool:
    with file.open() as opened:
        try:
            fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


class Case(NamedTuple):
    raised: str
    type: str
    message: str
    is_retried: bool
    retry_after: float = 0.0
    place: str = "throw"


CASES = {
    "covered": Case("ConnectionResetError('a')", "ConnectionResetError", "a", True),
    "not covered": Case("ValueError('a')", "ValueError", "a", False),
    "Fail": Case("Fail('a')", "Fail", "a", False),
    "Failure": Case("Failure('declined', 'a')", "declined", "a", False),
    "Retry": Case("Retry('a', after=7)", "Retry", "a", True, 7),
    "in a library": Case(
        "json.loads('')",
        "JSONDecodeError",
        "Expecting value: line 1 column 1 (char 0)",
        False,
        place="work",
    ),
    "nested": Case("group(group(ConnectionError('a')))", "ConnectionError", "a", True),
    "Fail wins": Case("group(ConnectionError('a'), group(Fail('b')))", "Fail", "b", False),
    "Failure wins": Case("group(Retry(), Failure('declined', 'b'))", "declined", "b", False),
    "all covered": Case(
        "group(BrokenPipeError('a'), ConnectionError('b'))", "BrokenPipeError", "a", True
    ),
    "one not covered": Case(
        "group(ConnectionError('a'), ValueError('b'))", "ValueError", "b", False
    ),
    "error before Retry": Case(
        "group(Retry(after=9), ConnectionError('b'))", "ConnectionError", "b", True, 9
    ),
    "longest wait": Case("group(Retry('a', after=1), Retry('b', after=9))", "Retry", "a", True, 9),
    "subclass": Case(
        "Invalid('form', [caught(ConnectionError('a'))])",
        "Invalid",
        "form (1 sub-exception): ConnectionError: a",
        True,
    ),
}
