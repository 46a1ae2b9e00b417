"""Plans warn if the real uv or Poetry calls the lock file of a project outdated."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.services.control import Control
from flowctl.services.sources import lock_checks
from tests.support.projects import write
from tests.unit.package_index import PASSWORD, USER, Indexes
from tests.unit.services import test_service_project_tools
from tests.unit.services.test_service_project_tools import pyproject, uv_lock
from tests.unit.services.test_service_projects import plan

poetry = test_service_project_tools.poetry
indexes = test_service_project_tools.indexes
project = test_service_project_tools.project

WARNING = (
    "{0}.lock: {0} reports that it is outdated, and hosts install the locked versions; "
    "run `{0} lock`"
)
OF_UV = [WARNING.format("uv")]
CONSTRAINT = '[tool.uv]\nconstraint-dependencies = ["base<3"]\n'
CORP = '[[tool.uv.index]]\nname = "corp"\nurl = "<login>/private"\n'
BACKEND = """
import pathlib
pathlib.Path({!r}).touch()
def prepare_metadata_for_build_wheel(folder, config_settings=None):
    info = pathlib.Path(folder, "lib-1.dist-info")
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\\nName: lib\\nVersion: 1\\n")
    return info.name
prepare_metadata_for_build_editable = prepare_metadata_for_build_wheel
"""
DYNAMIC = """
[project]
name = "lib"
version = "1"
requires-python = ">=3.11"
dynamic = ["dependencies"]
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
"""


@pytest.fixture(autouse=True)
def _lock_with_this_python(indexes: Indexes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("UV_PYTHON", sys.executable)


def warnings(control: Control, project: Path) -> list[str]:
    return [text for text in plan(control, project).warnings if "outdated" in text]


def edit(project: Path, old: str, new: str) -> None:
    text = (project / "pyproject.toml").read_text()
    assert old in text
    write(project, {"pyproject.toml": text.replace(old, new)})


def lock(project: Path, indexes: Indexes, settings: str, *needs: str) -> None:
    login = indexes.url.replace("//", f"//{USER}:{PASSWORD}@")
    settings = settings.replace("<login>", login).replace("<url>", indexes.url)
    uv_lock(write(project, {"pyproject.toml": pyproject("top", *needs, more=settings)}), indexes)


@pytest.mark.slow
def test_a_changed_constraint_causes_a_warning(
    control: Control, project: Path, indexes: Indexes
) -> None:
    lock(project, indexes, CONSTRAINT)
    assert warnings(control, project) == []
    edit(project, "base<3", "base<2")
    files = {file: file.stat().st_mtime_ns for file in project.rglob("*")}
    indexes.requests.clear()
    assert warnings(control, project) == OF_UV
    assert {file: file.stat().st_mtime_ns for file in project.rglob("*")} == files
    assert indexes.requests == []


@pytest.mark.slow
def test_a_project_file_may_begin_with_a_byte_order_mark(
    control: Control, project: Path, indexes: Indexes
) -> None:
    lock(project, indexes, CONSTRAINT)
    edit(project, "base<3", "base<2")
    file = project / "pyproject.toml"
    file.write_text(file.read_text("utf-8"), "utf-8-sig")
    assert warnings(control, project) == OF_UV


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "old", "new"),
    [
        ('[tool.uv]\noverride-dependencies = ["base==1"]', "==1", "==2"),
        ('[tool.uv]\nresolution = "lowest-direct"', "lowest-direct", "highest"),
        (CORP + 'explicit = true\n[tool.uv.sources]\nown.index = "corp"', "own.index", "top.index"),
        (CORP, "/private", "/other"),
        ('[[tool.uv.index]]\nurl = "<url>/public"\ndefault = true', "/public", "/other"),
    ],
    ids=["override", "resolution", "source", "index", "default index"],
)
def test_settings_of_the_project_cause_a_warning_but_not_the_index_of_the_machine(
    control: Control, project: Path, indexes: Indexes, settings: str, old: str, new: str
) -> None:
    lock(project, indexes, settings, "own")
    assert warnings(control, project) == []
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("UV_DEFAULT_INDEX", f"{indexes.url}/mirror")
        assert warnings(control, write(project, {"README": "another snapshot"})) == []
    edit(project, old, new)
    assert warnings(control, project) == OF_UV


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("[tool.uv]", '[tool.uv]\nrequired-version = "==0.1"'),
        ("[tool.uv]", "[tool.uv]\nresolution = 3"),
        (">=3.11", ">=3.99"),
    ],
)
def test_there_is_no_warning_if_uv_cannot_check(
    control: Control, project: Path, indexes: Indexes, old: str, new: str
) -> None:
    lock(project, indexes, CONSTRAINT)
    edit(project, "base<3", "base<2")
    edit(project, old, new)
    assert warnings(control, project) == []


@pytest.mark.slow
def test_a_missing_package_outside_the_project_causes_no_warning(
    control: Control, project: Path, indexes: Indexes
) -> None:
    outside = write(project.parent / "lib", {"pyproject.toml": pyproject(name="lib")})
    lock(project, indexes, '[tool.uv.sources]\nlib.path = "../lib"', "lib")
    shutil.rmtree(outside)
    assert warnings(control, project) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("folder", "settings"),
    [
        (".", ""),
        (
            "libs/lib",
            '[tool.uv]\nworkspace.members = [".", "libs/*"]\nsources.lib.workspace = true',
        ),
        ("libs/lib", '[tool.uv.sources]\nlib = {path = "libs/lib", editable = true}'),
    ],
    ids=["project", "member", "path"],
)
def test_no_build_backend_runs(
    control: Control, project: Path, indexes: Indexes, folder: str, settings: str
) -> None:
    trace = project.parent / "built"
    write(project, {"pyproject.toml": pyproject("lib", more=settings)})
    write(project / folder, {"pyproject.toml": DYNAMIC, "backend.py": BACKEND.format(str(trace))})
    uv_lock(project, indexes)
    trace.unlink()
    assert warnings(control, project) == []
    assert not trace.exists()


@pytest.mark.slow
def test_a_tool_runs_once_and_may_be_missing_or_hang(
    control: Control, project: Path, indexes: Indexes, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock(project, indexes, CONSTRAINT)
    edit(project, "base<3", "base<2")
    monkeypatch.setattr(lock_checks, "find_uv", lambda: "")
    assert warnings(control, project) == []
    program = project.parent / "uv"
    program.write_text('#!/bin/sh\necho run >> "$0.log"\nexec sleep 600\n')
    program.chmod(0o755)
    monkeypatch.setattr(lock_checks, "find_uv", lambda: str(program))
    monkeypatch.setattr(lock_checks, "_TIMEOUT", 5)
    assert warnings(control, project) == warnings(control, project) == []
    assert program.with_suffix(".log").read_text() == "run\n"


@pytest.mark.slow
def test_only_the_verdict_of_poetry_on_its_lock_file_causes_a_warning(
    control: Control, project: Path, indexes: Indexes, poetry: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(poetry.parent), prepend=os.pathsep)
    monkeypatch.setenv("POETRY_VIRTUALENVS_CREATE", "false")
    monkeypatch.setenv("POETRY_KEYRING_ENABLED", "false")
    settings = '[tool.poetry]\nreadme = "missing.md"\n'
    settings += f'[[tool.poetry.source]]\nname = "mirror"\nurl = "{indexes.url}/public"'
    write(project, {"pyproject.toml": pyproject("top", more=settings)})
    subprocess.run([poetry, "lock"], cwd=project, check=True)
    assert warnings(control, project) == []
    edit(project, "/public", "/other")
    assert warnings(control, project) == [WARNING.format("poetry")]
