"""Commands and the client merge files with each other and with applications."""

import json
import os
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from flowctl import Flow, LocalFlow
from flowctl.services.local.fresh_recipes import RecipeReader, Refinement
from tests.acceptance.test_django_tasks import programs_of
from tests.support import warm_cli
from tests.support.projects import write

Run = Callable[..., Any]
FILES = {
    "requirements.txt": "",
    "merged_shop.py": """
import os
from flowctl import App
app = App("shop", env={"MODE": "test"})
@app.task(retry=2)
def mode(unused: int | None = None) -> str: return os.environ["MODE"]
@app.task(cron="@daily")
def report() -> None: pass
""",
    "live/app.yaml": """
env: {MODE: "${mode}"}
processors:
  tasks:
    concurrency: 4  # measured
    sockets: {report: {cron: "@hourly", paused: false}}
""",
    "flows/1.yaml": "network: orders\nprocessors: {a: {source: {code: 'def f(x): return 1'}, sockets: {f: f}}}\nplugs: [a.f -> b.f]",
    "flows/2.yaml": "network: orders\nprocessors: {b: {source: {code: 'def f(x): return ${n}'}, sockets: {f: f}}}",
    "more.yaml": "processors: {b: {source: {code: 'def f(x): return ${n} + 1'}}}",
    "merged_tasks.py": """
from celery import Celery
app = Celery("jobs")
app.conf.beat_schedule = {"often": {"task": "jobs.add", "schedule": 60}}
@app.task(name="jobs.add")
def add(): pass
@app.task(name="jobs.mail", queue="mail")
def mail(): pass
""",
}


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    monkeypatch.chdir(write(tmp_path / "project", FILES))
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))

    def run_line(line: str, code: int = 0) -> Any:
        done = warm_cli.run(shlex.split(line), env=os.environ, timeout=120)
        assert done.returncode == code, done.stderr
        return json.loads(done.stdout) if line.endswith("-o json") else done.stdout + done.stderr

    yield run_line
    sys.modules.pop("merged_shop", None)


@pytest.mark.slow
def test_a_file_refines_an_app(run: Run) -> None:
    refined = "merged_shop:app -f live/app.yaml --var mode=live"
    tasks = run(f"export --from {refined} -o json")["processors"]["tasks"]
    assert (tasks["concurrency"], tasks["env"]) == (4, {"MODE": "live"})
    assert tasks["sockets"]["report"]["cron"] == "@hourly"
    assert tasks["sockets"]["mode"]["retry"] == 2
    run(f"plan {refined} --out ../saved.plan")
    run("apply --plan ../saved.plan -y")
    assert "concurrency: 4  # measured" in run("export shop")
    run(f"diff {refined} --exit-code")
    assert "live/app.yaml:2: ${mode} is not defined" in run("plan merged_shop:app -f live/app.yaml")
    assert 'did you mean "mode"' in run(f"plan {refined} --var mod=x", 2)
    with Flow() as flow:
        assert not flow.apply(
            ["merged_shop:app", Path("live/app.yaml")], variables={"mode": "live"}
        )
        assert flow.apply(["merged_shop:app", "live/app.yaml"], variables={"mode": "other"})


@pytest.mark.slow
def test_a_file_refines_a_celery_application(run: Run) -> None:
    line = "export --celery merged_tasks -f live.yaml"
    before = run("export --celery merged_tasks -o json")["processors"]
    assert before["celery"]["sockets"]["jobs-add"]["every"] == "1m"
    text = "processors:\n  mail: !reset\n  celery:\n    host: h1\n    sockets:\n      jobs.add: {every: !reset null, timeout: 9s}"
    Path("live.yaml").write_text(text)
    after = run(f"{line} -o json")
    assert (after["network"], [*after["processors"]]) == ("jobs", ["celery"])
    assert after["processors"]["celery"]["host"] == "h1"
    assert after["processors"]["celery"]["sockets"]["jobs-add"] == {"task": "jobs.add", "timeout": "9s"}  # fmt: skip
    Path("live.yaml").write_text("network: jobs")
    assert "jobs--staging" in run("--environment staging plan --celery merged_tasks -f live.yaml")
    Path("live.yaml").write_text("network: other")
    assert "the application uses jobs" in run(line, 2)


@pytest.mark.slow
def test_a_file_refines_a_django_project(run: Run) -> None:
    for package in programs_of("django_tasks").parent.glob("lib/*/site-packages/django_*"):
        Path(package.name).symlink_to(package)
    settings = 'INSTALLED_APPS = ["letters"]\nTASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}'
    tasks = "from django_tasks import task\n@task\ndef post(): pass"
    live = "processors: {default: {concurrency: 7}}"
    files = {"site_settings.py": settings, "letters/__init__.py": "", "letters/tasks.py": tasks}
    write(Path.cwd(), files | {"live.yaml": live})
    found = run("export --django site_settings -f live.yaml -o json")["processors"]["default"]
    assert found["concurrency"] == 7
    assert "letters-tasks-post" in found["sockets"]


@pytest.mark.slow
def test_local_runs_merge_a_folder_and_a_file(run: Run) -> None:
    assert run("run flows -f more.yaml --var n=40 --local -i a.f=0").startswith("41\n")
    assert "42" in run("try flows -f more.yaml --var n=41 -i a.f=0")
    assert Flow.run_local(["flows"], {"a.f": [0]}, variables={"n": 7}).results == {"b.f": [7]}
    with LocalFlow() as local:
        local.load(["flows", "more.yaml"], variables={"n": 7})
        assert local.send("b.f").result() == 8


@pytest.mark.slow
def test_dev_reads_and_watches_each_file(run: Run) -> None:
    more = Path("more.yaml").absolute()
    refinement = Refinement((str(more),), {"n": "3"})
    with closing(RecipeReader("flows", Path.cwd(), os.environ, refinement)) as reader:
        recipe = reader.read()
    assert recipe
    assert recipe.spec.processors[1].source.code.endswith("3 + 1")
    assert {more, Path("flows/2.yaml").absolute()} <= {*reader.files}


@pytest.mark.slow
def test_problems_name_their_files(run: Run) -> None:
    Path("more.yaml").write_text("processors:\n  b: {concurrency: many}")
    assert "more.yaml:2:20: processors.b.concurrency" in run(
        "plan flows -f more.yaml --var n=1", 10
    )
    Path("more.yaml").write_text("processors:\n  c: {network: nowhere}")
    assert "more.yaml:2:7: processors.c.network" in run("plan flows -f more.yaml --var n=1", 10)
    assert "after -f" in run("apply flows -f '' -y", 2)
    assert "write --var NAME=VALUE" in run("plan flows --var n", 2)
