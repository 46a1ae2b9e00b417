"""Celery's tasks and those of `django.tasks` send each other, and read each other's results."""

import json
from pathlib import Path

import pytest

from tests.acceptance.test_django_tasks import programs_of
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

SETTINGS = """
INSTALLED_APPS = ["orders"]
TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}
"""
CELERY = """
import os, time
from celery import Celery

os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
app = Celery("shop", broker="memory://", backend="flowctl://")
app.conf.update(broker_transport="flowctl.celery:Transport", worker_concurrency=1)

@app.task(name="total")
def total(values):
    return sum(values)

@app.task(name="ask_django")
def ask_django(x):
    from orders.tasks import double

    result = double.enqueue(x)
    result.refresh()
    while not result.is_finished:
        time.sleep(0.02)
        result.refresh()
    return [result.args, result.return_value]
"""
TASKS = """
from django_tasks import task

@task
def double(x):
    return 2 * x

@task
def ask_celery(x):
    from celery import chord
    from shop.celery import total

    return chord([total.s([x, 1]), total.s([x, 2])])(total.s()).get(180)
"""


def test_tasks_of_both_kinds_send_each_other(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (of_django,) = programs_of("django_tasks").parent.glob("lib/*/site-packages")
    backport = tmp_path / "packages"
    backport.mkdir()
    for package in of_django.glob("django_*"):
        (backport / package.name).symlink_to(package)
    files = {
        "shop/__init__.py": "",
        "shop/settings.py": SETTINGS,
        "shop/celery.py": CELERY,
        "orders/__init__.py": "",
        "orders/tasks.py": TASKS,
    }
    monkeypatch.chdir(write(tmp_path / "project", files))
    cluster = start_cluster(
        request, home=tmp_path / "home", env={"PYTHONPATH": str(backport)}, slots=9
    )
    done = cluster.invoke("apply", "--celery", "shop", "--django", "shop.settings", "--wait")
    assert done.returncode == 0, done.stderr
    assert "django.tasks" not in done.stderr
    assert json.loads(cluster.flowctl("call", "celery.ask_django", "4")) == [[4], 8]
    assert json.loads(cluster.flowctl("call", "default.orders-tasks-ask_celery", "4")) == 11
