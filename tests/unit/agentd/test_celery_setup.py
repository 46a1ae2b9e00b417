"""During an upgrade, a worker of 0.5.0 starts executors from the new files."""

import subprocess
import sys
from pathlib import Path

START = """
from agentd.runtime.celery_tasks.application import Application

place = {"network": "shop", "processor": "celery", "worker": "w", "home": "shop", "prefix": ""}
setup = {"celery": "tests.celery_results_app:app", "calls": 1, "frame_cap": 1000, "place": place}
print(Application(setup, is_shared=True).app.main)
"""


def test_an_application_loads_with_the_setup_of_0_5_0():
    root = Path(__file__).parents[3]
    assert subprocess.check_output([sys.executable, "-c", START], cwd=root) == b"canvases\n"
