"""All code that runs on the interpreters of users loads on the oldest one."""

import subprocess

import pytest

from tests.support.command import ROOT
from tests.support.pythons import oldest_python

pytestmark = pytest.mark.slow
CHECK = """
import importlib, pathlib, runpy, sys
load = runpy.run_path("agentd/runtime/executor.py")["load"]
load("authoring").provide_flowctl()
packages = {"flowctl/portable": "flowctl.portable", "agentd/runtime": "flowctl_executor"}
for folder, package in packages.items():
    for file in sorted(pathlib.Path(folder).rglob("*.py")):
        compile(file.read_text(), file, "exec")
        name = ".".join([package, *file.relative_to(folder).with_suffix("").parts])
        try:
            importlib.import_module(name.removesuffix(".__init__"))
        except ModuleNotFoundError as error:
            print(error.name.partition(".")[0])
"""
LIBRARIES = {"asgiref", "billiard", "celery", "django", "kombu", "pandas"}
"""Those that a module imports only if the user's code has them."""


def test_each_module_loads_without_flowctl() -> None:
    command = [oldest_python(), "-I", "-S", "-B", "-c", CHECK]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    assert set(done.stdout.splitlines()) <= LIBRARIES, done.stdout


def test_the_helpers_of_builds_compile() -> None:
    files = ("agentd/provisioning/built_modules.py", "agentd/provisioning/poetry_runner.py")
    for file in files:
        subprocess.run(
            [oldest_python(), "-m", "ast", file], cwd=ROOT, capture_output=True, check=True
        )
