"""One application runs on a real `celery worker` and on flowctl, and observes the same.

Each field that differs needs a row in `support_worker.FIELDS`, and each row a field that differs.
"""

import json
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import celery
import pytest
from celery import signals
from celery.utils.dispatch import Signal

from flowctl.portable.celery import support
from flowctl.portable.celery.support_worker import FIELDS
from tests import celery_differential
from tests.celery_differential.comparison import Field, Observations, differences
from tests.celery_differential.options import OPTIONS
from tests.celery_differential.settings import ON_FLOWCTL, POOLS
from tests.support.cluster import TIMEOUT, Cluster
from tests.support.cluster_fixtures import start_cluster

RECIPE = """
network: {pool}
source: {{path: ., celery: observed}}
env: {{PYTHONPATH: "{packages}", CELERY_WORKER_LOGLEVEL: INFO}}
"""
WORKER = (
    "celery",
    "-A",
    "observed",
    "worker",
    "-l",
    "INFO",
    "--without-mingle",
    "--without-gossip",
)
NOT_OBSERVED = {
    "setup_logging",  # a handler would replace the logging that is compared
    "user_preload_options",  # only the command `celery` sends it
}
Sides = tuple[Observations, Observations]


def make_project(folder: Path, settings: dict[str, Any], database: dict[str, Any] | None) -> Path:
    folder.mkdir()
    for name in ("observed.py", "scenario.py", "file_results.py"):
        shutil.copy(Path(celery_differential.__file__).with_name(name), folder)
    (folder / "imported.py").write_text("import observed\nobserved.note('imported', None, {})")
    side = {"name": folder.name, "settings": settings, "database": database}
    (folder / "side.json").write_text(json.dumps(side))
    (folder / "options.json").write_text(json.dumps(OPTIONS))
    return folder


def database_at(url: str) -> dict[str, Any]:
    parts = urlsplit(url)
    login = {"USER": parts.username, "PASSWORD": parts.password, "NAME": parts.path[1:]}
    server = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": parts.port}
    return {**server, **login, "CONN_MAX_AGE": None}


def start(stack: ExitStack, project: Path, env: dict[str, str], *command: str) -> Any:
    """Start a module in a project; its output is appended to `output.txt`."""
    output = stack.enter_context((project / "output.txt").open("ab"))
    process = subprocess.Popen(
        [sys.executable, "-m", *command], cwd=project, env=env, stdout=output, stderr=output
    )
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def run_scenario(projects: list[Path], env: dict[str, str], *arguments: str) -> None:
    with ExitStack() as stack:
        senders = [start(stack, project, env, "scenario", *arguments) for project in projects]
        for project, sender in zip(projects, senders, strict=True):
            assert sender.wait(3 * TIMEOUT) == 0, (project / "output.txt").read_text()[-5000:]


def observe(cluster: Cluster, folder: Path, pool: str, broker: str, database: Any) -> Sides:
    settings = {**POOLS[pool], "worker_pool": pool}
    of_celery = {"broker_url": broker, "result_backend": "file_results:Files"}
    of_celery["control_queue_exclusive"] = True  # RabbitMQ 4.3 refuses other transient queues
    on_celery = make_project(folder / "on_celery", {**settings, **of_celery}, database)
    of_flowctl = {**ON_FLOWCTL, "broker_transport_options": {"network": pool}}
    on_flowctl = make_project(folder / "on_flowctl", {**settings, **of_flowctl}, database)
    recipe = on_flowctl / "flow.yaml"
    packages = f"{Path(celery.__file__).parent.parent}:{sysconfig.get_path('purelib')}"
    recipe.write_text(RECIPE.format(pool=pool, packages=packages))
    env = {**cluster.env, "C_FORCE_ROOT": "1"}
    with ExitStack() as stack:
        worker = start(stack, on_celery, env, *WORKER)
        cluster.flowctl("apply", str(recipe), "--wait")
        run_scenario([on_celery, on_flowctl], env)
        worker.terminate()
        cluster.flowctl("stop", "network", pool, "--wait")
        assert worker.wait(TIMEOUT) == 0
    run_scenario([on_celery, on_flowctl], env, "results")
    return Observations(on_celery / "notes.jsonl"), Observations(on_flowctl / "notes.jsonl")


@pytest.fixture(scope="module")
def sides(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    rabbit_server: Any,
    postgres_url: str,
) -> dict[str, Sides]:
    """The observations on Celery and on flowctl, by pool; with prefork, the import uses Django."""
    sides = {}
    embedded = start_cluster(request, "embedded")
    clusters = {"prefork": embedded, "solo": embedded, "threads": start_cluster(request, "servers")}
    for pool, cluster in clusters.items():
        database = database_at(postgres_url) if pool == "prefork" else None
        folder = tmp_path_factory.mktemp(pool)
        sides[pool] = observe(cluster, folder, pool, rabbit_server.url, database)
    return sides


def all_differences(sides: dict[str, Sides]) -> Iterator[tuple[str, Field, Any, Any]]:
    for pool, (on_celery, on_flowctl) in sides.items():
        for difference in differences(on_celery.by_subject(), on_flowctl.by_subject()):
            yield pool, *difference


def test_each_difference_has_a_reason(sides: dict[str, Sides]) -> None:
    patterns = " ".join(FIELDS).split()
    unexplained = [
        f"{pool} {field.case}:{field.path} of {field.task}: {expected!r:.300} != {actual!r:.300}"
        for pool, field, expected, actual in all_differences(sides)
        if not any(map(field.matches, patterns))
    ]
    assert not unexplained, "\n".join(["on Celery != on flowctl", *unexplained])


def test_each_reason_has_a_difference(sides: dict[str, Sides]) -> None:
    fields = [field for _, field, _, _ in all_differences(sides)]
    assert [r for r in FIELDS if not any(f.matches(p) for f in fields for p in r.split())] == []


def test_each_signal_that_is_listed_as_the_same_was_compared(sides: dict[str, Sides]) -> None:
    names = {name for name, signal in vars(signals).items() if isinstance(signal, Signal)}
    same = {name for name in names if support.effect_of(name, support.SIGNALS) == support.SAME}
    for observations in sides["prefork"]:
        assert same - observations.kinds == NOT_OBSERVED


def test_no_executor_shares_a_connection_of_the_import(sides: dict[str, Sides]) -> None:
    values = sides["prefork"][1].by_subject()
    assert values[Field("database", "result", "shares_session")]["result"] is False


def test_listed_tasks_have_their_arguments_in_json(sides: dict[str, Sides]) -> None:
    of_json = all_differences({"prefork": sides["prefork"]})
    assert [field for _, field, _, _ in of_json if field.matches("*.reply.*args")] == []
