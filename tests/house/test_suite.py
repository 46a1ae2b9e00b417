"""The plugins in tests/suite, tried on a small suite with the settings of this one."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import settings

from tests.suite.parts import listed, names_of
from tests.support.projects import write

ROOT = Path(__file__).parents[2]
SUITE = {
    "tests/suite/main_uses.txt": """
# A comment
tests/acceptance/test_b.py::test_feature
tests/acceptance/test_b.py::test_pair[embedded]
""",
    "tests/suite/extended.txt": "tests/acceptance/test_b.py large",
    "tests/unit/test_a.py": """
import pytest

def test_plain(): ...

@pytest.mark.parametrize("database", ["sqlite", "postgres"])
def test_store(database): ...

@pytest.mark.slow
def test_long(): ...
""",
    "tests/unit/test_ssh.py": """
import pytest
from tests.support.needs import need

@pytest.mark.slow("ssh")
def test_host(): need(False, "sshd", "make programs")
""",
    "tests/unit/test_podman.py": """
import pytest

@pytest.fixture
def engine(): ...

def test_container(engine): ...
""",
    "tests/acceptance/test_b.py": """
import pytest

def test_cluster(): ...

def test_feature(): ...

@pytest.mark.parametrize("pair", ["embedded", "servers", "large"])
def test_pair(pair): ...
""",
}
QUICK = ["test_feature", "test_pair[embedded]", "test_plain", "test_store[sqlite]"]
SLOW = ["test_container", "test_cluster", "test_pair[servers]", "test_store[postgres]", "test_long"]


@pytest.fixture
def suite(tmp_path: Path) -> Path:
    shutil.copytree(ROOT / "tests/suite", tmp_path / "tests/suite")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    write(tmp_path, {"tests/support/needs.py": (ROOT / "tests/support/needs.py").read_text()})
    write(tmp_path, SUITE)
    return tmp_path


def run(suite: Path, *options: str, ci: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-v", "-p", "no:hypothesispytest", *options],
        cwd=suite,
        env=os.environ | {"CI": ci},
        capture_output=True,
        text=True,
        check=False,
    )


def passed(output: str) -> list[str]:
    return [line.split()[0].partition("::")[2] for line in output.splitlines() if "PASSED" in line]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("part", "expected"),
    [
        ("quick", QUICK),
        ("slow", SLOW),
        ("containers", ["test_container"]),
        ("extended", ["test_pair[large]"]),
    ],
)
def test_a_part_runs_only_its_tests(suite: Path, part: str, expected: list[str]) -> None:
    assert passed(run(suite, "--part", part).stdout) == expected


@pytest.mark.slow
def test_each_main_use_is_a_test() -> None:
    done = run(ROOT, "--collect-only", *listed("main_uses"))
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_each_line_of_the_extended_part_names_a_test() -> None:
    files = {line.split()[0].partition("::")[0] for line in listed("extended")}
    tests = run(ROOT, "--collect-only", "-qq", *files).stdout.splitlines()

    assert listed("extended") - {name for test in tests for name in names_of(test)} == set()


@pytest.mark.slow
def test_a_quick_test_that_is_not_fast_is_named(suite: Path) -> None:
    waiting = """
import pytest, threading

def test_unmarked(): threading.Event().wait(1.2)

@pytest.mark.slow
def test_marked(): threading.Event().wait(1.2)
"""
    write(suite, {"tests/unit/test_waits.py": waiting})
    done = run(suite, "-n", "1")
    named = re.findall(r"^ +[.\d]+ s  (\S+)$", done.stdout, re.MULTILINE)
    assert named == ["tests/unit/test_waits.py::test_unmarked"]


@pytest.mark.slow
def test_a_run_ends_with_what_it_left_out(suite: Path) -> None:
    done = run(suite)
    assert done.returncode == 0
    assert done.stdout.splitlines()[-3:] == [
        "Left out:",
        "      1 test: missing sshd",
        "To include them, run: make programs",
    ]


@pytest.mark.slow
def test_in_ci_a_skipped_test_fails(suite: Path) -> None:
    done = run(suite, ci="true")
    assert done.returncode == 1
    assert "FAILED tests/unit/test_ssh.py::test_host" in done.stdout
    assert "this one was skipped: missing sshd" in done.stdout


@pytest.mark.slow
def test_a_test_that_hangs_is_named_and_the_others_run(suite: Path) -> None:
    hanging = "import threading\ndef test_hangs(): threading.Event().wait()\n"
    write(suite, {"tests/acceptance/test_a_hang.py": hanging})
    done = run(suite, "--part", "daemons", "-o", "timeout=1")
    assert "FAILED tests/acceptance/test_a_hang.py::test_hangs" in done.stdout
    assert passed(done.stdout) == ["test_cluster", "test_pair[servers]"]


AS_IN_MAKE = ("-n", "1", "--dist", "loadgroup", "--max-worker-restart=0")
SWALLOWS_THE_LIMIT = """
import contextlib, threading
def test_hangs():
    while True:
        with contextlib.suppress(BaseException): threading.Event().wait()
"""
HANGS_AFTER_A_FAILURE = """
import threading
def test_hangs(request):
    request.addfinalizer(threading.Event().wait)
    raise KeyError
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "code", [SWALLOWS_THE_LIMIT, HANGS_AFTER_A_FAILURE], ids=["call", "fixture"]
)
def test_a_test_that_outlasts_its_limit_ends_its_process(suite: Path, code: str) -> None:
    write(suite, {"tests/acceptance/test_a_hang.py": code})
    done = run(suite, "--part", "daemons", "-o", "timeout=2", *AS_IN_MAKE)
    assert "crashed while running 'tests/acceptance/test_a_hang.py::test_hangs" in done.stdout
    assert done.returncode == 1


def test_every_test_has_a_time_limit(request: pytest.FixtureRequest) -> None:
    assert request.node.get_closest_marker("timeout").args[0] <= 120
    assert float(request.config.getini("timeout")) > 0


def test_property_based_tests_are_seeded() -> None:
    assert settings(max_examples=5).derandomize
