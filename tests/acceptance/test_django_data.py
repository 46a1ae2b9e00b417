"""Uploaded tasks use the media and the SQLite database of the web process, or fail."""

import json
import sqlite3
import sysconfig
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

SETTINGS = """
from pathlib import Path
BASE_DIR = Path(__file__).resolve().parent.parent
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": BASE_DIR / "db.sqlite3"}}
MEDIA_ROOT = BASE_DIR / "media"
EXPORTS = MEDIA_ROOT / "exports"
"""
FLOW = """
import multiprocessing, os
from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage
from django.db import connection
from flowctl import App

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = App("shop", env_file=".env", concurrency=1)

@app.task
def book(order: int) -> None:
    connection.cursor().execute("insert into orders values (%s)", [order])

@app.task
def save(name: str) -> str:
    return default_storage.save(name, ContentFile(b"invoice"))

@app.task
def read(name: str) -> str:
    return default_storage.open(name).read().decode()

def exports():
    return str(settings.EXPORTS)

@app.task
def folders() -> list[str]:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return [str(settings.BASE_DIR), exports(), pool.apply(exports)]
"""


def test_tasks_share_the_files_of_the_project_or_fail(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {"shop/settings.py": SETTINGS, "shop/flow.py": FLOW, "shop/__init__.py": ""}
    files |= {"media/logo": "logo", ".env": f"PYTHONPATH={sysconfig.get_path('purelib')}"}
    project = write(tmp_path / "project", files)
    monkeypatch.chdir(project)
    cluster = start_cluster(request, home=tmp_path / "home")

    with closing(sqlite3.connect(project / "db.sqlite3")) as database:
        database.execute("create table orders (id)")
        cluster.flowctl("apply", "shop.flow:app", "--wait")
        cluster.flowctl("call", "book", "7")
        assert database.execute("select id from orders").fetchall() == [(7,)]

    cluster.flowctl("call", "save", '"7.pdf"')
    assert (project / "media" / "7.pdf").read_text() == "invoice"
    base, *exports = json.loads(cluster.flowctl("call", "folders", "null"))
    assert base != str(project)
    assert exports == [str(project / "media" / "exports")] * 2

    monkeypatch.chdir(project.rename(tmp_path / "elsewhere"))  # as on another host
    cluster.flowctl("restart", "tasks", "--wait")
    assert "db.sqlite3 is in a copy" in cluster.invoke("call", "book", "8").stderr
    assert "8.pdf would be in a copy" in cluster.invoke("call", "save", '"8.pdf"').stderr
    assert "logo" in cluster.flowctl("call", "read", '"logo"')
