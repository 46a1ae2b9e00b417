"""Earlier releases, installed from the history of this repository and run in separate processes."""

import atexit
import json
import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from uv import find_uv_bin

from tests.released.table import RELEASES, Release
from tests.support.cluster import TIMEOUT
from tests.support.needs import SERVERS, need, need_program
from tests.support.pythons import OLDEST, oldest_python

ROOT = Path(__file__).parents[2]
FOLDERS = ("flowctl", "agentd", "schedulerd", "systemd")
PREVIOUS = RELEASES[-1]
RELEASE = {release.version: release for release in RELEASES}
UV = find_uv_bin()
_EXTRAS = ("postgres", "uv")
_OF_APPLICATIONS = ("celery", "pydantic")

_EVALUATE = """
import sys
from datetime import UTC, datetime, timedelta
import msgspec
from flowctl.errors import FlowError
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.messages import Message
from flowctl.model.cluster.access import Account, Role
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.reports import AgentBeat, Confirmation
from flowctl.model.cluster.requests import FOR_AGENTS, Request, RequestKind
from flowctl.state.store import open_store

def after(seconds): return datetime.now(UTC) + timedelta(seconds=seconds)
def text(value): return msgspec.json.encode(value).decode()
def request(name, kind, body): return Request(id=name, kind=RequestKind(kind), body=body, expires_at=after(60))
def beat(name, version):
    return AgentBeat(
        name=name, hostname=name, boot_id="", pid=7, version=version, slots=1, labels={"zone": "a"}, port=0,
        sentence="", resources=Resources(), status="running",
    )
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


def _git(release: Release, *words: str) -> bytes:
    need_program("git", SERVERS)
    done = subprocess.run(["git", *words], cwd=ROOT, capture_output=True, check=False)
    remedy = "git fetch --unshallow" if (ROOT / ".git").exists() else ""
    need(done.returncode == 0, f"the git history with release {release.version}", remedy)
    return done.stdout


def read(path: str, release: Release = PREVIOUS) -> bytes:
    """Return a file of the repository as it was in a release."""
    return _git(release, "show", f"{release.commit}:{path}")


def _tested_versions(release: Release) -> bytes:
    """Return the versions of the libraries with which a release was tested."""
    places = ("flowctl/versions.txt", ".ci/versions.txt")
    found = _git(release, "ls-tree", "--name-only", release.commit, *places)
    return read(found.decode().split()[0], release)


def install(folder: Path, release: Release) -> Path:
    """Make an environment with the Python and the libraries of a release; return its packages."""
    subprocess.run([UV, "venv", "--quiet", "--python", oldest_python(), folder], check=True)
    packages = extract(folder / "lib" / f"python{OLDEST}" / "site-packages", release)

    project = tomllib.loads((packages / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    optional = [requirement for name in _EXTRAS for requirement in extras.get(name, ())]
    versions = folder / "versions.txt"
    versions.write_bytes(_tested_versions(release))
    words = ["pip", "install", "--quiet", "--python", folder, "--constraints", versions]
    subprocess.run(
        [UV, *words, *project["dependencies"], *optional, *_OF_APPLICATIONS], cwd=folder, check=True
    )
    return packages


def extract(folder: Path, release: Release = PREVIOUS) -> Path:
    """Write the code of a release into a folder, with the metadata that pip would have written."""
    archive = _git(release, "archive", release.commit, "pyproject.toml", *FOLDERS)
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    info = folder / f"{project['name'].replace('-', '_')}-{release.version}.dist-info"
    info.mkdir()
    # Without its requirements: the hosts have the packages of this checkout, in whatever versions.
    metadata = f"Metadata-Version: 2.1\nName: {project['name']}\nVersion: {release.version}\n"
    (info / "METADATA").write_text(metadata)
    scripts = [f"{name} = {target}\n" for name, target in project["scripts"].items()]
    (info / "entry_points.txt").write_text("".join(["[console_scripts]\n", *scripts]))
    return folder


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
    """A release as its users have installed it."""

    def __init__(self, folder: Path, release: Release = PREVIOUS) -> None:
        self.packages = install(folder, release)
        (self.packages / "shared_bytecode.py").symlink_to(ROOT / "tests/support/shared_bytecode.py")
        (self.packages / "shared_bytecode.pth").write_text("import shared_bytecode")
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


@cache
def shared_release(release: Release) -> PreviousRelease:
    """Return the environment that the tests of this process share, so that it is compiled once."""
    folder = Path(tempfile.mkdtemp(prefix="flowctl-release-"))
    atexit.register(shutil.rmtree, folder)
    return PreviousRelease(folder, release)
