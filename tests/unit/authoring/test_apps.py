"""An App gives the recipe that a user would write, with errors that name the remedy."""

import pickle
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

from flowctl import App
from flowctl.errors import InvalidInput, RecipeError
from flowctl.portable.tasks import sending
from flowctl.services.networks import python_flows, recipe_reading

START = "from flowctl import App, Context\napp = App('shop')\n"
app = App("shop")


@app.task
def total(prices: list[int], key: str = "") -> int:
    return sum(prices)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    (tmp_path / "src" / "store").mkdir(parents=True)
    (tmp_path / "pyproject.toml").touch()
    monkeypatch.chdir(tmp_path)
    yield tmp_path
    for name in [name for name in sys.modules if name.partition(".")[0] == "store"]:
        del sys.modules[name]


def write(name: str, text: str) -> None:
    Path("src/store", f"{name}.py").write_text(dedent(text))


def test_an_app_is_the_network_of_its_recipe(project: Path) -> None:
    write(
        "tasks",
        """
        import json
        from datetime import timedelta
        from flowctl import App
        app = App("shop", include=["store.mail"], concurrency=4, strategy="efficient", env={"A": "b"})

        @app.task(retry={"max": 3, "on": (OSError, json.JSONDecodeError)}, every=timedelta(minutes=5))
        def price(): ...

        def is_big(order): ...

        app.processor("size", type="router", sockets={"check": {"routes": {"big": "is_big"}}})
        app.plug(price, "size.check")
        """,
    )
    write(
        "mail",
        """
        from store.tasks import app, price

        @app.task(name="letter", processor="post", rate="1/s")
        def mail(context): ...

        @app.task(processor="post")
        def stamp(): ...

        app.processor("post", concurrency=1)
        app.processor("both", type="pipeline", steps=[price, mail])
        app.plug(price, mail, on="error", argument="context")
        """,
    )
    text = """
        network: shop
        strategy: efficient
        env: {A: b}
        processors:
          tasks:
            source: {project: ., module: store.tasks}
            typed: true
            concurrency: 4
            sockets: {price: {retry: {max: 3, on: [OSError, json.decoder.JSONDecodeError]}, every: 5m}}
          post:
            source: {project: ., module: store.tasks}
            typed: true
            sockets: {letter: {task: "store.mail:mail", rate: 1/s}, stamp: "store.mail:stamp"}
          size:
            type: router
            source: {project: ., module: store.tasks}
            typed: true
            concurrency: 4
            sockets: {check: {routes: {big: is_big}}}
          both: {type: pipeline, steps: [tasks.price, post.letter]}
        plugs:
          - tasks.price -> size.check
          - {from: tasks.price, to: post.letter, on: error, argument: context}
        """
    (found,) = python_flows.read("store.tasks:app")
    assert found.spec == recipe_reading.parse_recipe(dedent(text), "text", project).spec
    assert (
        found.spec
        == recipe_reading.parse_recipe(recipe_reading.text(found), "export", project).spec
    )
    assert found.source == "store.tasks:app"


@pytest.mark.usefixtures("project")
@pytest.mark.parametrize(
    ("code", "complaint"),
    [
        ("", "store.tasks:app has no tasks"),
        ("@app.task\ndef f(x: complex): ...", "store.tasks.f(): x: complex cannot be sent"),
        ("@app.task\ndef f() -> 'Missing': ...", "result: cannot evaluate the annotation"),
        ("@app.task(memory='1G')\ndef f(): ...", '"memory" is a key of processors'),
        ("@app.task('f')\ndef f(): ...", "options are keywords"),
        (
            "@app.task(context=True)\ndef f(): ...",
            "no first parameter for it (src/store/tasks.py:3)",
        ),
        ("class A:\n @app.task\n def f(self): ...", "A.f is not at the top level"),
        ("@app.task\ndef f(): ...\n@app.task(name='f')\ndef g(): ...", 'are both named "f"'),
        ("@app.task\ndef f(): ...\napp.processor('pdf', memory='1G')", '"pdf" has no tasks'),
        ("@app.task\ndef f(x): ...\napp.plug('a.b', f, argument='y')", 'unknown argument "y"'),
        ("app.before_import(lambda: 1 / 0)", "hook of store.tasks:app failed: ZeroDivisionError"),
        ("@app.around_call\ndef f(): yield", "must be callable as f(context)"),
        ("@app.on_start\ndef f(): yield", "must not yield"),
        (
            "import json\napp.include = ['json']\napp.around_call(json.loads)\napp.task(len)",
            "would not load the hooks in json",
        ),
    ],
)
def test_a_wrong_declaration_is_refused_with_its_cause(code: str, complaint: str) -> None:
    write("tasks", START + code)
    with pytest.raises(InvalidInput, match=re.escape(complaint)):
        python_flows.load("store.tasks:app")


def test_an_installed_dispatcher_receives_checked_calls_with_their_options() -> None:
    class Recorder(sending.Dispatcher):
        def send(self, request: sending.Request) -> Any:
            return request

        def handle(self, task: Any, call_id: str) -> Any:
            return task, call_id

    previous = sending.install(Recorder())
    try:
        later = total.options(key="option").options(delay=5)
        sent: Any = later.send([1], key="argument"), total.send([2])
        assert total.handle("c1") == (total, "c1")
    finally:
        sending.install(previous)
    assert sent == (
        sending.Request(total, {"prices": [1], "key": "argument"}, "option", 5),
        sending.Request(total, {"prices": [2]}),
    )


def test_names_of_celery_get_their_equivalent(project: Path) -> None:
    with pytest.raises(AttributeError, match=r'no "delay"; write total\.send\(\.\.\.\)'):
        total.delay([1])
    assert not hasattr(total, "other")
    write("tasks", START + "@app.task(max_retries=3, time_limit=5, rate_limit=1)\ndef f(): pass")
    with pytest.raises(RecipeError) as refused:
        python_flows.load("store.tasks:app")
    hints = {problem.remedy for problem in refused.value.problems}
    assert hints == {f'did you mean "{key}"?' for key in ("retry", "timeout", "rate")}


def test_a_task_is_pickled_by_its_name() -> None:
    assert pickle.loads(pickle.dumps(total)) is total


@pytest.mark.slow
def test_the_client_loads_nothing_of_cockpit_command_line_or_ssh() -> None:
    code = "from flowctl import *; import flowctl.client.tasks, sys; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    heavy = (
        r"(flowctl\.(tui|cli|api|services\.hosts\.ssh)|textual|typer|click|rich|fabric|paramiko)\b"
    )
    assert "flowctl.client.flow" in loaded
    assert [name for name in loaded if re.match(heavy, name)] == []
