"""Repositories that are fetched from allowed sources refer to no others."""

import os
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from agentd.provisioning.allowed_sources import SourceRefused
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.mirrors import NO_REDIRECTS, git_settings
from agentd.provisioning.sources import fetch_code
from flowctl.base.clock import SystemClock
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.needs import SERVERS, need_program
from tests.unit.agentd.test_submodules import Repositories


@pytest.mark.slow
def test_a_submodule_from_elsewhere_is_refused_and_not_fetched(tmp_path: Path) -> None:
    made = Repositories(tmp_path / "made")
    made.folder.mkdir()
    made.make("rates", "one")
    made.make("app", "two", rates=f"file://{made.folder}/rates")
    source = Source(kind=SourceKind.GIT, url=f"{made.folder}/app", module="m")
    log, cache = BuildLog(tmp_path / "build.log"), tmp_path / "cache"

    def fetch(*allowed: str) -> None:
        fetch_code(source, cache=cache, log=log, clock=SystemClock(), allowed=allowed)

    with pytest.raises(SourceRefused, match="made/rates"):
        fetch(f"{made.folder}/app")
    assert len(list((cache / "git").glob("[!.]*"))) == 1
    fetch(f"{made.folder}/*")
    assert len(list((cache / "git").glob("[!.]*"))) == 2
    with pytest.raises(SourceRefused, match="made/rates"):  # also if it was fetched before
        fetch(f"{made.folder}/app")


class Redirecting(BaseHTTPRequestHandler):
    """Sends every request for /shop to /other, and records the paths."""

    seen: list[str]

    def do_GET(self) -> None:
        self.seen.append(self.path.partition("?")[0])
        self.send_response(302 if self.path.startswith("/shop") else 404)
        self.send_header("Location", self.path.replace("/shop", "/other", 1))
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        """Print nothing."""


@pytest.fixture
def server() -> Iterator[HTTPServer]:
    Redirecting.seen = []
    made = HTTPServer(("127.0.0.1", 0), Redirecting)
    thread = threading.Thread(target=made.serve_forever)
    thread.start()
    yield made
    made.shutdown()
    thread.join()
    made.server_close()


@pytest.mark.slow
@pytest.mark.parametrize("follows", [True, False])
def test_git_follows_no_redirect_to_another_repository(server: HTTPServer, follows: bool) -> None:
    need_program("git", SERVERS)
    settings = git_settings({} if follows else NO_REDIRECTS)
    env = {"PATH": os.environ["PATH"], "GIT_TERMINAL_PROMPT": "0", "no_proxy": "*", **settings}
    url = f"http://127.0.0.1:{server.server_port}/shop"
    done = subprocess.run(["git", "ls-remote", url], env=env, capture_output=True, check=False)
    assert done.returncode
    paths = ["/shop/info/refs", *(["/other/info/refs"] if follows else [])]
    assert Redirecting.seen == paths
