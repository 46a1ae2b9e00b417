"""Runs `flowctl serve` as a process, and sends requests to it."""

import re
import subprocess
import sys
from typing import Any

import requests

from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.command import ROOT

_ADDRESS = re.compile(r"serving (http://127\.0\.0\.1:\d+)\n")


class Api:
    """A server on a free port of this machine."""

    def __init__(self, cluster: Cluster, *options: str) -> None:
        self.cluster = cluster
        log = cluster.settings.paths.logs / "api.log"
        with log.open("wb") as stream:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "flowctl", "serve", "--port", "0", *options],
                cwd=ROOT, env=cluster.env, stdin=subprocess.DEVNULL, stderr=stream,
            )  # fmt: skip
        found = until(lambda: _ADDRESS.search(log.read_text()), f"the API serves, see {log}")
        self.address = found[1]

    def __call__(
        self, method: str, path: str, token: str = "", *, headers: Any = None, **more: Any
    ) -> requests.Response:
        """Send a request."""
        given = {"Authorization": f"Bearer {token}"} if token else {}
        return requests.request(
            method, self.address + path, headers=given | (headers or {}), timeout=TIMEOUT, **more
        )

    def kill(self) -> None:
        """End it without any warning."""
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        """End it as systemd does."""
        self.process.terminate()
        self.process.wait(TIMEOUT)
