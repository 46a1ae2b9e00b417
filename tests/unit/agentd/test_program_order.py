"""An answer is recognised even if its event is reported before that of the question."""

import json
import os
import select
import sys
import time
from collections.abc import Iterator

import pytest

from agentd.runtime import programs
from agentd.runtime.piping import Program
from agentd.runtime.values import Fault

ANSWERS = "import os, sys\nfor line in sys.stdin: print([int(line), os.getpid()])"
LOGS = """
import sys, time
for line in sys.stdin:
    print(int(line))
    print("stored", line)
"""


BUSY = """
import sys, time
for line in sys.stdin:
    print(int(line))
    time.sleep(60 * (line == "2\\n"))
"""


class Late:
    """Events as a busy machine may report them: all that happened at once, output first."""

    def __init__(self, events: select.epoll, program: Program) -> None:
        self._events, self._output = events, program._stdout.fileno()

    def poll(self, seconds: float | None = None) -> list[tuple[int, int]]:
        if seconds is None:
            select.select([self._output], [], [], 1.0)  # until it has read its input and answered
        return sorted(self._events.poll(seconds), key=lambda event: event[0] != self._output)

    def __getattr__(self, name: str) -> object:
        return getattr(self._events, name)


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    """Return a function that sends a value to a program."""
    made: list[programs.Command] = []

    def begin(command: list[str], limit: int, python: list[str]) -> Program:
        program = Program(command, limit, python)
        program._events = Late(program._events, program)
        return program

    monkeypatch.setattr(programs, "Program", begin)

    def make(code: str) -> object:
        command = programs.Command({"command": [sys.executable, "-c", code]})
        made.append(command)
        return lambda value: json.loads(command.run(None, {}, b"%d" % value).body)

    yield make
    for command in made:
        command.stop()


@pytest.mark.skipif(
    not os.access("/proc/self/syscall", os.R_OK), reason="this kernel does not show system calls"
)
def test_late_events_are_not_treated_as_extra_output(run: object) -> None:
    call = run(ANSWERS)
    answers = [call(number) for number in range(50)]
    assert [number for number, _ in answers] == list(range(50))
    assert len({pid for _, pid in answers}) == 1


@pytest.mark.slow
def test_log_lines_are_still_found(run: object) -> None:
    call = run(LOGS)

    def answer(number: int) -> object:
        try:
            return call(number)
        except Fault as fault:
            return fault.args

    outcomes = {number: answer(number) for number in range(1, 5)}
    wrong = {n: found for n, found in outcomes.items() if found != n}
    assert len(wrong) <= 1, "then it has a process for each call"
    assert all("write logs to stderr" in str(found) for found in wrong.values())


@pytest.mark.slow
def test_a_program_that_stays_busy_is_not_waited_for(run: object) -> None:
    call = run(BUSY)
    assert call(1) == 1
    began = time.monotonic()
    with pytest.raises(Fault, match="cannot be distinguished"):
        call(2)
    assert time.monotonic() - began < 30
