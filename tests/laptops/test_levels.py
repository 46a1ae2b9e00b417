"""What a developer does on macOS and Windows: send, test, run locally and steer a cluster on Linux."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base import exit_codes
from flowctl.services.sources.project_files import read_project
from tests.laptops.conftest import Laptop
from tests.laptops.linux_only import NOT_IMPORTED, missing_names
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

pytestmark = pytest.mark.slow("daemons")

TASKS = """
import asyncio, time
from flowctl import App
from shop.prices import PRICES

app = App("shop")

@app.task(timeout="30s")
def total(item: str) -> int:
    print("pricing", item)
    return PRICES[item]

@app.task
async def size(content: bytes) -> int:
    await asyncio.sleep(0)
    return len(content)

@app.task(timeout="0.3s")
def hang() -> None:
    time.sleep(300)
"""
TESTS = """
import os, pytest
from flowctl import CallFailed
from shop.tasks import hang, size, total

def test_call(local_flow):
    assert total.call("茶") == 4

def test_large_value(local_flow):
    assert size.call(os.urandom(1 << 20)) == 1 << 20

def test_delay(local_flow):
    total.options(delay="1d").send("cup")
    local_flow.advance("2d")
    assert local_flow.results(total) == [9]

def test_timeout(local_flow):
    with pytest.raises(CallFailed, match="(?i)timeout|timed out"):
        hang.call()
"""
CELERY_TASKS = """
from celery import Celery

app = Celery("jobs")

@app.task(name="double", soft_time_limit=60)
def double(n):
    return 2 * n
"""
CELERY_RECIPE = """
network: jobs
processors:
  tasks:
    source: {project: ., celery: jobs}
"""
PATH_TASK = """
from pathlib import Path
from flowctl import App

app = App("files")

@app.task
def name(file: str) -> Path:
    return Path("in") / file
"""
IMPORT_ALL = """
import importlib, pathlib, sys, flowctl

root = pathlib.Path(flowctl.__file__).parents[1]
for folder in ("flowctl/cli", "flowctl/client", "flowctl/tui", "flowctl/services", "flowctl/features", "agentd/local"):
    for file in sorted((root / folder).rglob("[a-z]*.py")):
        path = file.relative_to(root)
        if not {"jobs", "routes", "web"} & {*path.parts}:
            importlib.import_module(".".join(path.with_suffix("").parts))

import flowctl.celery.backend, flowctl.celery.transport, flowctl.pytest_plugin
for name in list(sys.modules):
    print(name.replace(".", "/") + ".py")
"""
LOCK = """
import sys
from flowctl.base.system import file_locks

with open("lock", "w+") as first, open("lock") as second, open("other", "w") as other:
    first.write("text")
    first.flush()
    file_locks.lock(first.fileno())
    print(file_locks.try_lock(second.fileno()), file_locks.try_lock(other.fileno()), second.read())

    file_locks.unlock(first.fileno())
    file_locks.unlock(first.fileno())
    print(file_locks.try_lock(second.fileno()), first.tell())
"""
UPLOAD = """
import json
from flowctl.services.sources.project_files import read_project

upload = read_project(".", ["docs/*.md"])
print(json.dumps([upload.snapshot, upload.warnings]))
"""


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


@pytest.fixture
def project(laptop: Laptop) -> Laptop:
    """A laptop in a project whose code is in a subfolder."""
    files = {
        "pyproject.toml": '[project]\nname = "shop"\nversion = "1"\n',
        "app/shop/__init__.py": "",
        "app/shop/prices.py": 'PRICES = {"茶": 4, "cup": 9}\n',
        "app/shop/tasks.py": TASKS,
        "app/test_tasks.py": TESTS,
    }
    write(laptop.folder, files)
    return replace(laptop, folder=laptop.folder / "app")


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, "servers")


def test_commands_and_the_cockpit_import_nothing_that_needs_linux(laptop: Laptop) -> None:
    imported = laptop.python("-c", IMPORT_ALL).split()

    assert "flowctl/tui/app.py" in imported
    assert [file for file in imported if file.startswith(NOT_IMPORTED)] == []


def test_tests_with_a_local_flow_pass(project: Laptop) -> None:
    options = ("-q", "-p", "no:cacheprovider", "--disable-plugin-autoload", "-p", "flowctl")

    assert "4 passed" in project.python("-m", "pytest", *options)


def test_local_runs_return_results_and_output(project: Laptop) -> None:
    assert project.flowctl("run", "shop.tasks:app", "--local", "-i", 'total="茶"') == "4\n"
    assert "pricing 茶" in project.flowctl("try", "shop.tasks:app", "-i", 'total="茶"')


def test_celery_tasks_run_locally(laptop: Laptop) -> None:
    write(laptop.folder, {"jobs.py": CELERY_TASKS, "flow.yaml": CELERY_RECIPE})

    assert laptop.flowctl("run", "flow.yaml", "--local", "-i", "double=21") == "42\n"


def test_a_path_is_sent_with_slashes(laptop: Laptop) -> None:
    write(laptop.folder, {"files.py": PATH_TASK})

    assert "in/a.csv" in laptop.flowctl("run", "files:app", "--local", "-i", 'name="a.csv"')


def test_a_project_is_applied_to_a_cluster_and_called(project: Laptop, cluster: Cluster) -> None:
    servers = {name: cluster.env[name] for name in ("FLOWCTL_STATE", "FLOWCTL_BROKER")}
    remote = replace(project, env=project.env | servers)
    send = "from shop.tasks import *; print(size.call(bytes(1 << 20)))"

    remote.flowctl("apply", "shop.tasks:app", "-y", "--wait")

    assert remote.flowctl("call", "total", "--each", stdin='"茶"\n"cup"\n').split() == ["4", "9"]
    assert remote.python("-c", send).strip() == str(1 << 20)
    assert "KeyError" in remote.flowctl("call", "total", '"pot"', code=1)
    until(lambda: "pot" in remote.flowctl("errors"), "the failure is listed")


def test_commands_that_start_daemons_name_the_ways_that_work(project: Laptop) -> None:
    run = ["run", "shop.tasks:app", "-i", 'total="cup"']
    for command in (["up"], ["demo"], ["dev"], run, ["apply", "shop.tasks:app", "-y"]):
        message = project.flowctl(*command, code=exit_codes.CONFLICT)

        assert f"only on Linux, not on {project.name}" in message
        assert "--local" in message
        assert "docker compose up" in message
        assert ("WSL" in message) == (project.name == "Windows")


def test_a_lock_excludes_other_holders_of_its_file_but_no_readers(laptop: Laptop) -> None:
    assert laptop.python("-c", LOCK).splitlines() == ["False True text", "True 4"]


def test_an_upload_has_the_paths_of_linux(laptop: Laptop) -> None:
    names = ("shop/a/tasks.py", "shop/private/key", "docs/index.md", "docs/kept.txt", "run.bat")
    write(laptop.folder, {".gitignore": "shop/private/\n"} | dict.fromkeys(names, "text\n"))

    snapshot, _ = json.loads(laptop.python("-c", UPLOAD))

    assert snapshot == read_project(str(laptop.folder), ["docs/*.md"]).snapshot


def test_patterns_of_ignored_files_match_in_any_case(laptop: Laptop) -> None:
    write(laptop.folder, {".gitignore": "private/\n", "tasks.py": ""})
    without_key = read_project(str(laptop.folder), []).snapshot
    write(laptop.folder, {"Private/key": "text"})

    snapshot, _ = json.loads(laptop.python("-c", UPLOAD))

    assert snapshot == without_key


def test_git_restores_modes_links_and_line_ends(laptop: Laptop, tmp_path: Path) -> None:
    linux = tmp_path / "linux"
    files = {
        ".gitignore": "shop/private/\n",
        ".gitattributes": "*.bat eol=crlf\n",
        "shop/tasks.py": "one\ntwo\n",
        "run.sh": "#!/bin/sh\n",
        "run.bat": "echo\r\n",
        "docs/index.md": "excluded\n",
    }
    write(linux, files)
    (linux / "run.sh").chmod(0o755)
    (linux / "shop" / "start").symlink_to("../run.sh")
    git("init", folder=linux)
    git("add", ".", folder=linux)
    git("commit", "-m", "first", folder=linux)

    is_windows = laptop.name == "Windows"
    options = ["-c", "core.autocrlf=true", "-c", "core.symlinks=false", "-c", "core.fileMode=false"]
    git("clone", *(options if is_windows else []), str(linux), ".", folder=laptop.folder)
    write(laptop.folder, {"shop/private/key": "ignored"})
    if is_windows:
        (laptop.folder / "run.sh").chmod(0o644)
        assert (laptop.folder / "shop" / "tasks.py").read_bytes() == b"one\r\ntwo\r\n"

    snapshot, warnings = json.loads(laptop.python("-c", UPLOAD))

    assert (snapshot, warnings) == (read_project(str(linux), ["docs/*.md"]).snapshot, [])


def test_git_shows_what_an_upload_has_lost(laptop: Laptop) -> None:
    write(laptop.folder, {"Util.py": "", "lib/a.py": "", "other.py": "", "new.sh": "#!/bin/sh\n"})
    git("init", folder=laptop.folder)
    git("add", "Util.py", "lib", "other.py", folder=laptop.folder)
    empty = "e69de29bb2d1d6434b8b29ae775ad8c2e48c5391"
    git("update-index", "--add", "--cacheinfo", f"100644,{empty},util.py", folder=laptop.folder)

    git("update-index", "--add", "--cacheinfo", f"100644,{empty},Lib/b.py", folder=laptop.folder)

    _, warnings = json.loads(laptop.python("-c", UPLOAD))

    assert "differ only in case: Lib = lib, Util.py = util.py;" in warnings[0]
    assert ["cannot execute new.sh," in warning for warning in warnings[1:]] == [True] * (
        laptop.name == "Windows"
    )


def git(*arguments: str, folder: Path) -> None:
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True)


def test_the_check_of_types_finds_a_name_that_a_system_lacks(tmp_path: Path) -> None:
    file = tmp_path / "example.py"
    file.write_text("import os\nos.getpid()\nos.fork()\n")

    (message,) = missing_names("win32", [str(file)])

    assert '"fork"' in message
