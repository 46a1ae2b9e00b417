"""An agent keeps a preview from production: with a user for each app, or else with Landlock."""

import json
import os
import pwd
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import chdir, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from agentd.execution.os_user import OsUser
from agentd.runtime.confinement import landlock_version
from tests.servers.podman import Podman, is_installed
from tests.support.cluster import Cluster, Daemon, has_ended, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.needs import need, need_program, need_root
from tests.support.prying_shop import NOTHING, PLANTED, write_project
from tests.support.pythons import reachable_environment

pytestmark = pytest.mark.slow("systemd")
AGENT, NAMED = pwd.getpwnam("daemon"), pwd.getpwnam("nobody")
PREVIEW = ("--environment", "pr-1")
_CAPABILITIES = "+chown,+dac_override,+fowner,+kill,+setgid,+setuid,+sys_ptrace"
_AS_AGENT = ("setpriv", f"--reuid={AGENT.pw_uid}", f"--regid={AGENT.pw_gid}", "--clear-groups")
_STARTS = {
    "users": (*_AS_AGENT, f"--inh-caps={_CAPABILITIES}", f"--ambient-caps={_CAPABILITIES}"),
    "landlock": _AS_AGENT,
    "root": (),
}
_SCOPES_SINCE = 6


class Host:
    """An agent with a home of its own, in a folder that other users can enter."""

    def __init__(self, cluster: Cluster, folder: Path, kind: str, env: dict[str, str]) -> None:
        self.cluster = cluster
        self.kind = kind
        self.folder = folder
        self.home = folder / "agent"
        self._env = env
        self._python = reachable_environment(folder / "venv", OsUser("", NAMED.pw_uid, 0, (), ""))

        (self.home / "data").mkdir(parents=True)
        cluster.flowctl("secret", "new-key")
        shutil.copy(cluster.settings.secret_keys, self.home / "data")
        (self.home / "config.toml").write_text('log_level = "info"')
        for path in (self.home, *self.home.rglob("*")) if kind != "root" else ():
            os.chown(path, AGENT.pw_uid, AGENT.pw_gid)

    def start(self, **settings: str) -> None:
        """Start the agent, instead of one that runs; the workers of that one keep running."""
        if before := self.cluster.daemons.get("a1"):
            before.abandon()
            before.kill()
            before.process.wait()

        env = self.cluster.env | self._env | {"FLOWCTL_APP_USERS": "", "TMPDIR": "/tmp"}
        env |= {"FLOWCTL_HOME": str(self.home), "HOME": str(self.home), **settings}
        agent = [
            self._python,
            "-P",
            "-m",
            "agentd",
            "--name",
            "a1",
            "--slots",
            "6",
            "--stop-workers",
        ]
        daemon = Daemon([*_STARTS[self.kind], *agent], env, self.folder / "agent.log")
        self.cluster.daemons["a1"] = daemon

        with self.cluster.control() as control:
            fleet = control.store.fleet
            until(lambda: daemon.process.pid in [it.pid for it in fleet.agents()], "it beats")

    def apply(self, *words: str, options: str = "", of_build: Any = None, file: str = "") -> None:
        project = write_project(self.folder / "projects/shop", options, of_build)
        project.parent.chmod(0o700)
        further = ("-f", file) if file else ()
        with chdir(project):
            self.cluster.flowctl(
                *words, "apply", "shop:app", *further, "-y", *(() if file else ("--wait",))
            )

    def call(self, task: str, *words: str, targets: object = None) -> Any:
        command = (*words, "call", f"shop/{task}", json.dumps(targets or {}))
        return json.loads(self.cluster.flowctl(*command))

    def plant(self) -> dict[str, Any]:
        """Apply production, and return what a preview must not be able to do."""
        self.apply(of_build=NOTHING, file="production.yaml")
        self.cluster.flowctl("secret", "set", "shop/bank-key", "--wait", stdin=PLANTED)
        targets: dict[str, Any] = self.call("plant")

        of_agent = [self.home / "data/secret.keys", self.home / "config.toml"]
        of_agent += [*self.home.glob("run/*/*.json"), *self.home.glob("logs/workers/*")]
        targets["read"] += [
            *map(str, of_agent),
            f"/proc/{self.cluster.daemons['a1'].process.pid}/environ",
        ]
        targets["write"] += map(str, of_agent)
        assert all(Path(path).exists() for path in targets["read"])

        if self.kind == "landlock" and landlock_version() < _SCOPES_SINCE:
            targets["signal"] = []
        send = [self._python, "-m", "flowctl", "-n", "shop", "send", "who"]
        return targets | {"run": [["env", f"FLOWCTL_HOME={self.home}", *send]]}


def start_host(request: pytest.FixtureRequest, kind: str, env: dict[str, str]) -> Iterator[Host]:
    need_root()
    need_program("setpriv", "apt-get install util-linux")
    need(kind != "landlock" or landlock_version() > 0, "Landlock")

    with tempfile.TemporaryDirectory(prefix="apart-") as name:
        Path(name).chmod(0o755)
        cluster = prepare_cluster(request, "servers", agents=0).start()
        host = Host(cluster, Path(name), kind, env)
        host.start()
        yield host
        cluster.stop()
        assert "Traceback" not in (log := (host.folder / "agent.log").read_text()), log


@pytest.fixture
def host(request: pytest.FixtureRequest) -> Iterator[Host]:
    yield from start_host(request, request.param, {})


@pytest.fixture
def engine() -> Iterator[Podman]:
    need(is_installed(), "podman, and the rights of root")
    made = Podman()
    yield made
    made.close()


@pytest.fixture
def container_host(request: pytest.FixtureRequest, engine: Podman) -> Iterator[Host]:
    yield from start_host(request, "root", engine.environ)


def check_large_values(host: Host) -> None:
    text = "x" * (2 << 20)
    words = (*PREVIEW, "call", "shop/double", "-", "--bytes")
    assert host.cluster.flowctl(*words, stdin=text) == text * 2


def check_later_store(host: Host) -> None:
    """A running app cannot list a store of large values that is set after its start."""
    store = host.folder / "shared/values"
    store.mkdir(parents=True)
    for folder in (store.parent, store):
        folder.chmod(0o777)
    targets = NOTHING | {"run": [["ls", str(store)]]}
    host.cluster.flowctl(*PREVIEW, "restart", "shop/tasks", "--wait")
    assert host.call("pry", *PREVIEW, targets=targets)

    host.cluster.flowctl("store", "set", str(store))

    until(lambda: host.call("pry", *PREVIEW, targets=targets) == [], "the store is hidden")
    host.cluster.flowctl("store", "set", "default")


def check_cancellation(host: Host) -> None:
    """The programs and the temporary files of a cancelled call end with it."""
    note = Path(host.call("who", *PREVIEW)["files"], "hanging")
    sent = host.cluster.flowctl(*PREVIEW, "send", "shop/hang", "{}").strip()
    pid, file = until(lambda: note.exists() and note.read_text().split(), "the call runs") or ()
    program = psutil.Process(int(pid))

    host.cluster.flowctl(*PREVIEW, "cancel", sent)

    until(lambda: has_ended(program) and not Path(file).exists(), "both are gone", timeout=60)


def check_spare_executor(host: Host, targets: dict[str, Any]) -> None:
    """The executor that waits for any idle app gets the rights of the one that takes it."""
    idle = ("--environment", "pr-2")
    host.apply(*idle, options='idle_after="1s"')

    def spare_executors() -> list[int]:
        agent = psutil.Process(host.cluster.daemons["a1"].process.pid)
        with suppress(psutil.Error):  # a process has just ended
            workers = [it for it in agent.children(recursive=True) if "spare" in it.cmdline()]
            return [child.pid for worker in workers for child in worker.children()]
        return []

    (spare,) = until(spare_executors, "a spare executor waits")
    found = host.call("pry_as", *idle, targets=targets)
    assert found == {"pid": spare, "found": []}


@pytest.mark.parametrize("host", ["users", "landlock"], indirect=True)
def test_a_preview_and_its_build_reach_nothing_of_production(host: Host) -> None:
    targets = host.plant()
    own = {name: [it for it in targets[name] if "planted" in it] for name in ("read", "write")}
    assert len(host.call("pry", targets=NOTHING | own)) == 8

    host.apply(*PREVIEW, options="fork_executors=True", of_build=targets)

    assert host.call("built", *PREVIEW) == []
    assert host.call("pry", *PREVIEW, targets=targets) == []
    users = {AGENT.pw_uid, host.call("who")["uid"], host.call("who", *PREVIEW)["uid"]}
    assert len(users) == (3 if host.kind == "users" else 1)

    check_large_values(host)
    check_cancellation(host)
    check_spare_executor(host, targets)
    check_later_store(host)


@pytest.mark.parametrize("host", ["users"], indirect=True)
def test_the_files_of_an_app_follow_the_user_that_its_host_names(host: Host) -> None:
    def restart_with(app_users: str) -> dict[str, Any]:
        before = host.call("who")["pid"]
        host.start(FLOWCTL_APP_USERS=app_users)
        host.cluster.flowctl("restart", "shop/tasks", "--wait")
        return (
            until(lambda: (it := host.call("who"))["pid"] != before and it, "it is replaced") or {}
        )

    host.apply()
    first = host.call("who")

    named = restart_with(f"shop={NAMED.pw_name}")
    host.apply(*PREVIEW)
    assert (named["uid"], named["files"]) == (NAMED.pw_uid, first["files"])
    assert host.call("who", *PREVIEW)["uid"] not in (NAMED.pw_uid, first["uid"], AGENT.pw_uid)

    assert restart_with(f"shop={AGENT.pw_name}")["uid"] == AGENT.pw_uid
    assert restart_with("")["uid"] == first["uid"]
    assert Path(first["files"], "own").stat().st_uid == first["uid"]


@pytest.mark.slow("containers")
def test_a_container_has_the_user_of_its_app_and_only_allowed_volumes(
    container_host: Host, engine: Podman
) -> None:
    host = container_host
    host.start(FLOWCTL_ALLOWED_VOLUMES=f"shop={host.home} shop--pr-1={host.folder}")
    targets = host.plant() | {"signal": []}
    targets["read"] = [path for path in targets["read"] if not path.startswith("/proc")]
    host.apply(*PREVIEW)
    uid = host.call("who", *PREVIEW)["uid"]

    def with_volume(folder: Path) -> str:
        container = {"image": engine.image, "user": "0", "network": "none"}
        return f"container={container | {'volumes': [f'{folder}:{folder}']}}"

    with pytest.raises(AssertionError, match=f"does not allow the volume {host.home}"):
        host.apply(*PREVIEW, options=with_volume(host.home))
    host.apply(*PREVIEW, options=with_volume(host.folder), of_build=targets)

    assert host.call("who", *PREVIEW) | {"pid": 0} == {
        "uid": uid,
        "pid": 0,
        "files": "/run/flowctl/files",
    }
    assert host.call("built", *PREVIEW) == []
    assert host.call("pry", *PREVIEW, targets=targets) == []
    check_large_values(host)
