"""Run programs in the background, each once, and collect their output."""

import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from datetime import datetime

from flowctl.base.config.settings import Settings
from flowctl.tui.core.background_reads import FeedReading

RUN_TIMEOUT = 120.0
"""Seconds that a program may run."""


class Execution:
    """One execution of a program, which starts immediately. Several views may show its output."""

    def __init__(self, run: Callable[[], list[str]], now: Callable[[], datetime]) -> None:
        self._output: Future[FeedReading] = Future()

        def work() -> None:
            self._output.set_result(FeedReading(run(), now()))

        threading.Thread(target=work, name="program", daemon=True).start()

    def then(self, deliver: Callable[[FeedReading], None]) -> None:
        """Pass the output to `deliver` when the program has ended; called in any thread."""
        self._output.add_done_callback(lambda output: deliver(output.result()))


def environment(settings: Settings, *, readonly: bool) -> dict[str, str]:
    """Return the environment of a plugin's program, in which `flowctl` uses the same context.

    Unlike `shell`, it adds no URLs, which may contain passwords.
    """
    cluster = {"FLOWCTL_CONTEXT": settings.context, "FLOWCTL_CONFIG": str(settings.paths.config)}
    return {**os.environ, **cluster} | ({"FLOWCTL_READONLY": "1"} if readonly else {})


def answer(
    words: Sequence[str], env: Mapping[str, str], in_shell: str = ""
) -> tuple[int, list[str]]:
    """Run a program without a terminal; return its exit code and its output, stderr last.

    `in_shell` is the command to suggest if the program takes too long; by default its own.
    The exit code is 124 after that timeout, and 127 if the program cannot be started.
    """
    try:
        done = subprocess.run(
            words,
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=RUN_TIMEOUT,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        printed = [*_lines(error.stdout), *_lines(error.stderr)]
        why = f"ended after {RUN_TIMEOUT:.0f} s, the time limit in the cockpit"
        return 124, [*printed, why, f"run it in a shell: {in_shell or shlex.join(words)}"]
    except (OSError, ValueError) as error:  # ValueError: a word holds a null character
        return 127, [f"{words[0]}: {getattr(error, 'strerror', error)}"]
    return done.returncode, [*done.stdout.splitlines(), *done.stderr.splitlines()]


def _lines(output: bytes | str | None) -> list[str]:
    """Return the lines that a program had written when it was ended."""
    text = output.decode(errors="replace") if isinstance(output, bytes) else output
    return (text or "").splitlines()


def shell(
    settings: Settings, words: Sequence[str], *, readonly: bool, width: int, in_shell: str
) -> list[str]:
    """Run a command of flowctl and return its output, stderr last."""
    env = {**os.environ, **settings.same_person(), "COLUMNS": str(width), "NO_COLOR": "1"}
    env |= {"FLOWCTL_READONLY": "1"} if readonly else {}
    line = [sys.executable, "-P", "-m", "flowctl", "--no-input", *words]
    code, output = answer(line, env, in_shell)
    return output if not code else [*output, "", f"exit code {code}"]
