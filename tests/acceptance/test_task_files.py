"""Tasks keep their files, and their programs behave as at home: in place, and in an uploaded copy."""

import json
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, until
from tests.support.projects import write

CELERY = """
import os, subprocess
from pathlib import Path
from celery import Celery

app = Celery("shop", backend="flowctl://")
app.conf.update(broker_transport="flowctl.celery:Transport", worker_concurrency=1)
GREETING = Path("../shop.conf").read_text()

@app.task
def greet():
    Path("greeted").touch()
    assert "WHO" in os.environ  # the tasks get only the variables that the code names
    return GREETING + subprocess.check_output(["name"], text=True)
"""
APP = """
import os, subprocess, sys
from pathlib import Path
from flowctl import App

app = App("books")

@app.task
def book() -> int:
    Path("ledger").touch()
    subprocess.run([sys.executable, "-m", "books.append"], cwd="/", check=True)
    return len(Path(os.environ["FLOWCTL_FILES"], "entries").read_text())
"""
APPEND = """
import os, books.tasks
assert os.environ["FLOWCTL_PARENT_NETWORK"] == "books"
with open(os.environ["FLOWCTL_FILES"] + "/entries", "a") as file:
    file.write("x")
"""


def test_a_celery_application_runs_in_place_and_follows_its_configuration(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {"requirements.txt": "celery", ".gitignore": "shop.conf", "shop.conf": "hello "}
    write(tmp_path, files | {"code/shop.py": CELERY, "tools/name": '#!/bin/sh\nprintf "$WHO"'})
    (tmp_path / "tools/name").chmod(0o755)
    monkeypatch.chdir(tmp_path / "code")
    shell = cluster.env | {"PATH": f"{tmp_path}/tools:{cluster.env['PATH']}", "WHO": "Ada"}

    def apply_and_greet() -> object:
        applied = cluster.invoke("apply", "--celery", "shop", "-y", "--wait", env=shell)
        assert applied.returncode == 0, applied.stderr
        return json.loads(cluster.flowctl("call", "-n", "shop", "celery.shop-greet", "{}"))

    assert apply_and_greet() == "hello Ada"
    assert (tmp_path / "code/greeted").exists()
    write(tmp_path, {"shop.conf": "welcome "})
    assert apply_and_greet() == "welcome Ada"


def test_an_upload_has_a_lasting_folder_and_its_written_copy_is_reported(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pyproject = '[project]\nname = "books"\nversion = "1"\ndependencies = ["flowctl-cluster"]'
    code = {"src/books/tasks.py": APP, "src/books/append.py": APPEND, "src/books/__init__.py": ""}
    monkeypatch.chdir(write(tmp_path, code | {"pyproject.toml": pyproject}))
    cluster.flowctl("apply", "books.tasks:app", "--wait")
    assert cluster.flowctl("call", "-n", "books", "tasks.book", "null").strip() == "1"

    write(tmp_path, {"src/books/tasks.py": f"{APP}# edited"})
    reported = "tasks of books wrote ledger into a copy of their code: a1:"
    assert reported in cluster.invoke("apply", "books.tasks:app", "-y", "--wait").stderr
    assert cluster.flowctl("call", "-n", "books", "tasks.book", "null").strip() == "2"
    until(lambda: reported in cluster.invoke("status").stdout, "status names the copy")


def test_inline_code_keeps_what_it_writes_by_a_relative_path(
    cluster: Cluster, tmp_path: Path
) -> None:
    code = (
        "import os\n"
        "def save(text): open('notes', 'w').write(text); return os.environ['FLOWCTL_FILES']"
    )
    processor = {"source": {"code": code}, "sockets": {"save": "save"}}
    recipe = {"network": "inline", "processors": {"p": processor}}
    write(tmp_path, {"inline.yaml": json.dumps(recipe)})
    cluster.flowctl("apply", str(tmp_path / "inline.yaml"), "--wait")
    folder = json.loads(cluster.flowctl("call", "-n", "inline", "p.save", '"kept"'))
    assert Path(folder, "notes").read_text() == "kept"
