"""`flowctl run`: from a recipe to its results, with nothing left behind."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import until
from tests.support.command import TIMEOUT, Answer, Command, interrupt, processes_in

FAN = """\
version: 1
network: fan
processors:
  source:
    source:
      code: |
        def numbers(most):
            for number in range(most or 4):
                yield number
    sockets: {numbers: numbers}
  work:
    source:
      code: |
        def square(number):
            if number == 13:
                raise ValueError("unlucky")
            return {"number": number, "square": number * number}
    sockets: {square: square}
plugs:
  - source.numbers -> work.square
"""
SLOW = """\
version: 1
network: slow
processors:
  sleep:
    source:
      code: |
        import time
        def long():
            time.sleep(600)
    sockets: {long: long}
"""
BROKEN = """\
version: 1
network: broken
processors:
  bad:
    source: {code: "import nothing_of_this_name\\ndef task(): return 1\\n"}
    sockets: {task: task}
"""


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Command]:
    """A home of the test's own, with temporary files in it too."""
    command = Command(tmp_path / "home")
    (tmp_path / "tmp").mkdir()
    command.environment["TMPDIR"] = str(tmp_path / "tmp")
    yield command
    assert list((tmp_path / "tmp").iterdir()) == []


def write_recipe(folder: Path, text: str) -> str:
    file = folder / "recipe.yaml"
    file.write_text(text)
    return str(file)


def test_a_source_gets_a_null_and_the_sinks_are_printed(fresh: Command, tmp_path: Path) -> None:
    answer = fresh.ok("run", write_recipe(tmp_path, FAN), "--timeout", "120s")
    assert answer.out.splitlines()[0].split() == ["number", "square"]
    assert sorted(line.split()[1] for line in answer.out.splitlines()[1:]) == ["0", "1", "4", "9"]
    assert "5 calls in " in answer.err


def test_inputs_and_failures(fresh: Command, tmp_path: Path) -> None:
    lines = tmp_path / "numbers.jsonl"
    lines.write_text("7\n13\n")
    recipe = write_recipe(tmp_path, FAN)
    answer = fresh(
        "run", recipe, "--input", f"work.square=@{lines}", "-o", "json", "--timeout", "120s"
    )
    assert answer.code == 1
    document = json.loads(answer.out)
    assert document["results"] == {"work.square": [{"number": 7, "square": 49}]}
    assert document["count"]["failed"] == 1
    assert "failed: work.square: ValueError: unlucky" in answer.err


def test_code_that_cannot_be_imported_ends_the_run_with_its_reason(
    fresh: Command, tmp_path: Path
) -> None:
    answer = fresh("run", write_recipe(tmp_path, BROKEN), "--timeout", "120s")
    assert answer.code == 5, answer
    assert "nothing_of_this_name" in answer.err


def test_a_bad_input_is_refused_before_anything_starts(fresh: Command, tmp_path: Path) -> None:
    answer = fresh("run", write_recipe(tmp_path, FAN), "--input", "work.square")
    assert answer.code == 2
    assert "invalid input" in answer.err
    assert (
        fresh(
            "run", write_recipe(tmp_path, FAN), "--input", "work.cube=1", "--timeout", "120s"
        ).code
        == 4
    )


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["ctrl-c", "term"])
def test_interrupt_cleans_up_everything(
    fresh: Command, tmp_path: Path, number: signal.Signals
) -> None:
    running = fresh.begin("run", write_recipe(tmp_path, SLOW), "--debug")
    folder = tmp_path / "tmp"
    home = until(lambda: next(folder.glob("flowctl-run-*"), None), "it has a home")
    until(lambda: len(processes_in(home)) >= 3, "scheduler, agent and worker run")
    os.kill(running.pid, number)
    out, err = running.communicate(timeout=TIMEOUT)
    assert running.returncode == 130, (out, err)
    assert list(folder.iterdir()) == []
    assert processes_in(home) == []


def test_foreground_up_exits_on_ctrl_c(fresh: Command) -> None:
    running = fresh.begin("up", "--agents", "2", "--cpus", "1")
    assert running.stderr is not None
    line = running.stderr.readline()
    assert line == "ready: a scheduler and 2 agents (a1, a2)\n"
    answer: Answer = interrupt(running)
    assert answer.code == 130
    assert processes_in(fresh.home) == []
    assert not (fresh.home / "run" / "up.json").exists()
