"""A local flow shows no warnings of `plan`, so it does not compute them; the refusals stay."""

import importlib
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

import pytest

from flowctl import Flow, LocalFlow
from flowctl.errors import Refused
from flowctl.services.networks import recipes
from tests.support.projects import write
from tests.unit.client.local_recipes import read

APP = """
import planned_prices
from flowctl import App

app = App("planned", env={"CURRENCY": "EUR"})

@app.task
def double(x: int) -> int:
    return 2 * x
"""
FILES = {
    "requirements.txt": "",
    "planned_app.py": APP,
    "planned_prices.py": "",
    "plain.py": "def double(x): return 2 * x",
    "mail.py": "from celery import Celery\napp = Celery('mail')\n@app.task\ndef send(): pass",
}
OF_ALL = {"with_warnings", "PlannedCode._check_packages"}
OF_UPLOADS = {
    "foreign_packages",
    "_checkout_warnings",
    "_version_warnings",
    "ProjectCode._check_lock",
}
OF_APPS = {"foreign_packages", "type_warnings", "parameters_of"}
OF_GIT = {"foreign_packages"}
OF_CELERY = {"try_upload", "upload_warnings", "Discovery.task_warnings"}
CHECKS = OF_ALL | OF_UPLOADS | OF_APPS | OF_GIT | OF_CELERY
"""The functions that can only warn."""
PLANNING = ("flowctl.authoring.", "flowctl.recipe.", "flowctl.services.")


@contextmanager
def counted_checks():
    """Count the calls of `CHECKS` in a `with` block."""
    counts = Counter()

    def count(frame, event, _argument):
        is_of_plans = frame.f_globals.get("__name__", "").startswith(PLANNING)
        if event == "call" and is_of_plans and frame.f_code.co_qualname in CHECKS:
            counts[frame.f_code.co_qualname] += 1

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        yield counts
    finally:
        sys.setprofile(before)


@pytest.fixture
def project(tmp_path):
    return write(tmp_path / "project", FILES)


@pytest.fixture
def app(project, monkeypatch):
    monkeypatch.syspath_prepend(project)
    yield importlib.import_module("planned_app").app
    del sys.modules["planned_app"], sys.modules["planned_prices"]


def recipe_with(project, source, sockets=", sockets: {double: {}}"):
    text = f"network: planned\nprocessors:\n  p: {{source: {{{source}}}{sockets}}}\n"
    return write(project, {"planned.yaml": text}) / "planned.yaml"


def assert_only_plan_checks(recipe, expected):
    with LocalFlow() as flow:
        with counted_checks() as of_plan:
            recipes.plan(flow._control, read(recipe))
        with counted_checks() as of_flow:
            flow.load(recipe)
    assert of_plan.keys() >= OF_ALL | expected
    assert of_flow == {}


@pytest.mark.slow
def test_an_app_is_not_checked(app):
    assert_only_plan_checks(app, OF_APPS)


@pytest.mark.slow
def test_an_app_that_is_named_as_text_is_not_checked(app):
    assert_only_plan_checks("planned_app:app", OF_APPS)


def test_run_local_does_not_check_an_app(app):
    with counted_checks() as counts:
        run = Flow.run_local(app, {"tasks.double": [2]})
    assert (run.results, counts) == ({"tasks.double": [4]}, {})


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("code: 'def double(x): return 2 * x'", {"foreign_packages"}),
        ("path: ., module: plain", {"foreign_packages"}),
        ("project: ., module: plain", OF_UPLOADS),
    ],
)
def test_the_code_of_a_recipe_is_not_checked(project, source, expected):
    assert_only_plan_checks(recipe_with(project, source), expected)


@pytest.mark.slow
def test_a_repository_is_checked_only_for_refusals(project):
    git = ["git", "-C", project, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for command in (["init"], ["add", "."], ["commit", "-m", "Begin"]):
        subprocess.run([*git, *command], check=True, capture_output=True)
    source = f"git: 'file://{project}', module: plain"
    assert_only_plan_checks(recipe_with(project, source), OF_GIT)
    with LocalFlow() as flow, pytest.raises(Refused, match='the repository has no "lost"'):
        flow.load(recipe_with(project, f"{source}, path: lost"))


@pytest.mark.slow
def test_a_celery_application_is_not_imported_in_a_copy(project):
    assert_only_plan_checks(recipe_with(project, "project: ., celery: mail", ""), OF_CELERY)


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({".gitignore": "plain.py"}, "plain.py is not part of the upload"),
        ({"requirements.txt": "-r lost.txt"}, "lost.txt"),
    ],
)
def test_a_project_that_cannot_run_is_refused(project, files, message):
    recipe = recipe_with(write(project, files), "project: ., module: plain")
    with LocalFlow() as flow, pytest.raises(Refused, match=message):
        flow.load(recipe)
