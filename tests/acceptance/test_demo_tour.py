"""`flowctl demo` in a real terminal: the tour leads through each fault, and nothing remains."""

import shlex
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from tests.acceptance.terminal import Tmux
from tests.support.cluster import has_ended, until

QUESTION = "y: yes   Enter, Esc, n: no"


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
        terminal.until("Tour 1/5", "Press 4 for the runs", "▲ bottleneck", "dead letter")
        terminal.type("$")
        terminal.until("Press Tab until the failed runs")
        terminal.type("Tab", "Tab")
        terminal.until("[failed]", "failed    price  KeyError: 'mug'")
        terminal.type("Enter")
        terminal.until("Tour 2/5", "A run opens folded", "KeyError: 'mug'")
        terminal.type("2")
        terminal.until("▲ bottleneck")
        terminal.type("/")
        terminal.type_line("price")
        terminal.until("Press e, add", "KeyError: 'mug'")
        terminal.type("e")
        terminal.until("Ctrl-S save", "return PRICES[item]", "KeyError: 'mug'")
        terminal.type(*["Up"] * 6, "End", "Left")
        terminal.write(', "mug": 7')
        terminal.type("C-s")
        terminal.until('"samovar": 890, "mug": 7}', "Save this file")
        terminal.type("y")
        terminal.until("Tour 3/5")

        def is_retried() -> bool:  # an old executor may still fail an order
            if QUESTION in terminal.screen:
                terminal.type("y")
                until(lambda: QUESTION not in terminal.screen, "the end of the question")
            terminal.type("Q")
            return "Tour 4/5" in terminal.screen

        until(is_retried, "the retry")

        def is_in_approvals() -> bool:  # the confirmation of a last Q may take the first attempt
            terminal.type_line(":approvals")
            return "you may decide" in terminal.screen

        until(is_in_approvals, "the approvals", pause=0.5)
        terminal.until("you may decide", "samovar", "to approve it")
        terminal.type("O", "Enter")
        terminal.until("Tour 5/5", "Press 2 for the graph")
        terminal.type("2")
        terminal.until("as 6 tasks")

        def is_at_bottleneck() -> bool:  # after the new code, the measurements begin again
            terminal.type("b")
            return "Press + for more concurrency" in terminal.screen

        until(is_at_bottleneck, "the bottleneck", pause=0.5)
        terminal.type("+", "Enter")
        terminal.until("Tour done")
        terminal.type("C-c", "C-c")
        terminal.until("exit code 0")
    finally:
        terminal.close()
    assert processes_in(temporary) == []
    assert list(temporary.iterdir()) == []
    assert not (home / "data").exists()


def test_the_demo_ends_and_removes_itself_when_its_terminal_closes(tmp_path: Path) -> None:
    temporary = tmp_path / "t"
    temporary.mkdir()
    demo = shlex.join([f"TMPDIR={temporary}", sys.executable, "-m", "flowctl", "demo"])
    variables = {"FLOWCTL_HOME": str(tmp_path / "home")}
    terminal = Tmux(tmp_path, f"{demo}; cat", variables, editor="false", size=(120, 40))
    try:
        terminal.until("Take a tour")
        (cockpit,) = (
            process
            for process in psutil.process_iter(["environ", "cmdline"])
            if (process.info["environ"] or {}).get("TMPDIR") == str(temporary)
            and process.info["cmdline"][-1:] == ["demo"]
        )
    finally:
        terminal.close()

    try:
        until(lambda: has_ended(cockpit), "the end of the demo")
    finally:
        with suppress(psutil.NoSuchProcess):
            cockpit.kill()
    assert processes_in(temporary) == []
    assert list(temporary.iterdir()) == []
