"""Submodules of a git source: real repositories, fetched at the commits that are pinned."""

import os
import subprocess
from pathlib import Path

import pytest

from agentd.provisioning.builds import BuildLog
from agentd.provisioning.git_urls import submodule_url
from agentd.provisioning.sources import Code, fetch_code
from flowctl.base.clock import SystemClock
from flowctl.errors import BuildFailed
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.needs import SERVERS, need_program


class Repositories:
    """Repositories beside each other."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def git(self, name: str, *words: str) -> str:
        need_program("git", SERVERS)
        env = dict(os.environ, GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_NOSYSTEM="1")
        who = ("-c", "user.name=a", "-c", "user.email=a@example.org")
        command = ["git", *who, "-c", "protocol.file.allow=always", *words]
        where = self.folder / name
        where.mkdir(exist_ok=True)
        done = subprocess.run(command, cwd=where, env=env, check=True, capture_output=True)
        return done.stdout.decode().strip()

    def make(self, name: str, text: str, **submodules: str) -> str:
        """Commit a file and submodules (path=url); return the commit."""
        if not (self.folder / name / ".git").exists():
            self.git(name, "init", "-q", "-b", "main")
        (self.folder / name / f"{name}.txt").write_text(text)
        for path, url in submodules.items():
            self.git(name, "submodule", "--quiet", "add", url, path)
        self.git(name, "add", "-A")
        self.git(name, "commit", "-q", "-m", text)
        return self.git(name, "rev-parse", "HEAD")


@pytest.fixture
def made(tmp_path: Path) -> Repositories:
    found = Repositories(tmp_path / "made")
    found.folder.mkdir()
    found.make("rates", "one")
    found.make("common", "two", rates="../rates")
    found.make("app", "three", common=f"file://{found.folder}/common")
    return found


def fetch(made: Repositories, ref: str = "main", path: str = "") -> Code:
    cache = made.folder.parent / "cache"
    source = Source(kind=SourceKind.GIT, url=f"{made.folder}/app", ref=ref, path=path, module="m")
    log = BuildLog(made.folder.parent / "build.log")
    return fetch_code(source, cache=cache, log=log, clock=SystemClock())


def read(code: Code, path: str) -> str:
    return Path(code.paths[0], path).read_text()


@pytest.mark.slow
def test_nested_and_relative_submodules_are_checked_out(made: Repositories) -> None:
    made.make("app", "three", itself=f"file://{made.folder}/app")
    code = fetch(made)
    assert code.note == ""
    assert code.commit == made.git("app", "rev-parse", "HEAD")
    assert read(code, "common/common.txt") == "two"
    assert read(code, "common/rates/rates.txt") == "one"
    assert read(code, "itself/common/rates/rates.txt") == "one"
    assert Path(fetch(made, path="common/rates").paths[0], "rates.txt").read_text() == "one"


@pytest.mark.slow
def test_submodules_stay_at_the_pinned_commit(made: Repositories) -> None:
    before = fetch(made)
    made.make("common", "newer")
    assert fetch(made).paths == before.paths
    made.git("app/common", "pull", "-q", "origin", "main")
    made.make("app", "follows")
    after = fetch(made)
    assert (read(before, "common/common.txt"), read(after, "common/common.txt")) == ("two", "newer")
    assert before.identity != after.identity


@pytest.mark.slow
def test_cached_submodules_work_without_their_repositories(made: Repositories) -> None:
    commit = fetch(made).commit
    made.folder.rename(made.folder.with_name("away"))
    code = fetch(made, commit)
    assert read(code, "common/rates/rates.txt") == "one"


@pytest.mark.slow
def test_unfetchable_submodule_fails_the_build_and_is_fetched_later(made: Repositories) -> None:
    lost = made.folder / "rates"
    lost.rename(made.folder / "away")
    with pytest.raises(
        BuildFailed, match=r"^submodule common/rates cannot be fetched: git"
    ) as caught:
        fetch(made)
    assert "does not appear to be a git repository" in str(caught.value)
    (made.folder / "away").rename(lost)
    assert read(fetch(made), "common/rates/rates.txt") == "one"


@pytest.mark.slow
def test_submodule_with_updates_disabled_is_skipped(made: Repositories) -> None:
    made.git("app", "config", "-f", ".gitmodules", "submodule.common.update", "none")
    made.make("app", "without")
    code = fetch(made)
    assert code.note == ""
    assert list((Path(code.paths[0]) / "common").iterdir()) == []


@pytest.mark.parametrize(
    ("url", "parent", "expected"),
    [
        ("../lib", "https://me:pw@example.org:8443/shop/app.git/", "https://me:pw@example.org:8443/shop/lib"),
        ("../../lib", "ssh://git@example.org/a/b/app", "ssh://git@example.org/a/lib"),
        ("../lib", "git@example.org:/srv/app", "git@example.org:/srv/lib"),
        ("https://example.org/lib", "https://token@example.org/app", "https://token@example.org/lib"),
        ("https://you@example.org/lib", "https://me:pw@example.org/app", "https://you@example.org/lib"),
        ("https://other.org/lib", "https://token@example.org/app", "https://other.org/lib"),
        ("https://example.org:444/lib", "https://token@example.org/app", "https://example.org:444/lib"),
    ],
)  # fmt: skip
def test_credentials_go_to_the_same_host_only(url: str, parent: str, expected: str) -> None:
    assert submodule_url(url, parent) == expected


@pytest.mark.parametrize(
    "url",
    ["/etc", "file:///etc", "../../../../etc", "--upload-pack=x", "ext::sh -c x", "http://h/x"],
)
def test_unsafe_submodule_url_of_a_remote_repository_is_rejected(url: str) -> None:
    with pytest.raises(BuildFailed) as caught:
        submodule_url(url, "https://me:hunter2@example.org/shop/app")
    assert "hunter2" not in str(caught.value)
