"""After an upgrade, the previous flowctl in a task's environment runs on the agent's `flowctl.portable`."""

import os
import subprocess

import pytest

from tests.support.previous_release import PREVIOUS, ROOT, shared_release

pytestmark = pytest.mark.slow("releases")

PROGRAM = """
import runpy, sys

environment, agent = sys.argv[1:]
runpy.run_path(f"{agent}/agentd/runtime/authoring.py")["provide_flowctl"]()

import flowctl.celery.backend, flowctl.celery.transport
from flowctl import *

app = App("shop")

@app.task
def price(item: int) -> int:
    return item

assert isinstance(parallel(price.s(1), pipeline(price.s(2), price)), Composition)
assert flowctl.__file__.startswith(environment)
assert flowctl.portable.__file__.startswith(agent)

# A process that a task starts has no dispatcher of an executor.
from flowctl.portable.tasks import sending

assert sending.dispatcher() is sys.modules["flowctl.client.tasks"].CLUSTER

import inspect
from flowctl.client import handles, local_flow

assert not any(map(inspect.isabstract, [handles.Handle, local_flow._Dispatcher]))
"""
ALL_MODULES = """
import importlib, pathlib, runpy, sys

environment, agent = sys.argv[1:]
runpy.run_path(f"{agent}/agentd/runtime/authoring.py")["provide_flowctl"]()

import flowctl.portable

assert flowctl.portable.__file__.startswith(agent)
for package in ("client", "services", "celery"):
    for file in pathlib.Path(environment, "flowctl", package).rglob("[a-z]*.py"):
        importlib.import_module(".".join(file.relative_to(environment).with_suffix("").parts))
"""


def run_in_previous_environment(program: str) -> subprocess.CompletedProcess[str]:
    """Run a program with the Python and the packages of the previous release."""
    previous = shared_release(PREVIOUS)
    command = [*previous.python, "-c", program, previous.packages, ROOT]
    env = previous.env(os.environ)
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


def test_the_public_names_work() -> None:
    done = run_in_previous_environment(PROGRAM)
    assert done.returncode == 0, done.stderr


def test_the_whole_client_loads() -> None:
    done = run_in_previous_environment(ALL_MODULES)
    assert done.returncode == 0, done.stderr
