"""How a worker process starts."""

import json
import subprocess
import sys

import pytest

PROGRAM = """
import gc, json, runpy, sys
collections = []
def note(phase, info):
    module = sys.modules.get("agentd.worker.main")
    if module and not hasattr(module, "main"):  # it is being imported
        collections.append(info)
gc.callbacks.append(note)
sys.argv = ["worker", "/nowhere/assignment"]
try:
    runpy.run_module("agentd.worker", run_name="__main__")
except SystemExit as end:
    print(json.dumps([len(collections), gc.isenabled(), end.code]))
"""


@pytest.mark.slow
def test_no_garbage_is_collected_while_a_worker_is_imported() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True
    )
    assert json.loads(done.stdout.splitlines()[-1]) == [0, True, 1]
