"""Processors whose code runs as another user of the host; only root can start it."""

import json
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from agentd.execution.os_user import OsUser
from agentd.runtime.temporary_cleanup import JOURNAL
from tests.support.cluster import TIMEOUT, Cluster, Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.needs import SERVERS, need_program
from tests.support.pythons import reachable_python
from tests.support.wheels import local_package

pytestmark = [
    pytest.mark.slow("systemd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="missing the rights of root"),
]
ROOT = Path(__file__).parents[2]
NOBODY = pwd.getpwnam("nobody")
CODE = """
import getpass, os, subprocess, sys, tempfile, time

def who(n):
    print("called", os.environ["FLOWCTL_FILES"])
    print("by a program", file=sys.stderr)
    subprocess.run("echo from a program > /dev/stdout", shell=True, check=True)
    open("file", "w").close()
    return [os.geteuid(), os.getegid(), getpass.getuser(), os.environ["HOME"]]

def double(data):
    return data * 2

def die(paths):
    report, foreign = paths
    if not os.path.lexists(report):
        os.symlink(tempfile.mkstemp()[1], report)
        sys.audit("tempfile.mkstemp", foreign)
        os._exit(1)

def sleep(n):
    subprocess.Popen(["sleep", "1000"], start_new_session=True)
    time.sleep(1000)
"""


def python_for(user: OsUser) -> tuple[str, dict[str, str]]:
    """Return an interpreter that the user may run, and variables with which it finds our packages."""
    packages = next(path for path in sys.path if path.endswith("site-packages"))
    return reachable_python(user), {"PYTHONPATH": f"{ROOT}{os.pathsep}{packages}"}


@pytest.fixture(scope="module")
def open_home() -> Iterator[Path]:
    """A home that other users can enter, unlike the folders of pytest."""
    home = Path(tempfile.mkdtemp(prefix="run-as-"))
    home.chmod(0o711)
    yield home
    left = list((home / "tmp").glob("flowctl-*"))
    shutil.rmtree(home)
    assert not left


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, open_home: Path) -> Cluster:
    user = OsUser("nobody", NOBODY.pw_uid, NOBODY.pw_gid, (NOBODY.pw_gid,), "/", "")
    python, env = python_for(user)
    env = {**env, "FLOWCTL_ALLOWED_USERS": "nobody no-such-user"}
    made = prepare_cluster(request, home=open_home, agents=0, env=env)
    (open_home / "tmp").chmod(0o1777)
    made.start()
    command = [python, "-m", "agentd", "--name", "a1", "--slots", "4", "--stop-workers"]
    made.daemons["a1"] = Daemon(command, made.env, made.settings.paths.logs / "a1.log")
    with made.control() as control:
        until(control.store.fleet.agents, "the agent beats")
    return made


def apply(cluster: Cluster, *options: str, **fields: Any) -> None:
    processor = {
        "source": {"code": CODE},
        "sockets": {"who": "who", "sleep": "sleep", "double": "double", "die": "die"},
        **fields,
    }
    recipe = {"version": 1, "network": "shop", "processors": {"price": processor}}
    cluster.flowctl("apply", "-", "-y", *options, stdin=json.dumps(recipe))


def test_code_runs_as_the_user_of_its_recipe(cluster: Cluster) -> None:
    apply(cluster, "--wait")
    assert json.loads(cluster.flowctl("call", "price.who", "1"))[0] == 0
    apply(cluster, "--wait", run_as="nobody")
    sent = cluster.flowctl("send", "price.who", "1").strip()
    answer = cluster.flowctl("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert json.loads(answer) == [NOBODY.pw_uid, NOBODY.pw_gid, "nobody", NOBODY.pw_dir]
    output = cluster.flowctl("show", "call", sent)
    for line in (
        f"called {NOBODY.pw_dir}/.local/share/flowctl/files/",
        "by a program",
        "from a program",
    ):
        assert line in output


def test_files_of_a_killed_call_are_deleted_with_the_rights_of_the_user(cluster: Cluster) -> None:
    apply(cluster, "--wait", run_as="nobody")
    report, foreign = (cluster.home / "tmp" / name for name in ("report", "of-root"))
    foreign.touch()

    cluster.flowctl("call", "price.die", json.dumps([str(report), str(foreign)]))

    until(lambda: report.is_symlink() and not report.exists(), "the file is deleted")
    until(lambda: len(list(report.parent.glob(f"flow-*/{JOURNAL}"))) == 1, "one journal is left")
    assert foreign.exists()


def test_the_user_reads_and_writes_large_values(cluster: Cluster) -> None:
    apply(cluster, "--wait", run_as="nobody")
    text = "x" * (2 << 20)
    assert cluster.flowctl("call", "price.double", "-", "--bytes", stdin=text) == text * 2


@pytest.mark.parametrize("forks", [False, True], ids=["imported", "forked"])
def test_cancelling_ends_all_processes_of_the_user(cluster: Cluster, forks: bool) -> None:
    apply(cluster, "--wait", run_as="nobody", fork_executors=forks)
    sent = cluster.flowctl("send", "price.sleep", "1").strip()

    def sleepers() -> list[psutil.Process]:
        found = []
        for process in cluster.processes():
            with suppress(psutil.NoSuchProcess):
                if process.uids().effective == NOBODY.pw_uid and process.name() == "sleep":
                    found.append(process)
        return found

    until(sleepers, "the call runs")
    cluster.flowctl("cancel", sent)
    until(lambda: not sleepers(), "its processes end")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("daemon", 'user "daemon" is not allowed on host a1'),
        ("no-such-user", 'this host has no user "no-such-user"'),
    ],
)
def test_messages_wait_until_the_host_can_run_the_code(
    cluster: Cluster, name: str, reason: str
) -> None:
    apply(cluster, "--wait", run_as="nobody")
    apply(cluster, run_as=name)
    sent = cluster.flowctl("send", "price.who", "1").strip()

    def error() -> str:
        (item,) = cluster.json("ls", "processors")["items"]  # type: ignore[index]
        return str(item["error"]) if reason in item["error"] else ""

    until(error, "the user is refused")
    assert reason in cluster.flowctl("why", "price")
    apply(cluster, "--wait", run_as="nobody")
    answer = cluster.flowctl("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert json.loads(answer)[0] == NOBODY.pw_uid


def test_packages_and_repositories_can_be_read_by_the_user(cluster: Cluster) -> None:
    need_program("git", SERVERS)
    repository = cluster.home / "closed" / "work"
    repository.mkdir(parents=True)
    repository.parent.chmod(0o700)
    (repository / "work.py").write_text("import os\ndef who(n): return os.geteuid()\n")
    env = dict(os.environ, GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_NOSYSTEM="1")
    who = ["-c", "user.name=a", "-c", "user.email=a@example.org"]
    for words in (["init", "-q", "-b", "main"], ["add", "-A"], ["commit", "-q", "-m", "first"]):
        subprocess.run(["git", *who, *words], cwd=repository, env=env, check=True)
    source = {"git": f"file://{repository}", "module": "work"}
    apply(cluster, "--wait", run_as="nobody", source=source, sockets={"who": "who"})
    assert cluster.flowctl("call", "price.who", "1").strip() == str(NOBODY.pw_uid)


def test_a_host_that_requires_run_as_runs_and_builds_only_as_that_user(cluster: Cluster) -> None:
    apply(cluster, "--wait")
    before = cluster.daemons.pop("a1")
    command = list(map(str, before.process.args))  # type: ignore[arg-type]
    before.stop()
    env = cluster.env | {"FLOWCTL_REQUIRE_RUN_AS": "true"}
    cluster.daemons["a1"] = Daemon(command, env, cluster.settings.paths.logs / "a1.log")
    reason = "run_as is required on host a1"
    until(lambda: reason in cluster.invoke("why", "price").stdout, "the processor is refused")
    assert reason in cluster.invoke("status").stdout
    with pytest.raises(AssertionError, match=reason):
        apply(cluster, "--wait", timeout="1m")

    project = cluster.home / "project"
    local_package(project / "lib", "")
    with (project / "lib/backend.py").open("a") as backend:
        backend.write("import os\nopen('tinypkg.py', 'w').write(f'BUILDER = {os.geteuid()}')\n")
    archive = shutil.make_archive(str(project / "tinypkg-1.0"), "gztar", project, "lib")
    shutil.rmtree(project / "lib")
    (project / "work.py").write_text(
        "import os\ndef who(n):\n    import tinypkg\n    return [os.geteuid(), tinypkg.BUILDER]\n"
    )
    processors = {
        "price": {
            "source": {"project": str(project), "module": "work"},
            "requirements": [f"./{Path(archive).name}"],
            "sockets": {"who": "who"},
        },
        "hold": {"type": "gate", "sockets": {"in": {}}},
    }
    recipe = {"version": 1, "network": "shop", "processors": processors}
    planned = cluster.invoke("plan", "-", stdin=json.dumps(recipe))
    assert f"price cannot run: {reason}" in planned.stderr, planned.stderr
    assert "hold cannot run" not in planned.stderr
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(recipe | {"run_as": "nobody"}))
    assert json.loads(cluster.flowctl("call", "price.who", "1")) == [NOBODY.pw_uid] * 2
