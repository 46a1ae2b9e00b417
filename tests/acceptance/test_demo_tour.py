"""`flowctl demo` in a real terminal: the tour leads to both repairs, and nothing remains."""

import shlex
import sys
from pathlib import Path

import psutil

from tests.cluster import until
from tests.terminal import Tmux


def processes_in(folder: Path) -> list[str]:
    found = psutil.process_iter(["environ", "cmdline"])
    return [
        " ".join(process.info["cmdline"])
        for process in found
        if (process.info["environ"] or {}).get("FLOWCTL_DATA", "").startswith(str(folder))
    ]


def test_the_tour_repairs_the_shop_and_the_demo_removes_itself(tmp_path: Path) -> None:
    temporary, home = tmp_path / "t", tmp_path / "home"
    temporary.mkdir()
    demo = shlex.join([f"TMPDIR={temporary}", sys.executable, "-m", "flowctl", "demo"])
    command = f"{demo}; echo exit code $?; cat"
    terminal = Tmux(tmp_path, command, {"FLOWCTL_HOME": str(home)}, editor="false", size=(120, 40))
    try:
        terminal.until("Take a tour")
        assert processes_in(temporary)
        terminal.type("y")
        terminal.until("Tour 1/4", "Press b", "▲ bottleneck", "dead letter")
        terminal.type("b")
        terminal.until("Press + for more concurrency")
        terminal.type("+", "Enter")
        terminal.until("Tour 2/4", "Press n until")
        terminal.type("/")
        terminal.type_line("price")
        terminal.until("Press m for the traceback")
        terminal.type("m")
        terminal.until("Tour 3/4", "KeyError: 'mug'", '"item": "mug"')
        terminal.type("e")
        terminal.until("Code of price")
        terminal.type("Up", "Up", "Up", "Up", "End", "Left")
        terminal.write(', "mug": 7')
        terminal.type("C-s")
        terminal.until('+ 1  PRICES = {"tea": 4, "cup": 9, "pot": 25, "mug": 7}')
        terminal.type("y")
        terminal.until("Tour 4/4")

        def is_done() -> bool:  # an order may still fail before the new code runs
            terminal.type("Q")
            return "Tour done" in terminal.screen

        until(is_done, "the end of the tour")
        terminal.type("C-c", "C-c")
        terminal.until("exit code 0")
    finally:
        terminal.close()
    assert processes_in(temporary) == []
    assert list(temporary.iterdir()) == []
    assert not (home / "data").exists()
