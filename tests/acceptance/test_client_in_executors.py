"""During an upgrade, the flowctl of a task's environment runs on the `flowctl.portable` of another release."""

import os
import subprocess
import sys

import pytest

from tests.support.previous_release import PREVIOUS, RELEASE, ROOT, PreviousRelease, shared_release

pytestmark = pytest.mark.slow("releases")

PROGRAM = """
import runpy, sys

environment, agent = sys.argv[1:]
sys.path.insert(0, environment)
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

if flowctl.__version__ != "0.6.0":  # that client cannot connect
    assert sending.dispatcher() is sys.modules["flowctl.client.tasks"].CLUSTER

# The client of 0.6.0 finds the socket of a Celery task in this way.
from flowctl.portable.celery.names import receiver_of

assert receiver_of("mail.add", {"mail.other-tasks"}) == "mail.other-tasks"

import inspect
from flowctl.client import handles, local_flow

assert not any(map(inspect.isabstract, [handles.Handle, local_flow._Dispatcher]))
"""


RELEASES = pytest.mark.parametrize(
    ("older", "version"),
    [
        ("environment", "0.6.0"),
        ("environment", "0.7.0"),
        ("environment", PREVIOUS.version),
        ("agent", PREVIOUS.version),
    ],
)


@RELEASES
def test_the_public_names_work(older: str, version: str) -> None:
    folders = {"environment": ROOT, "agent": ROOT, older: shared_release(RELEASE[version]).packages}
    command = [sys.executable, "-P", "-c", PROGRAM, *folders.values()]
    env = PreviousRelease.env(os.environ)
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


ALL_MODULES = """
import importlib, pathlib, runpy, sys

environment, agent = sys.argv[1:]
sys.path.insert(0, environment)
runpy.run_path(f"{agent}/agentd/runtime/authoring.py")["provide_flowctl"]()

import flowctl.portable

assert flowctl.portable.__file__.startswith(agent)
for package in ("client", "services", "celery"):
    for file in pathlib.Path(environment, "flowctl", package).rglob("[a-z]*.py"):
        importlib.import_module(".".join(file.relative_to(environment).with_suffix("").parts))
"""


@RELEASES
def test_the_whole_client_loads(older: str, version: str) -> None:
    folders = {"environment": ROOT, "agent": ROOT, older: shared_release(RELEASE[version]).packages}
    command = [sys.executable, "-P", "-c", ALL_MODULES, *folders.values()]
    env = PreviousRelease.env(os.environ)
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
