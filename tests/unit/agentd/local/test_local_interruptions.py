"""Local runs interrupt calls as workers do, and show the code of the right processor."""

import json
from pathlib import Path

import pytest

from tests.support.command import Command

SLOW = """
import asyncio, os, pathlib, time
def catching(n):
    try: time.sleep(600)
    except TimeoutError: pathlib.Path(os.environ["OUT"], "catching").touch()
async def awaiting(n):
    try: await asyncio.sleep(601)
    finally: pathlib.Path(os.environ["OUT"], "awaiting").touch()
"""


@pytest.mark.slow
def test_timeouts_clean_up_and_quote_the_lines_of_their_processor(tmp_path: Path) -> None:
    slow = {"source": {"code": SLOW}, "timeout": "0.2s", "env": {"OUT": str(tmp_path)}}
    processors = {
        "first": {**slow, "sockets": {"catching": "catching", "awaiting": "awaiting"}},
        "last": {
            "source": {"code": "def other(n):\n" + "    pass\n" * 9},
            "sockets": {"other": "other"},
        },
    }
    recipe = json.dumps({"version": 1, "network": "shop", "processors": processors})
    command = Command(tmp_path / "home")
    try:
        inputs = ("--input", "first.catching=1", "--input", "first.awaiting=1")
        shown = command("try", "-", *inputs, stdin=recipe).out
    finally:
        command.close()
    assert shown.count("timeout: it ran longer than 0.2 s") == 2
    assert "time.sleep(600)" in shown
    assert "asyncio.sleep(601)" in shown
    assert (tmp_path / "catching").exists()
    assert (tmp_path / "awaiting").exists()
