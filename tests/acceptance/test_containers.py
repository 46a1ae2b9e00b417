"""Processors whose code runs in containers of a real podman.

ENGINE=docker runs the tests with a real docker, ENGINE=service with a service of podman.
"""

import json
import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from agentd.containers.engine import OWNER_LABEL, WORKER_LABEL
from tests.servers.docker import Docker
from tests.servers.podman import Podman
from tests.servers.podman_service import PodmanService
from tests.support import wheels
from tests.support.cluster import TIMEOUT, Cluster, until

CODE = """
import os, subprocess, sys, time
from flowctl.portable.formats import tables  # as library entries do

def show(value):
    print("called with", value, os.environ["PIN"])
    subprocess.run("echo from a program > /dev/stdout", shell=True, check=True)
    return {
        "contained": any(map(os.path.exists, ("/run/.containerenv", "/.dockerenv"))),
        "user": os.getuid(),
        "variables": sorted(name for name in os.environ if "FLOWCTL" in name),
        "pin": len(os.environ["PIN"]),
    }

def crash(value):
    os.kill(os.getpid(), 11)

def sleep(seconds):
    subprocess.Popen(["sleep", "1000"], start_new_session=True)
    time.sleep(seconds)

def double(data):
    return data * 2

def fill(size):
    return len(bytearray(os.urandom(1)) * size)
"""
SOCKETS = {name: name for name in ("show", "crash", "sleep", "fill", "double")}
PROGRAM = """
while read -r value; do
    echo "called with $value $PIN" >&2
    case $value in
        1) exit 3 ;;
        2) x=$(head -c 100000000 /dev/zero | tr '\\0' x); x=$x$x$x$x; sleep 1000 ;;
        3) sleep 1000 & sleep 1000 ;;
    esac
    echo "[$value, $(id -u), \\"$LD_PRELOAD\\", \\"$PYTHONHOME\\"]"
done
"""


class Shop(Cluster):
    """A cluster with a private podman."""

    def __init__(self, home: Path, engine: Podman) -> None:
        super().__init__(home, env=engine.environ)
        self.engine = engine

    def apply(self, *options: str, **fields: Any) -> None:
        processor = {
            "source": {"code": CODE},
            "sockets": SOCKETS,
            "container": {"image": self.engine.image, "user": "65534"},
            "env": {"PIN": {"secret": "pin"}},
            "memory": "300M",
            **fields,
        }
        recipe = {"version": 1, "network": "shop", "processors": {"price": processor}}
        self.flowctl("apply", "-", "-y", *options, stdin=json.dumps(recipe))

    def wait(self, call: str) -> Any:
        """Return the result of a call that was sent."""
        words = ("result", call, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
        return json.loads(self.flowctl(*words))

    def containers(self) -> set[str]:
        """Return the ids of all containers, running or not."""
        return set(self.engine.run("ps", "--all", "--quiet").split())

    def container_of(self, command: str) -> str:
        """Return the container in which this command runs; empty if there is none."""
        for container in self.engine.run("ps", "--quiet").split():
            pid = int(self.engine.run("inspect", "--format={{.State.Pid}}", container))
            with suppress(psutil.NoSuchProcess):
                family = psutil.Process(pid).children(recursive=True)
                if any(command in " ".join(process.cmdline()) for process in family):
                    return container
        return ""

    def worker(self) -> dict[str, Any]:
        (found,) = self.json("ls", "workers")["items"]  # type: ignore[index]
        return dict(found)


@pytest.fixture(scope="module")
def engine(engine: Podman) -> Iterator[Podman]:
    """The engine that the environment names."""
    others = {"docker": Docker, "service": PodmanService}
    other = others.get(os.environ.get("ENGINE", ""))
    if other is None:
        yield engine
        return
    made = other()
    try:
        yield made
    finally:
        made.close()


@pytest.fixture(scope="module")
def shop(engine: Podman, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    made = Shop(tmp_path_factory.mktemp("shop"), engine)
    try:
        made.start()
        made.flowctl("add", "network", "shop")
        made.flowctl("secret", "set", "shop/pin", stdin="4711-secret")
        made.apply("--wait")
        yield made
    finally:
        made.stop()
    until(lambda: not made.containers(), "all containers are removed")


def test_large_values_enter_and_leave_a_container(shop: Shop) -> None:
    text = "x" * (2 << 20)
    assert shop.flowctl("call", "price.double", "-", "--bytes", stdin=text) == text * 2


def test_a_call_in_a_container(shop: Shop) -> None:
    sent = shop.flowctl("send", "price.show", "7").strip()
    assert shop.wait(sent) == {
        "contained": True,
        "user": 65534,
        "variables": [
            "FLOWCTL_ENVIRONMENT",
            "FLOWCTL_EXECUTOR",
            "FLOWCTL_FILES",
            "FLOWCTL_PARENT_NETWORK",
        ],
        "pin": 11,
    }
    output = shop.flowctl("show", "call", sent)
    assert "called with 7 ***" in output
    assert "from a program" in output
    inspected = shop.engine.run("container", "inspect", *shop.containers())
    assert "4711-secret" not in inspected
    assert "FLOWCTL_STATE" not in inspected


def test_another_image_by_option(shop: Shop) -> None:
    shop.engine.run("tag", shop.engine.image, "localhost/other")
    shop.flowctl("update", "processor", "price", "--image", "localhost/other", "--wait")
    assert "localhost/other" in shop.flowctl("show", "processor", "price")
    recipe = shop.flowctl("export", "shop")
    assert "container: {image: localhost/other, user: '65534'}\n" in recipe
    assert shop.wait(shop.flowctl("send", "price.show", "1").strip())["contained"]


def test_old_containers_serve_while_a_release_cannot_be_imported(shop: Shop) -> None:
    pid = shop.worker()["pid"]
    container = {"image": shop.engine.image, "user": "65533"}
    shop.apply(source={"code": f"{CODE}import only_on_the_laptop"}, container=container)
    until(lambda: "keeps running: ModuleNotFound" in shop.invoke("status").stdout, "the error")
    assert json.loads(shop.flowctl("call", "price.show", "1"))["user"] == 65534

    shop.apply("--wait")
    assert shop.worker()["pid"] == pid


def test_the_digest_is_shown(shop: Shop) -> None:
    assert shop.worker()["commit"] == shop.engine.digest(shop.engine.image)[:19]


@pytest.mark.parametrize(
    ("socket", "value", "reason"), [("crash", "1", "SIGSEGV"), ("fill", "400000000", "MemoryError")]
)
def test_a_failure_ends_only_its_call(shop: Shop, socket: str, value: str, reason: str) -> None:
    sent = shop.flowctl("send", f"price.{socket}", value).strip()
    done = shop.invoke("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert done.returncode
    assert reason in shop.flowctl("show", "call", sent)
    assert shop.wait(shop.flowctl("send", "price.show", "1").strip())["contained"]


def test_cancelling_ends_the_container(shop: Shop) -> None:
    sent = shop.flowctl("send", "price.sleep", "1000").strip()
    container = until(lambda: shop.container_of("sleep 1000"), "the call runs")
    shop.flowctl("cancel", sent)
    until(lambda: container not in shop.containers(), "its container is removed")


def test_no_container_survives_a_killed_worker(shop: Shop) -> None:
    until(lambda: shop.worker()["executors"], "it serves")
    worker, before = shop.worker(), shop.containers()
    assert before
    os.kill(worker["pid"], signal.SIGKILL)
    until(lambda: not before & shop.containers(), "its containers are removed")
    assert shop.wait(shop.flowctl("send", "price.show", "1").strip())["contained"]


def test_containers_serve_while_their_agent_restarts_and_others_are_removed(shop: Shop) -> None:
    until(lambda: shop.worker()["executors"], "it serves")
    before = shop.containers()
    owner = shop.settings.paths.run / "agentd-a1"
    labels = (f"--label={OWNER_LABEL}={owner}", f"--label={WORKER_LABEL}=ended")
    left = shop.engine.run("create", *labels, shop.engine.image, "true")
    shop.daemons["a1"].kill()
    assert shop.wait(shop.flowctl("send", "price.show", "1").strip())["contained"]
    until(lambda: left[:12] not in shop.containers(), "the next agent removes what is left")
    assert before <= shop.containers()


def test_code_of_a_folder_and_packages_are_mounted(shop: Shop, tmp_path: Path) -> None:
    (tmp_path / "rates.txt").write_text("4")
    (tmp_path / "prices.py").write_text(
        "import tinypkg\ndef show(n): return n * int(open('rates.txt').read()) + tinypkg.ANSWER\n"
    )
    tmp_path.chmod(0o755)
    source = {"path": str(tmp_path), "module": "prices"}
    packages = [f"tinypkg @ file://{wheels.wheel(tmp_path / 'wheels')}"]
    shop.apply("--wait", source=source, sockets={"show": "show"}, requirements=packages)
    assert shop.flowctl("call", "price.show", "3").strip() == "54"
    (tmp_path / "rates.txt").write_text("5")
    (tmp_path / "requirements.txt").write_text("--no-index\n--find-links wheels\ntinypkg\n")
    project = {"project": str(tmp_path), "module": "prices"}
    shop.apply("--wait", source=project, sockets={"show": "show"})
    assert shop.flowctl("call", "price.show", "3").strip() == "57"


@pytest.mark.parametrize(
    ("image", "reason", "remedy"),
    [
        ("localhost/unknown:1", "has no image", "name the registry that has it"),
        ("localhost/programs", "contains no python3", "install Python 3.11 or newer in the image"),
    ],
)
def test_messages_wait_for_a_usable_image(shop: Shop, image: str, reason: str, remedy: str) -> None:
    assert shop.engine.bare_image == "localhost/programs"
    shop.apply("--wait")
    shop.flowctl("stop", "processor", "price")
    shop.apply(container={"image": image, "pull": "never"})
    shop.flowctl("start", "processor", "price")
    sent = shop.flowctl("send", "price.show", "1").strip()

    def error() -> str:
        (item,) = shop.json("ls", "processors")["items"]  # type: ignore[index]
        return str(item["error"]) if item["status"] == "error" else ""

    assert reason in until(error, "the image is refused")
    result = shop.flowctl("why", "price")
    assert reason in result
    assert remedy in result
    shop.apply()
    assert shop.wait(sent)["contained"]


def test_a_program_needs_no_python_in_its_image(shop: Shop) -> None:
    source = {"command": ["busybox", "sh", "-c", PROGRAM]}
    container = {"image": shop.engine.static_image, "user": "65534"}
    shop.apply("--wait", source=source, sockets={"show": "show"}, container=container)
    answer = [7, 65534, "/missing.so", "/missing"]
    sent = shop.flowctl("send", "price.show", "7").strip()
    assert shop.wait(sent) == answer
    output = shop.flowctl("show", "call", sent)
    assert "called with 7 ***" in output
    assert "ld.so" not in output

    for value, reason in (("1", "exited with 3"), ("2", "MemoryError")):
        sent = shop.flowctl("send", "price.show", value).strip()
        assert shop.invoke("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s").returncode
        assert reason in shop.flowctl("show", "call", sent)

    sent = shop.flowctl("send", "price.show", "3").strip()
    container = until(lambda: shop.container_of("sleep 1000"), "the call runs")
    shop.flowctl("cancel", sent)
    until(lambda: container not in shop.containers(), "its container is removed")

    until(lambda: shop.worker()["executors"], "it serves")
    worker, before = shop.worker(), shop.containers()
    os.kill(worker["pid"], signal.SIGKILL)
    until(lambda: not before & shop.containers(), "its containers are removed")
    assert shop.wait(shop.flowctl("send", "price.show", "7").strip()) == answer


def test_a_program_finds_the_packages_that_were_installed_for_its_image(
    shop: Shop, tmp_path: Path
) -> None:
    tmp_path.chmod(0o755)
    code = "import sys, tinypkg\nfor line in sys.stdin: print(int(line) * tinypkg.ANSWER)"
    (tmp_path / "work.py").write_text(code)
    source = {"command": ["sh", "-c", "tiny >&2; exec python3 work.py"], "path": str(tmp_path)}
    packages = [f"tinypkg @ file://{wheels.wheel(tmp_path / 'wheels')}"]
    shop.apply("--wait", source=source, sockets={"show": "show"}, requirements=packages)
    sent = shop.flowctl("send", "price.show", "2").strip()
    assert shop.wait(sent) == 84
    assert "tiny 42" in shop.flowctl("show", "call", sent)
