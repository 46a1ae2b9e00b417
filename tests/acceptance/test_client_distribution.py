"""flowctl-client in an empty environment: what it installs, sends and refuses."""

import json
import os
import shutil
import subprocess
import sys
import zipfile
from functools import partial
from pathlib import Path

import pytest
from uv import find_uv_bin

import flowctl
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.page_reader import save
from tests.support.pages import DOCS, FENCE
from tests.support.projects import write
from tests.support.repositories import Repository

ROOT = Path(__file__).parents[2]
GUIDE = DOCS / "guides/install.md"
SOURCES = ("flowctl", "agentd", "schedulerd", "systemd", ".ci/client")
VERSIONS = ("--constraint", ROOT / "flowctl" / "versions.txt")
PACKAGES = {"flowctl-client", "cronsim", "msgspec", "peewee", "pika", "psycopg2-binary", "tzdata"}
MORE_TASKS = """
@dataclass
class Payment:
    order_id: int

paid = app.event("paid", Payment, by="order_id")

@app.task(tags={"order": "order_id"})
def await_payment(order_id: int) -> Composition[Payment | None]:
    return paid.wait(order_id, timeout="1h")
"""
USE_FASTAPI = """
import time
from fastapi.testclient import TestClient
from flowctl import Flow
from orders import *
from web import api

def until(condition):
    deadline = time.monotonic() + 120
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)
    return value

client = TestClient(api)
assert client.post("/quotes", json={"sku": "cup", "count": 3}).json() == "27"
order = {"id": 1, "customer": "ann", "items": [{"sku": "samovar", "count": 1}]}
call = client.post("/orders", json=order).json()["call"]
review.approve(until(review.pending)[0].id)
assert receive.handle(call).result() == "ann: 900"
assert client.get(f"/orders/{call}").json() == {"status": "finished", "receipt": "ann: 900"}
assert client.get(f"/orders/{'0' * 32}").status_code == 404

waiting = await_payment.send(2)
paid.send(Payment(2))
assert waiting.result() == Payment(2)
await_payment.send(3)
until(lambda: app.list_runs({"order": 3}))
assert app.cancel_runs({"order": 3})

await_payment.schedule("ann", cron="0 8 * * MON", timezone="Europe/Berlin").save(4)
assert [schedule.cron for schedule in app.schedules.list()] == ["0 8 * * MON"]
assert app.schedules.pause("ann") == app.schedules.delete("ann") == 1
with Flow("orders") as flow:
    assert flow.tasks.price({"sku": "cup", "count": 1}) == "9"
"""
DJANGO_SETTINGS = """
INSTALLED_APPS = ["orders"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "{folder}/orders.db"}}}}
EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = "{folder}/mail"
"""
USE_DJANGO = """
import config.flow, django
from django.core.management import call_command

django.setup()
call_command("migrate", "--run-syncdb")
from orders.checkout import place_order

place_order("ann@example.org", "18.00")
"""
REFUSED = {
    "LocalFlow": "flowctl.LocalFlow()",
    "Flow.apply": "flowctl.Flow().apply('shop.yaml')",
    "Flow.run_local": "flowctl.Flow.run_local('shop.yaml')",
}


class Environment:
    """An empty virtual environment."""

    def __init__(self, folder: Path) -> None:
        self.python, self.flowctl = folder / "bin" / "python", folder / "bin" / "flowctl"
        succeed(find_uv_bin(), "venv", "--python", sys.executable, folder)

    def pip(self, *words: str | Path) -> str:
        return succeed(sys.executable, "-m", "pip", "--python", self.python, *words)

    def uv(self, *words: str | Path) -> str:
        return succeed(find_uv_bin(), "pip", *words, "--python", self.python)

    def packages(self) -> set[str]:
        return {package["name"] for package in json.loads(self.uv("list", "--format=json"))}


def run(
    *words: str | Path, folder: Path | str = "/", env: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a program that cannot import this checkout."""
    variables = dict(env or os.environ)
    for name in ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE"):
        variables.pop(name, None)
    return subprocess.run(
        words, cwd=folder, env=variables, text=True, capture_output=True, timeout=TIMEOUT
    )


def succeed(*words: str | Path, folder: Path | str = "/", env: dict[str, str] | None = None) -> str:
    done = run(*words, folder=folder, env=env)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def save_examples(folder: Path, page: str, count: int) -> None:
    """Write the first Python blocks of a guide."""
    blocks = FENCE.findall((DOCS / "guides" / page).read_text())
    for text in [text for kind, text in blocks if kind == "python"][:count]:
        assert save(folder, text)


@pytest.fixture(scope="module")
def repository(tmp_path_factory: pytest.TempPathFactory) -> Repository:
    folder = tmp_path_factory.mktemp("source") / "flowctl"
    ignored = shutil.ignore_patterns("__pycache__", "build", "*.egg-info")
    for name in SOURCES:
        shutil.copytree(ROOT / name, folder / name, ignore=ignored)
    for name in ("LICENSE", "README.md", "pyproject.toml"):
        shutil.copy(ROOT / name, folder)
    return Repository(folder)


@pytest.fixture(scope="module")
def wheel(repository: Repository, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    succeed(find_uv_bin(), "build", repository.folder / ".ci/client", "-o", folder)  # via the sdist
    return next(folder.glob("*.whl"))


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, "servers", slots=8)


def apply(cluster: Cluster, project: Path, app: str) -> None:
    succeed(
        sys.executable, "-m", "flowctl", "apply", app, "--wait", folder=project, env=cluster.env
    )


def test_fastapi_uses_a_cluster_with_the_wheel(
    cluster: Cluster, wheel: Path, tmp_path: Path
) -> None:
    web = Environment(tmp_path / "venv")
    web.pip("install", "--no-compile", *VERSIONS, wheel)
    assert web.packages() == PACKAGES
    project = write(tmp_path / "project", {"requirements.txt": f"{wheel}\n"})
    save_examples(project, "orders.md", 1)
    save_examples(project, "fastapi.md", 3)
    save(project, f"# orders.py, continued\n{MORE_TASKS}")
    apply(cluster, project, "orders:app")
    web.uv("install", *VERSIONS, "fastapi", "httpx2")
    done = run(web.python, "-c", USE_FASTAPI, folder=project, env=cluster.env)
    assert done.returncode == 0, done.stderr
    assert "pip install jsonschema-rs" in done.stderr


def test_django_sends_with_the_client_from_git(
    cluster: Cluster, repository: Repository, tmp_path: Path
) -> None:
    requirement = f"flowctl-client @ git+{repository.url}#subdirectory=.ci/client"
    web = Environment(tmp_path / "venv")
    web.uv("install", *VERSIONS, requirement)
    assert web.packages() == PACKAGES
    files = {
        "pyproject.toml": f'[project]\nname = "shop"\nversion = "1"\ndependencies = ["django<6", "{requirement}"]\n[tool.uv]',
        "config/settings.py": DJANGO_SETTINGS.format(folder=tmp_path),
        "orders/__init__.py": "",
        ".env": "",
    }
    project = write(tmp_path / "project", files)
    save_examples(project, "django.md", 4)
    app = project / "config/flow.py"  # both guides call their app "orders"
    app.write_text(app.read_text().replace('App("orders"', 'App("shop"'))
    cluster.flowctl("secret", "new-key")  # for the `env_file`
    apply(cluster, project, "config.flow:app")
    web.uv("install", *VERSIONS, "django")
    succeed(web.python, "-c", USE_DJANGO, folder=project, env=cluster.env)
    mails = tmp_path / "mail"
    until(lambda: any("charge 18.00" in mail.read_text() for mail in mails.glob("*")), "the mail")


def test_a_missing_part_names_the_extra_that_has_it(wheel: Path, tmp_path: Path) -> None:
    web = Environment(tmp_path / "venv")
    web.uv("install", *VERSIONS, wheel)
    done = run(web.flowctl, "status")
    assert done.returncode == 2
    assert done.stderr.startswith("error: the command flowctl needs flowctl-client[cluster], but")
    variables = os.environ | {"FLOWCTL_HOME": str(tmp_path / "home")}
    for part, program in REFUSED.items():
        done = run(web.python, "-c", f"import flowctl; {program}", env=variables)
        assert f"Misconfigured: {part} needs flowctl-client[cluster]" in done.stderr


def test_a_project_of_uv_needs_only_the_client(repository: Repository, tmp_path: Path) -> None:
    checkout = shutil.copytree(repository.folder, tmp_path / "flowctl")
    (settings,) = (text for kind, text in FENCE.findall(GUIDE.read_text()) if "[project]" in text)
    settings += f"[tool.uv]\nconstraint-dependencies = {VERSIONS[1].read_text().split()}"
    project = write(tmp_path / "shop", {"pyproject.toml": settings})
    python = project / ".venv/bin/python"
    variables = os.environ | {"FLOWCTL_HOME": str(tmp_path / "home"), "UV_PYTHON": sys.executable}
    in_project = partial(succeed, folder=project, env=variables)

    in_project(find_uv_bin(), "sync")
    assert "Usage" in in_project(python, "-m", "flowctl", "--help")
    in_project(python, "-c", "import flowctl\nwith flowctl.LocalFlow(): pass")

    # The checkout moves to another version, and the commands are removed.
    with (checkout / "flowctl/__init__.py").open("a") as module:
        module.write("is_newer = True\n")
    in_project(find_uv_bin(), "sync", "--no-dev")
    in_project(python, "-c", "from flowctl import App, is_newer")
    assert "needs flowctl-client[cluster]" in run(python, "-m", "flowctl", "--help").stderr


def test_an_editable_client_uses_the_checkout(repository: Repository, tmp_path: Path) -> None:
    web = Environment(tmp_path / "venv")

    web.pip("install", "--no-deps", "--editable", repository.folder / ".ci/client")

    place = succeed(web.python, "-B", "-c", "import flowctl; print(flowctl.__file__)")
    assert Path(place.strip()) == repository.folder / "flowctl/__init__.py"


def test_uv_can_leave_out_the_driver(wheel: Path, tmp_path: Path) -> None:
    (override,) = (text for _, text in FENCE.findall(GUIDE.read_text()) if "override-" in text)
    project = write(tmp_path / "shop", {"pyproject.toml": override})
    web = Environment(tmp_path / "venv")

    install = ("pip", "install", "--python", web.python, *VERSIONS, wheel)
    succeed(find_uv_bin(), *install, folder=project)

    assert web.packages() == PACKAGES - {"psycopg2-binary"}


def test_both_distributions_share_their_files_and_can_be_repaired(
    repository: Repository, wheel: Path, tmp_path: Path
) -> None:
    succeed(find_uv_bin(), "build", "--wheel", repository.folder, "-o", tmp_path)
    whole = next(tmp_path.glob("*.whl"))
    assert code_in(whole) == code_in(wheel)
    both = Environment(tmp_path / "venv")
    both.uv("install", *VERSIONS, whole)
    assert "flowctl-client" not in both.packages()
    variables = os.environ | {"FLOWCTL_HOME": str(tmp_path / "home")}
    assert "installation" not in run(both.flowctl, "doctor", env=variables).stdout

    both.uv("install", *VERSIONS, wheel)
    assert "removing one breaks the other" in run(both.flowctl, "doctor", env=variables).stdout

    metadata = next(tmp_path.glob("venv/lib/*/site-packages/flowctl_client-*/METADATA"))
    text = metadata.read_text().replace(f"Version: {flowctl.__version__}", "Version: 0.1")
    metadata.unlink()  # it may be a link into the cache of uv
    metadata.write_text(text)
    report = run(both.flowctl, "doctor", env=variables).stdout
    assert f"flowctl-cluster {flowctl.__version__} and flowctl-client 0.1" in report

    for removed, kept in (("flowctl-client", whole), ("flowctl-cluster", wheel)):
        both.uv("install", "--no-deps", whole, wheel)
        both.uv("uninstall", removed)
        assert run(both.python, "-c", "from flowctl import App").returncode == 1
        both.uv("install", "--force-reinstall", "--no-deps", kept)
        succeed(both.python, "-c", "from flowctl import App")
        succeed(both.flowctl, "--version")  # the packages of the extra are still there


def code_in(wheel: Path) -> dict[str, int]:
    with zipfile.ZipFile(wheel) as archive:
        files = archive.infolist()
    return {file.filename: file.CRC for file in files if not file.filename.startswith("flowctl_")}
