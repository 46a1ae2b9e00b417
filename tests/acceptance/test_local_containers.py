"""Local runs of processors whose code runs in containers."""

import json
from pathlib import Path
from typing import Any

from tests.servers.podman import Podman
from tests.support.command import Command

BOXED = """
import os, time

def price(count):
    print("pricing", count)
    open(os.environ["FLOWCTL_FILES"] + "/priced", "w").close()
    return [4 * count, os.path.exists("/run/.containerenv"), os.environ["LEVEL"]]

def crash(count):
    os.kill(os.getpid(), 11)

def sleep(count):
    try:
        time.sleep(1000)
    finally:
        print("cleaned", "up")
"""


def test_container_and_host_code_alternate_in_one_flow(engine: Podman, tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    flowctl.environment |= engine.environ
    names = ("price", "crash", "sleep")
    program = {"command": ["busybox", "sh", "-c", "while read -r n; do echo $((n + 1)); done"]}
    processors: dict[str, Any] = {
        "count": {"source": {"code": "def add(n): return n + 1"}, "sockets": {"add": "add"}},
        "boxed": {
            "source": {"code": BOXED},
            "sockets": {name: name for name in names},
            "container": {"image": engine.image, "network": "none"},
            "env": {"LEVEL": "high"},
            "timeout": "5s",
        },
        "program": {
            "source": program,
            "sockets": {"increase": "increase"},
            "container": {"image": engine.static_image, "network": "none"},
        },
    }
    plugs = ["count.add -> boxed.price", "count.add -> program.increase"]
    recipe = tmp_path / "recipe.yaml"
    recipe.write_text(
        json.dumps({"version": 1, "network": "shop", "processors": processors, "plugs": plugs})
    )
    inputs = ("boxed.crash=1", "boxed.sleep=1", "count.add=3")
    done = flowctl(
        "run",
        "--local",
        str(recipe),
        *(word for text in inputs for word in ("-i", text)),
        "-o",
        "json",
    )
    assert done.code == 1
    assert done.json["results"] == {"boxed.price": [[16, True, "high"]], "program.increase": [5]}
    for text in ("pricing 4", "SIGSEGV", "it ran longer than 5 s", "cleaned up"):
        assert text in done.err


def test_an_image_that_cannot_be_used_ends_the_run(engine: Podman, tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    flowctl.environment |= engine.environ
    price = {
        "source": {"code": "import missing\ndef price(n): return n"},
        "sockets": {"price": "price"},
        "container": {"image": engine.image, "network": "none"},
    }
    recipe = tmp_path / "recipe.yaml"
    for image, reason in (
        (engine.image, "No module named 'missing'"),
        ("localhost/none", "no image"),
    ):
        price["container"] = {"image": image, "network": "none"}
        recipe.write_text(
            json.dumps({"version": 1, "network": "shop", "processors": {"price": price}})
        )
        done = flowctl("run", "--local", str(recipe), "-i", "price.price=1")
        assert done.code
        assert reason in done.err
