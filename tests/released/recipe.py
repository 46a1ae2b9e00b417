"""The recipe of the stored installations, with the keys that each release has."""

import json
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from tests.released.table import Release
from tests.released.work import DELAY, NETWORK, is_since, merged, work_of

FUNCTIONS = Path(__file__).with_name("functions.py")
STEPS = Path(__file__).with_name("steps.py")
SAGAS = Path(__file__).with_name("sagas.py")
WAITS = Path(__file__).with_name("waits.py")


def write_recipe(release: Release, folder: Path) -> Path:
    """Write the recipe and its project into a folder, and return the file of the recipe."""
    (folder / "project").mkdir()
    shutil.copy(FUNCTIONS, folder / "project")
    processors = {"work": _work(release), "stopped": _stopped(release)}
    if is_since(release, "0.4.0"):
        processors["review"] = {"type": "approval", "sockets": {"claim": {}}}
    if is_since(release, "0.6.0"):
        shutil.copy(STEPS, folder / "project")
        processors["steps"] = _steps(release)
        processors["approvals"] = {"type": "approval", "sockets": {"check": {}}}
    if is_since(release, "0.7.0"):
        shutil.copy(SAGAS, folder / "project")
    if is_since(release, "0.8.0"):
        shutil.copy(WAITS, folder / "project")
        events = {"paid": {"named_by": "order", "timeout": 0}, "wait_for_paid": {}}
        processors["events"] = {"type": "event", "sockets": events}
    plugs = [plug for work in work_of(release) for plug in work.plugs]
    recipe = {"version": 1, "network": NETWORK, "processors": processors, "plugs": plugs}
    file = folder / "recipe.yaml"
    file.write_text(json.dumps(recipe))
    return file


def _work(release: Release) -> dict[str, Any]:
    sockets = merged(release, "sockets")
    due = datetime.now(UTC) + timedelta(seconds=DELAY)
    sockets["once"] = sockets["once"] | {"at": f"{due:%Y-%m-%dT%H:%M:%SZ}"}
    processor = {
        "source": {"code": FUNCTIONS.read_text()},
        "retry": {"max": 1, "backoff": f"{DELAY}s", "on": ["TimeoutError"]},
        "sockets": sockets,
    }
    if is_since(release, "0.2.0"):
        processor["env"] = {"TOKEN": {"secret": "token"}}
    return processor


def _steps(release: Release) -> dict[str, Any]:
    modules = {"0.8.0": "waits", "0.7.0": "sagas", "0.6.0": "steps"}
    module = next(name for version, name in modules.items() if is_since(release, version))
    return {
        "source": {"project": "project", "module": module, "dependencies": "none"},
        "typed": True,
        "retry": {"max": 1, "backoff": f"{DELAY}s"},
        "sockets": {name: name for work in work_of(release) for name in work.tasks}
        | merged(release, "task_keys"),
    }


def _stopped(release: Release) -> dict[str, Any]:
    source = {"code": FUNCTIONS.read_text()}
    if is_since(release, "0.3.0"):
        source = {"project": "project", "module": "functions", "dependencies": "none"}
    return {"source": source, "sockets": {"second": "double"}}
