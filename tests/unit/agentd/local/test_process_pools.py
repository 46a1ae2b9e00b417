"""In a local run, the pool of each processor has the code and the variables of that processor."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import Command

pytestmark = pytest.mark.slow
CODE = """
import os
from concurrent.futures import ProcessPoolExecutor
from flowctl.portable.tasks import sending

def add_level(levels):
    assert type(sending.dispatcher()) is sending.Refusing  # not that of the user's cluster
    return [*levels, os.environ["LEVEL"]]

def read(levels):
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(add_level, levels).result()
"""
IN_A_TEST = """
import sys, flowctl
with flowctl.LocalFlow() as flow:
    flow.load(sys.argv[1])
    flow.send("low.read", [])
    assert flow.results("high.read") == [["low", "high"]]
"""


@pytest.fixture
def recipe(tmp_path: Path) -> Path:
    processors = {
        level: {"source": {"code": CODE}, "sockets": {"read": "read"}, "env": {"LEVEL": level}}
        for level in ("low", "high")
    }
    values = {
        "version": 1,
        "network": "shop",
        "processors": processors,
        "plugs": ["low.read -> high.read"],
    }
    (tmp_path / "recipe.yaml").write_text(json.dumps(values))
    return tmp_path / "recipe.yaml"


def test_in_the_process_of_a_test(recipe: Path) -> None:
    subprocess.run([sys.executable, "-c", IN_A_TEST, recipe], check=True)


def test_in_the_process_of_a_local_run(recipe: Path, tmp_path: Path) -> None:
    done = Command(tmp_path / "home")(
        "run", "--local", str(recipe), "-i", "low.read=[]", "-o", "json"
    )
    assert done.json["results"] == {"high.read": [["low", "high"]]}, done
