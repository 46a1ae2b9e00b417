"""Tasks that a program serves: one line of JSON in, one line of JSON out.

A line on stdout does not show which call it belongs to. It is taken as the answer only if it was
written after the program had begun to read the call; a program that writes anything else gets a
process for each call from then on. With `FLOWCTL_ANSWERS=ids` in its environment a program repeats
the id of the call in its answer, and every other line is a log line.
"""

from __future__ import annotations

import itertools
import os
import shutil
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, TypeVar

from .failures import excerpt
from .interrupts import GRACE, interrupts
from .piping import EarlyOutput, Program
from .values import (
    JSON,
    LARGE,
    MARK,
    Fault,
    Outcome,
    ProgramError,
    dump_digits,
    encode,
    parse,
    parse_digits,
    read_value,
    with_digits,
    write_value,
)
from .wire import Wire

PROTOCOL = "FLOWCTL_ANSWERS"
_FINISH_SECONDS = 5.0
"""Seconds that a program may run after its last answer, once its input is closed."""
_EXIT_SECONDS = 0.5
"""The part of the grace period of an interrupted call that the executor needs to exit."""
_REMEDY = f"write logs to stderr, or answer with ids (env: {{{PROTOCOL}: ids}})"

_Answer = TypeVar("_Answer")


class _Unread(Exception):
    """The program ended before it had read the call."""


class Command:
    """The program of a processor; one process serves many calls, one after the other."""

    is_spent = False

    def __init__(self, setup: dict[str, Any]) -> None:
        self._command = [str(argument) for argument in setup.get("command") or ()]
        if not self._command:
            raise Fault("command", "the command is empty")
        if shutil.which(self._command[0]) is None:
            raise Fault("command", f'there is no program "{self._command[0]}" that can be run')

        protocol = os.environ.get(PROTOCOL) or "lines"
        if protocol not in ("lines", "ids"):
            raise Fault("command", f'{PROTOCOL} is "{protocol}"; expected "ids" or "lines"')

        self._python = setup.get("python") or [sys.executable]
        """The command that starts this interpreter."""
        self._limit = int(setup.get("frame_cap") or 0)
        self._values = setup.get("values")
        self._ids = itertools.count(1) if protocol == "ids" else None

        self._program: Program | None = None
        self._served = 0
        """Calls that the process has answered: what it writes now may still belong to them."""
        self._has_process_per_call = False
        """Set when a process has written more than its answers."""

    def describe(self, names: Iterable[str]) -> list[dict[str, Any]]:
        """Return all these tasks: the program gets the calls of each."""
        return [{"name": name, "module": "", "arguments": [], "source": ""} for name in names]

    def run(self, wire: Wire, call: dict[str, Any], body: bytes) -> Outcome:
        """Send one call to the program and return its answer."""
        call["values"] = self._values
        return with_digits(call, lambda: self._run(call, body))

    def _run(self, call: dict[str, Any], body: bytes) -> Outcome:
        value = _json_input(call, body)

        try:
            if self._ids is None:
                line = self._request(_line(value), self._read_answer)
                if len(line) > LARGE:
                    return self._outcome(parse_digits(line.decode()), call)
                return Outcome(JSON, line)
            name = f"{call['id']}.{next(self._ids)}"
            question = _line({"id": name, "input": value})
            answer = self._request(question, lambda program: self._find_answer(program, name))
        except BaseException as error:
            if error is interrupts.error and self._program is not None:
                self._program.terminate()
                self._finish(self._program, GRACE - _EXIT_SECONDS)
            self._kill()
            raise

        if "error" in answer:
            raise ProgramError(str(answer["error"]))
        return self._outcome(answer.get("result"), call)

    def _outcome(self, result: Any, call: dict[str, Any]) -> Outcome:
        return Outcome(*write_value(result, self._limit, call, dump=dump_digits))

    def stop(self) -> None:
        """Close the input of the program, and wait for its end."""
        if self._program is not None:
            self._finish(self._program)

    def _kill(self) -> None:
        """Kill the program with all processes of its group."""
        program = self._program
        self._program = None
        if program is not None:
            program.kill()

    def _request(self, question: bytes, read: Callable[[Program], _Answer]) -> _Answer:
        program = self._idle_program()
        program.send(question)
        try:
            answer = read(program)
        except _Unread:  # it ended after its last answer, and nothing was done for this call
            self._kill()
            return self._request(question, read)
        self._served += 1
        if self._has_process_per_call:
            self._finish(program)
        elif program.unsent_input:  # it would take the next question for the rest of this one
            self._kill()
        return answer

    def _idle_program(self) -> Program:
        """Return a process that waits for a call."""
        if self._program is not None:
            self._program.read_available_output()
            if self._program.output and self._ids is None:
                self._stop_reusing(self._program)
            elif self._program.has_ended:
                self._kill()
        if self._program is None:
            self._program = Program(self._command, self._limit, self._python)
            self._served = 0
        return self._program

    def _read_answer(self, program: Program) -> bytes:
        """Return the next line, if it can only be the answer."""
        line = self._next_line(program)
        if self._served and _is_stray_line(program):
            program.output[:0] = line + b"\n"
            shown = _show(line)
            self._stop_reusing(program)
            raise Fault(
                "command",
                f"the program wrote a line before it had read this call, so its answer cannot be "
                f"distinguished from other output: {shown}; {_REMEDY}",
            )

        try:
            parse(line.decode())
        except (ValueError, RecursionError) as error:
            reason = f"its answer is not a line of JSON ({error}): {_show(line)}"
            raise Fault("command", reason) from error
        return line.strip()

    def _find_answer(self, program: Program, name: str) -> dict[str, Any]:
        """Return the answer with this id; print the other lines."""
        while True:
            line = self._next_line(program)
            with suppress(ValueError, RecursionError):
                answer = parse_digits(line.decode())
                if _is_answer(answer, name):
                    return answer  # type: ignore[no-any-return]
            sys.stdout.write(line.decode("utf-8", "backslashreplace") + "\n")

    def _next_line(self, program: Program) -> bytes:
        while b"\n" not in program.output:
            if program.has_ended:
                if self._served and not program.has_read_input:
                    raise _Unread
                raise Fault(
                    "command", f"the program {program.exit_description()} before it answered"
                )
            self._check_size(program.output)
            program.handle_events()
        line, _, program.output[:] = bytes(program.output).partition(b"\n")
        self._check_size(line)
        return line

    def _check_size(self, line: bytes | bytearray) -> None:
        if 0 < self._limit < len(line):
            raise Fault("TooLarge", f"the answer is longer than {self._limit} bytes")

    def _stop_reusing(self, program: Program) -> None:
        """Start a process for each call from now on: this program writes more than its answers."""
        self._has_process_per_call = True
        sys.stderr.write(
            "flowctl: the program wrote more than one line to stdout for a call; it is started for "
            f"each call from now on. If it writes from several threads, the last {self._served} "
            f"results may be such lines. To keep one process, {_REMEDY}\n"
        )
        self._finish(program)

    def _finish(self, program: Program, seconds: float = _FINISH_SECONDS) -> None:
        """Wait for the end of the program, and print the rest of its output."""
        self._program = None
        if not program.finish(seconds):
            sys.stderr.write(
                f"flowctl: the program was killed: it did not end within {seconds:g} s "
                "after its input was closed\n"
            )
        if program.output:
            sys.stdout.write(program.output.decode("utf-8", "backslashreplace"))


def _is_answer(line: Any, name: str) -> bool:
    return (
        isinstance(line, dict)
        and line.get("id") == name
        and not {"result", "error"}.isdisjoint(line)
    )


def _is_stray_line(program: Program) -> bool:
    """Return whether the line that was just taken from the output may precede the call."""
    if program.early_output is EarlyOutput.POSSIBLE:
        # If the program writes nothing more and waits for the next call, the line was its answer.
        return bool(program.output) or not program.waits_for_input()
    return program.early_output is EarlyOutput.CERTAIN


def _json_input(call: dict[str, Any], body: bytes) -> Any:
    value = read_value(call.get("content_type", JSON), body, call)
    if isinstance(value, bytes):
        raise Fault("malformed", "a command takes JSON or text, not bytes")
    try:
        if MARK in body:
            encode(value)
    except TypeError as error:
        raise Fault("malformed", f"a command takes JSON or text: {error}") from error
    return value


def _line(value: object) -> bytes:
    return dump_digits(value).encode("utf-8", "backslashreplace") + b"\n"


def _show(line: bytes) -> str:
    return excerpt(line.decode("utf-8", "backslashreplace"), 200)
