"""CI omits a part of the tests only while its code is that of the last release."""

import subprocess
from pathlib import Path

import pytest

from tests.suite.changed_parts import changed_files, unchanged_parts
from tests.support.projects import write


@pytest.mark.parametrize(
    ("files", "omitted"),
    [
        ([], ["ssh", "containers", "oldest"]),
        (["docs/guides/containers.md", "flowctl/README.md"], ["ssh", "containers", "oldest"]),
        (["flowctl/tui/app.py"], ["ssh", "containers"]),
        (["agentd/containers/engine.py"], ["ssh"]),
        (["agentd/environments.py"], ["ssh"]),
        (["flowctl/state/fleet/upgrades.py"], ["containers"]),
        (["compose.yaml"], ["ssh", "oldest"]),
        (["flowctl/features/hosts/services/ssh.py"], ["containers"]),
        (["systemd/flowctl-agentd.service", "Containerfile"], ["oldest"]),
        (["flowctl/versions.txt"], []),
    ],
)
def test_a_changed_file_selects_its_parts(files, omitted):
    assert unchanged_parts(files) == omitted


def test_changes_since_a_commit_include_moved_and_uncommitted_files(tmp_path: Path):
    def git(*words):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org"]
        subprocess.run(["git", *identity, *words], cwd=tmp_path, check=True, capture_output=True)

    write(tmp_path, {name: name for name in ("kept", "moved", "edited")})
    git("init")
    git("add", ".")
    git("commit", "--message=release")
    git("mv", "moved", "new place")
    git("commit", "--message=later")
    write(tmp_path, {"edited": "again", "added": ""})
    assert sorted(changed_files(tmp_path, "HEAD~")) == ["added", "edited", "moved", "new place"]
    assert changed_files(tmp_path, "0" * 40) is None
