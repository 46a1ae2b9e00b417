"""Real executors that are stopped end as Python does."""

import sys
from pathlib import Path

import pytest

from tests.support import executor_harness
from tests.support.flows import item, route

WRITERS = {
    "buffer": "file = open('out', 'w')\ndef rows(n): file.write('kept')",
    "cycle": "held = [open('out', 'w')]\nheld.append(held)\ndef rows(n): held[0].write('kept')",
    "atexit": "import atexit\ndef rows(n): atexit.register(write)",
    "thread": "import threading\ndef rows(n): threading.Timer(0.2, write).start()",
    "endless thread": (
        "import atexit, sys, threading\n"
        "sys.modules['flowctl_executor.main'].THREAD_SECONDS = 0.1\n"
        "def rows(n):\n atexit.register(write)\n threading.Timer(600, print).start()"
    ),
    "background task": (
        "import asyncio\nasync def serve():\n try: await asyncio.sleep(600)\n finally: write()\n"
        "async def rows(n):\n rows.task = asyncio.create_task(serve())\n await asyncio.sleep(0)"
    ),
}
HEAD = "import pathlib\ndef write(): pathlib.Path('out').write_text('kept')\n"
PROGRAM = "import sys\nfor line in sys.stdin: print(1)\nopen('out', 'w').write('kept')"


def output_at_exit(folder: Path, **source: object) -> str:
    stand = type("Stand", (executor_harness.Stand,), source)(folder)
    try:
        stand.give([item(route())])
        stand.turn_until(lambda: stand.ended)
        stand.stop()
    finally:
        stand.crew.close()
    return (folder / "out").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("writer", WRITERS)
def test_nothing_that_the_code_holds_is_lost(tmp_path: Path, writer: str) -> None:
    assert output_at_exit(tmp_path, code=HEAD + WRITERS[writer]) == "kept"


def test_a_program_reads_the_end_of_its_input(tmp_path: Path) -> None:
    assert output_at_exit(tmp_path, command=(sys.executable, "-c", PROGRAM)) == "kept"
