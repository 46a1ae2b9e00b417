"""Django is set up without hooks, and calls succeed after a restart of its database."""

import json
import sysconfig
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.servers.postgres import PostgresServer
from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

SETTINGS = """
import os
INSTALLED_APPS = ["orders"]
DATABASES = {{"default": {{
    "ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": {url.port}, "NAME": "{name}",
    "USER": "{url.username}", "PASSWORD": "{url.password}", "CONN_MAX_AGE": None if os.getenv("KEEP") else 0,
}}}}
LOGGING_CONFIG, LOGGING = "shop.flow.count_setup", {{"version": 1}}
"""
FLOW = """
import os
from flowctl import App

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = App("shop", include=["orders.tasks"], env_file=".env", env={"KEEP": "1"})
app.processor("many", concurrency=4, calls_per_executor=4)
setups = []
count_setup = setups.append
"""
MODELS = """
from django.db import models

class Order(models.Model):
    @classmethod
    def session(cls):
        return cls.objects.raw("select pg_backend_pid() as id")[0].id
"""
TASKS = """
from asgiref.sync import sync_to_async
from orders.models import Order
from shop.flow import app, setups

def plain() -> list[int]:
    return [len(setups), Order.session()]

async def waiting() -> list[int]:
    return await sync_to_async(plain)()

one, one_async = app.task(plain), app.task(waiting)
many, many_async = app.task(plain, processor="many"), app.task(waiting, processor="many")
"""
RECIPE = """
network: plain
processors:
  first: &first
    source: {project: ., module: orders.functions}
    env: {DJANGO_SETTINGS_MODULE: shop.settings}
    env_file: .env
    sockets: {session: {}}
  second: *first
plugs:
  - {from: first.session, to: second.session}
"""
FUNCTIONS = """
import warnings
warnings.simplefilter("error", RuntimeWarning)  # Django warns of a model that is loaded twice
from orders.models import Order
from shop.flow import setups

def session(_=None):
    return [len(setups), Order.session()]
"""
CELERY = """
import os
from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = Celery("old")

@app.task(name="session")
def session():
    from orders.functions import session
    return session()
"""
OF_CELERY = """
network: old
source: {path: ., celery: shop.celery}
env: {KEEP: "1"}
processors:
  celery: {concurrency: 1}
"""
PERSISTENT = ["shop/tasks.plain", "shop/many.plain", "old/celery.session"]
CLOSED = ["shop/tasks.waiting", "shop/many.waiting", "plain/second.session"]


@pytest.fixture
def project(
    tmp_path: Path, postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> Path:
    url = urlsplit(postgres_server.database())
    files = {
        "shop/settings.py": SETTINGS.format(url=url, name=url.path[1:]),
        "shop/flow.py": FLOW,
        "orders/__init__.py": "",
        "orders/models.py": MODELS,
        "orders/tasks.py": TASKS,
        "orders/functions.py": FUNCTIONS,
        "shop/celery.py": CELERY,
        "plain.yaml": RECIPE,
        "old.yaml": OF_CELERY,
        ".env": f"PYTHONPATH={sysconfig.get_path('purelib')}",
    }
    monkeypatch.chdir(write(tmp_path / "project", files))
    return tmp_path / "project"


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return start_cluster(request, home=tmp_path / "home", slots=9)


@pytest.mark.usefixtures("project")
def test_first_call_after_a_restart_of_the_database_succeeds(
    cluster: Cluster, postgres_server: PostgresServer
) -> None:
    def session(socket: str) -> int:
        setups, pid = json.loads(cluster.flowctl("call", socket, "null"))
        assert setups == 1
        return int(pid)

    for place in ("shop.flow:app", "plain.yaml", "old.yaml"):
        cluster.flowctl("apply", place)
    before = {socket: session(socket) for socket in PERSISTENT + CLOSED}
    assert session(PERSISTENT[0]) == before[PERSISTENT[0]]
    assert all(session(socket) != before[socket] for socket in CLOSED)
    postgres_server.stop()
    postgres_server.start()
    assert all(session(socket) != pid for socket, pid in before.items())


@pytest.mark.usefixtures("project")
def test_processors_of_a_local_run_share_the_models(tmp_path: Path) -> None:
    output = Cluster(tmp_path / "home").flowctl(
        "run", "--local", "plain.yaml", "--input", "first.session=null"
    )
    assert "[1," in output
