"""A process that runs many commands of one user, for tests that read the output of hundreds.

A process and a connection to Postgres for each command cost several times as much as the command.
Each command still has a new session and store; only the connection is reused, as behind a pooler.
"""

import json
import os
import signal
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any
from unittest.mock import patch

from flowctl.cli import app
from flowctl.state.backends.postgres import PostgresDriver
from tests.support import warm_cli

_TIMEOUT = 120
"""Seconds after which a command ends its process."""


class CommandLoop:
    """Runs one command at a time."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(
        self, words: Sequence[str], *, variables: Mapping[str, str], cwd: Path
    ) -> subprocess.CompletedProcess[str]:
        """Run a command with further environment variables, and capture what it writes."""
        assert self._process.stdout is not None
        print(json.dumps([words, variables, str(cwd)]), file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        assert answer, f"{words} ended its process with {self._process.wait()}"
        return subprocess.CompletedProcess(words, *json.loads(answer))


@contextmanager
def command_loop(environment: Mapping[str, str]) -> Iterator[CommandLoop]:
    """Start the process for a `with` block."""
    with subprocess.Popen(
        [*warm_cli.flowctl(), warm_cli.RUN_MODULE, __name__],
        env=environment,
        cwd=warm_cli.ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield CommandLoop(process)


def _serve() -> None:
    """Answer each line of stdin with a line on stdout; the commands get other streams."""
    with os.fdopen(os.dup(0)) as requests, os.fdopen(os.dup(1), "w") as answers:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for request in requests:
            words, variables, folder = json.loads(request)
            signal.alarm(_TIMEOUT)
            with patch.dict(os.environ, variables), chdir(folder):
                answer = _run(words)
            signal.alarm(0)
            print(json.dumps(answer), file=answers, flush=True)


def _run(words: list[str]) -> tuple[object, str, str]:
    """Return the exit code, stdout and stderr of a command."""
    with TemporaryFile("w+") as out, TemporaryFile("w+") as err:
        os.dup2(out.fileno(), 1)
        os.dup2(err.fileno(), 2)
        sys.argv = ["flowctl", *words]
        try:
            app.run()
        except SystemExit as end:
            code = end.code
        sys.stderr.flush()
        out.seek(0)
        err.seek(0)
        return code, out.read(), err.read()


@contextmanager
def _reused_connections() -> Iterator[None]:
    idle: dict[str, list[Any]] = defaultdict(list)
    log_in = PostgresDriver._log_in
    hang_up = PostgresDriver.hang_up

    def take(driver: PostgresDriver, options: dict[str, Any]) -> Any:
        try:
            return idle[driver.location].pop()
        except IndexError:
            return log_in(driver, options)

    def keep(driver: PostgresDriver, connection: Any) -> None:
        if driver.is_usable(connection):
            driver._watch.detach()
            idle[driver.location].append(connection)
        else:
            hang_up(driver, connection)

    with patch.multiple(PostgresDriver, _log_in=take, hang_up=keep):
        yield


if __name__ == "__main__":
    with _reused_connections():
        _serve()
