"""Local packages of a project: when they are built again, and what their code finds."""

from importlib.metadata import distributions
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.local_packages import write_metadata
from agentd.provisioning.packages import CodePackages, Packages
from agentd.provisioning.sources import Code
from flowctl.model.networks.source import Source, SourceKind
from tests.support.projects import write


def packages(cache: Path, files: dict[str, str]) -> Packages:
    write(cache / "checkouts" / "c", files)
    source = Source(kind=SourceKind.PROJECT, module="shop", dependencies="auto")
    needs = CodePackages(source, Code("c", checkout="c"), cache, BuildLog(cache / "log"))
    return needs.packages((), "3.12.1", ())


@pytest.mark.parametrize(
    ("file", "is_rebuilt"),
    [
        ("fast/fast.c", True), ("fast/fast/helpers.py", True), ("own.c", True), ("shop.py", False),
        ("fast/build/lib/fast.py", False), ("fast/fast.egg-info/PKG-INFO", False), ("fast/loop.c", False),
        ("wheels/a-1-py3-none-any.whl", True),
    ],
)  # fmt: skip
def test_only_edits_of_built_code_rebuild(tmp_path: Path, file: str, is_rebuilt: bool) -> None:
    setup = "setup(ext_modules=[])"
    files = {"requirements.txt": ".\n./fast", "setup.py": setup, "fast/setup.py": setup}
    before = packages(tmp_path, files | {"fast/loop.pyx": "", "shop.py": ""}).inputs
    assert (packages(tmp_path, {file: "edited"}).inputs != before) == is_rebuilt


def test_entry_points_of_the_project_are_found(tmp_path: Path) -> None:
    text = '[project]\nname = "my-shop"\nversion = "2"\n'
    before = packages(tmp_path, {"pyproject.toml": text})
    text += 'entry-points = {"shop.plugins" = {pdf = "shop.pdf:Plugin"}}'
    after = packages(tmp_path, {"pyproject.toml": text})
    write_metadata(tmp_path, after.project.dependencies.imported)
    ((point,),) = (found.entry_points for found in distributions(path=[str(tmp_path)]))
    assert (point.group, point.name, point.value) == ("shop.plugins", "pdf", "shop.pdf:Plugin")
    assert after.inputs != before.inputs


def test_a_relative_pythonpath_starts_in_the_code(benches: Any, tmp_path: Path) -> None:
    project = write(tmp_path / "project", {"lib/helper.py": "VALUE = 7"})
    code = "import helper\ndef f(x): return helper.VALUE"
    bench = benches({"PYTHONPATH": "lib"}, code=code, tasks=["f"], cwd=str(project))
    assert bench.next().kind is Kind.READY
    assert bench.result("f") == 7
