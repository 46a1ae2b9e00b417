"""The previous release, installed from the history of this repository and run in its own processes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.cluster import TIMEOUT
from tests.first_release import extract

COMMIT = "af9a64abf388e7c5d019a0b6d869c058b1886941"
SCHEMA = 19

_EVALUATE = """
import sys
from datetime import UTC, datetime, timedelta
import msgspec
from flowctl.errors import FlowError
from flowctl.model.access import Account, Role
from flowctl.model.commits import Claim
from flowctl.model.held_messages import HeldReport
from flowctl.model.log_requests import Ask
from flowctl.model.messages import Message
from flowctl.model.reports import Confirmation
from flowctl.services.agent_questions import Question
from flowctl.services.logs import Filter
from flowctl.state.store import open_store

def after(seconds): return datetime.now(UTC) + timedelta(seconds=seconds)
def text(value): return msgspec.json.encode(value).decode()
def claim(call, worker, seconds):
    message = Message(id=call, run_id=call, body=b"1")
    return Claim(call_id=call, queue="shop.parse.rows", message=message, worker=worker, expires_at=after(seconds))

for line in sys.stdin:
    url, expression = msgspec.json.decode(line)
    store = open_store(url)
    try:
        print(text({"value": eval(expression)}), flush=True)
    except FlowError as error:
        print(text({"error": f"{type(error).__name__}: {error}"}), flush=True)
    store.close()
"""


class PreviousStore:
    """Evaluates expressions with the `store` of the previous release."""

    def __init__(self, process: subprocess.Popen[str], url: str) -> None:
        self._process, self._url = process, url

    def __call__(self, expression: str) -> Any:
        """Return the value as JSON; raise `RuntimeError` for an error of flowctl."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps([self._url, expression]), file=self._process.stdin, flush=True)
        answer = json.loads(self._process.stdout.readline())
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer["value"]


class PreviousRelease:
    """An environment with its code, and the libraries of this checkout."""

    def __init__(self, folder: Path) -> None:
        venv.create(folder, symlinks=True)
        version = f"python{sys.version_info.major}.{sys.version_info.minor}"
        packages = extract(folder / "lib" / version / "site-packages", COMMIT)
        (packages / "libraries.pth").write_text(sysconfig.get_path("purelib"))
        self.python = [str(folder / "bin/python"), "-P"]

    @staticmethod
    def env(variables: Mapping[str, str]) -> dict[str, str]:
        """Return an environment in which its modules are found, and compiled only once."""
        removed = {"PYTHONDONTWRITEBYTECODE", "PYTHONPATH"}
        return {name: value for name, value in variables.items() if name not in removed}

    def flowctl(self, env: Mapping[str, str], *arguments: str) -> str:
        """Run its command line, and return the standard output."""
        done = subprocess.run(
            [*self.python, "-m", "flowctl", *arguments],
            env=self.env(env), capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        return done.stdout

    @contextmanager
    def interpreter(self) -> Iterator[subprocess.Popen[str]]:
        """Run the process for `PreviousStore`."""
        with subprocess.Popen(
            [*self.python, "-c", _EVALUATE],
            env=self.env(os.environ), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        ) as process:  # fmt: skip
            yield process
