"""`from flowctl import Flow` works, and costs nothing where nobody asks for it."""

import importlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

import flowctl
from flowctl.client import Flow
from flowctl.errors import CallFailed

PROGRAM = """
import json, sys
before = set(sys.modules)
import flowctl
print(json.dumps([
    sorted({name.partition(".")[0] for name in set(sys.modules) - before} - {"flowctl"}),
    sorted(name for name in sys.modules if name.startswith("flowctl")),
]))
from flowctl import Flow
assert Flow.__module__ == "flowctl.client.flow"
assert "pika" not in sys.modules and "typer" not in sys.modules
"""


@pytest.mark.slow
def test_importing_the_package_loads_only_the_place_for_its_dispatcher() -> None:
    done = subprocess.run(
        [sys.executable, "-I", "-c", PROGRAM], capture_output=True, text=True, check=True
    )
    others, ours = json.loads(done.stdout)
    assert ours == ["flowctl", "flowctl.portable", "flowctl.portable.former_paths"]
    assert set(others) <= set(sys.stdlib_module_names), others


def test_tasks_reach_the_client_without_a_public_name() -> None:
    program = "from flowctl.portable.tasks import sending; print(type(sending.dispatcher()))"
    done = subprocess.run(
        [sys.executable, "-I", "-c", program], capture_output=True, text=True, check=True
    )
    assert "flowctl.client.tasks.ClusterDispatcher" in done.stdout


def test_a_send_where_flowctl_is_not_installed_names_the_remedy() -> None:
    authoring = Path(flowctl.__file__).parents[1] / "agentd" / "runtime" / "authoring.py"
    program = (
        f"import runpy; runpy.run_path({str(authoring)!r})['provide_flowctl']()\n"
        "from flowctl.portable.tasks import sending; sending.dispatcher()"
    )
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-c", program], capture_output=True, text=True, check=False
    )
    assert "ModuleNotFoundError: this process cannot send" in done.stderr
    assert "add flowctl to the dependencies" in done.stderr


def test_all_public_names_are_exported() -> None:
    assert flowctl.Flow is Flow
    assert flowctl.CallFailed is CallFailed
    for name in flowctl.__all__:
        assert getattr(flowctl, name) is not None
        assert name in dir(flowctl)
    with pytest.raises(AttributeError, match="no attribute 'Flwo'"):
        _ = flowctl.Flwo  # type: ignore[attr-defined]


@pytest.mark.parametrize("package", ["flowctl", "flowctl.client"])
def test_a_task_imports_all_public_names_where_flowctl_is_not_installed(package: str) -> None:
    provider = Path(flowctl.__file__).parents[1] / "agentd/runtime/authoring.py"
    program = f"""
import runpy
runpy.run_path({str(provider)!r})["provide_flowctl"]()
from {package} import *
print(*dir())
"""
    names = subprocess.check_output([sys.executable, "-I", "-S", "-c", program], text=True).split()
    imported = {name for name in names if not name.startswith("__")} - {"runpy"}
    assert imported == set(importlib.import_module(package).__all__) - {"__version__"}
