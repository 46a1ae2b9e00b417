"""Each setting and option that is listed as working has the effect that it has on Celery's worker.

An observation must be the same on both workers, and differ from that without the change.
`CELERY_REQUIREMENT`, such as `celery==5.3.0`, selects another release than the installed one.
"""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests import celery_differential
from tests.acceptance.test_celery_differential import start
from tests.celery_differential.changes import PROFILES, UNCHANGED
from tests.celery_differential.settings import ON_FLOWCTL
from tests.support.cluster import TIMEOUT, Cluster
from tests.support.cluster_fixtures import start_cluster

REQUIREMENT = os.environ.get("CELERY_REQUIREMENT", "")
CELERY, FLOWCTL = "celery", "flowctl"
CHANGES = [(name, change) for name, profile in PROFILES.items() for change in profile.names]
Observations = dict[tuple[str, str], dict[str, Any]]
"""By profile and side, and then by change."""


def make_project(folder: Path, profile: str, settings: dict[str, Any]) -> Path:
    folder.mkdir()
    for name in ("changes.py", "effects.py", "file_results.py", "probes.py"):
        shutil.copy(Path(celery_differential.__file__).with_name(name), folder)
    for name in ("of_imports.py", "of_include.py", "of_option.py"):
        (folder / name).touch()
    (folder / "side.json").write_text(json.dumps({"profile": profile, "settings": settings}))
    return folder


def command_lines(profile: str) -> list[list[str]]:
    lines = []
    for options in PROFILES[profile].lines:
        worker = ["worker", "--without-mingle", "--without-gossip", "--without-heartbeat"]
        words = ["beat"] if "max-interval" in options else worker
        for name, value in {"loglevel": "INFO", **options}.items():
            words += filter(None, [f"--{name}", value])
        lines.append(["celery", "-A", "effects", *words])
    return lines


def apply(cluster: Cluster, project: Path, profile: str, import_path: str) -> None:
    source = {"path": ".", "celery": "\n".join(map(" ".join, command_lines(profile)))}
    recipe = {"network": profile, "source": source, "env": {"PYTHONPATH": import_path}}
    (project / "flow.yaml").write_text(json.dumps(recipe))
    cluster.flowctl("apply", str(project / "flow.yaml"))


def stop(worker: subprocess.Popen[bytes]) -> None:
    """End a worker with the processes of its pool."""
    worker.terminate()
    worker.wait(TIMEOUT)


@pytest.fixture(scope="module")
def import_path(tmp_path_factory: pytest.TempPathFactory) -> str:
    installed = sysconfig.get_path("purelib")
    if not REQUIREMENT:
        return installed
    folder = tmp_path_factory.mktemp("packages")
    install = ["uv", "pip", "install", "--quiet", "--compile-bytecode", "--target", str(folder)]
    subprocess.run([sys.executable, "-m", *install, REQUIREMENT], check=True)
    return f"{folder}:{installed}"


@pytest.fixture(scope="module")
def observations(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    rabbit_url: str,
    import_path: str,
) -> Observations:
    cluster = start_cluster(request, "embedded", slots=16)
    folder = tmp_path_factory.mktemp("effects")
    env = {**cluster.env, "C_FORCE_ROOT": "1", "PYTHONPATH": import_path}
    of_celery = {"broker_url": rabbit_url, "result_backend": "file_results:Files"}
    of_celery["worker_enable_remote_control"] = False
    projects = {}
    with ExitStack() as stack:
        for profile in PROFILES:
            project = projects[profile, CELERY] = make_project(folder / profile, profile, of_celery)
            for line in command_lines(profile):
                stack.callback(stop, start(stack, project, env, *line))
        for profile in PROFILES.keys() - {UNCHANGED}:
            project = make_project(folder / f"{profile}-on-flowctl", profile, ON_FLOWCTL)
            apply(cluster, project, profile, import_path)
            projects[profile, FLOWCTL] = project
        senders = {path: start(stack, path, env, "probes") for path in projects.values()}
        for path, sender in senders.items():
            assert sender.wait(5 * TIMEOUT) == 0, (path / "output.txt").read_text()[-5000:]
    files = {side: project / "observations.json" for side, project in projects.items()}
    return {side: json.loads(file.read_text()) for side, file in files.items()}


def test_each_change_has_the_same_effect_as_in_celery(observations: Observations) -> None:
    unchanged = observations[UNCHANGED, CELERY]
    faults = []
    for profile, change in (pair for pair in CHANGES if pair[1] in unchanged):
        on_celery, on_flowctl = (observations[profile, side][change] for side in (CELERY, FLOWCTL))
        if on_celery == unchanged[change]:
            faults.append(f"{change} has no effect on Celery: {on_celery!r}")
        elif on_flowctl != on_celery:
            faults.append(f"{change}: {on_celery!r} on Celery, but {on_flowctl!r} on flowctl")
    assert unchanged
    assert not faults, "\n".join(faults)
