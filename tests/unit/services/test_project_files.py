"""Which files of a project are uploaded."""

import gzip
import json
import os
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.config.contexts import Context
from flowctl.errors import InvalidInput, TooLarge
from flowctl.model.networks import snapshots
from flowctl.services.access import account_files, contexts
from flowctl.services.sources import project_files
from flowctl.services.sources.project_files import read_project
from tests.support.needs import SERVERS, need_program
from tests.support.projects import write

FILES = dict.fromkeys(
    (
        "a.py", "a.log", "keep.log", "#x", "sp ace", "build/b.py", "build/keep.log", "docs/build",
        "sub/build/c.py", "sub/build/c.log", "sub/a.py", "sub/deep/er/d.py", "sub/deep/a.log", "é.txt",
    ),
    "",
)  # fmt: skip


def uploaded(folder: Path, *exclude: str) -> dict[str, str]:
    upload = read_project(str(folder), exclude)
    found = snapshots.entries(upload.snapshot, lambda _digests: upload.blobs)
    return {path: entry.kind for path, entry in found.items() if entry.kind != "folder"}


@pytest.mark.parametrize(
    ("top", "inner"),
    [
        ("*.log\n!keep.log\nbuild/\n", "!build/\n"),
        ("*\n!*/\n!*.py\n", "deep/\n"),
        ("/a.py\nsub/deep/**\n!sub/deep/a.log\n", ""),
        ("build/*\n!build/keep.log\n**/er\n", "/a.py\n"),
        ("\ufeff\\#x\r\nsp ace  \r\n# a.py\r\né*\r\n", "*/\n"),
        ("sub/**/a.*\n[a-b].py\n[\n!\n/\n", "**\n!build\n"),
        ("[[:lower:]].log\nsp[[:space:]]ace\n[[:punct:]]x\n", "[![:digit:]].py\n"),
        ("sub/*\n!sub/deep\n**/build/**/\n", "?.py\n"),
    ],
)
def test_the_upload_has_the_files_that_git_would_add(tmp_path: Path, top: str, inner: str) -> None:
    need_program("git", SERVERS)
    write(tmp_path, {**FILES, ".gitignore": top, "sub/.gitignore": inner})
    without_repository = uploaded(tmp_path)
    git = ["git", "-C", str(tmp_path), "-c", f"core.excludesFile={os.devnull}"]
    subprocess.run([*git, "init", "-q"], check=True)
    listed = subprocess.check_output(
        [*git, "ls-files", "-z", "-o", "--exclude-standard"], text=True
    )
    expected = set(listed.split("\0")) - {""}
    assert set(uploaded(tmp_path)) == set(without_repository) == expected
    if inside := {path.removeprefix("sub/") for path in expected if path.startswith("sub/")}:
        assert set(uploaded(tmp_path / "sub")) == inside


def test_a_committed_file_is_uploaded_although_a_pattern_ignores_it(tmp_path: Path) -> None:
    need_program("git", SERVERS)
    names = (
        "build/kept.py",
        "build/other.py",
        "gen/a_pb2.py",
        "lib/b_pb2.py",
        "lib/c.log",
        "own/d",
    )
    write(tmp_path, {**dict.fromkeys(names, ""), ".gitignore": "build/\n*_pb2.py\n*.log\nown/\n"})
    write(tmp_path, {"lib/.gitignore": "*"})
    for folder, file in ((tmp_path, "build/kept.py"), (tmp_path / "lib", "b_pb2.py")):
        subprocess.run(["git", "init", "-q"], cwd=folder, check=True)
        subprocess.run(["git", "add", "--force", file], cwd=folder, check=True)
    assert set(uploaded(tmp_path)) == {".gitignore", "build/kept.py", "lib/b_pb2.py"}
    changed = uploaded(tmp_path, "!*_pb2.py", "!own/", "kept.py")
    assert set(changed) == {".gitignore", "gen/a_pb2.py", "lib/b_pb2.py", "own/d"}
    assert set(uploaded(tmp_path / "own")) == {"d"}


def test_environments_and_excluded_files_are_left_out(tmp_path: Path) -> None:
    left_out = (
        "any/pyvenv.cfg",
        "any/lib/x.py",
        "conda/conda-meta/x",
        "__pycache__/a.pyc",
        "data/x",
    )
    write(tmp_path, dict.fromkeys(("a.py", "run.sh", *left_out), ""))
    (tmp_path / "run.sh").chmod(0o755)
    os.mkfifo(tmp_path / "pipe")
    assert uploaded(tmp_path, "data/") == {"a.py": "file", "run.sh": "executable"}


def test_links_out_of_the_project_and_secrets_are_reported(tmp_path: Path) -> None:
    key = "-----BEGIN PRIVATE KEY-----\nMIIE"
    project = write(
        tmp_path / "project", {".env": "", ".env.example": "", "tls.pem": key, "a.py": ""}
    )
    write(tmp_path, {"outside": "text"})
    (project / "out").symlink_to("../outside")
    (project / "in").symlink_to(project / "a.py")
    upload = read_project(str(project))
    assert uploaded(project)["in"] == "link"
    assert b"a.py" in upload.blobs.values()
    assert b"text" not in upload.blobs.values()
    assert upload.warnings[0].endswith(": out")
    assert "env file): .env, tls.pem;" in upload.warnings[1]
    assert key.encode() not in upload.blobs.values()
    assert key.encode() in read_project(str(project), ["!tls.pem"]).blobs.values()


def test_an_account_file_is_not_uploaded(tmp_path: Path) -> None:
    context = Context("ana", state="postgresql://ana:s3cret@h1/flowctl", broker="amqps://h1/x")
    without_password = Context("local", state="postgresql://h1:5432/flowctl")
    files = {
        "ana.toml": account_files.to_toml(context, {}),
        "ana.json": json.dumps({"contexts": {"ana": contexts.values(context)}}, indent=2),
        "local.toml": account_files.to_toml(without_password, {}),
        "README.md": account_files.to_toml(context, {}),
    }
    assert sorted(uploaded(write(tmp_path, files))) == ["README.md", "local.toml"]


def test_a_database_in_the_upload_is_reported(tmp_path: Path) -> None:
    with closing(sqlite3.connect(write(tmp_path, {"empty.db": ""}) / "db.sqlite3")) as database:
        database.execute("create table users (name)")
    (warning,) = read_project(str(tmp_path)).warnings
    assert "a copy of the database db.sqlite3;" in warning


def test_a_project_beyond_a_limit_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"data/model.bin": "", "data/b": "", "a.py": "1"})
    os.truncate(tmp_path / "data/model.bin", 1 << 40)
    with pytest.raises(TooLarge, match=r"limit is 100.*largest files are data/model\.bin"):
        read_project(str(tmp_path))
    monkeypatch.setattr(project_files, "MAX_FILES", 2)
    with pytest.raises(TooLarge, match=r"more than 2 files; most are in data \(2\)"):
        read_project(str(tmp_path))


@pytest.mark.parametrize("name", ["..", "a/b", ""])
def test_a_stored_name_cannot_leave_its_folder(name: str) -> None:
    with pytest.raises(InvalidInput, match="invalid name"):
        snapshots.folder_entries(f'{{"{name}": ["file", "0"]}}'.encode())


def test_keys_and_backups_of_flowctl_count_as_secrets(tmp_path: Path) -> None:
    (tmp_path / "secret.keys").write_text("key")
    (tmp_path / "nightly.gz").write_bytes(gzip.compress(b'{"dump":1,"schema":43}\n'))
    (tmp_path / "prices.gz").write_bytes(gzip.compress(b'{"tea":1}\n'))
    (warning,) = read_project(str(tmp_path)).warnings
    assert "env file): nightly.gz, secret.keys;" in warning
