"""The plugins in tests/suite, tried on a small suite with the settings of this one."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import settings

from tests.projects import write

ROOT = Path(__file__).parents[2]
SUITE = {
    "tests/unit/test_a.py": """
import pytest
from tests.needs import need

@pytest.fixture
def engine(): ...

def test_plain(): ...

def test_container(engine): ...

@pytest.mark.slow
def test_long(): ...

@pytest.mark.slow("ssh")
def test_host(): need(False, "sshd", "make programs")
""",
    "tests/acceptance/test_b.py": """
import pytest

def test_cluster(): ...

@pytest.mark.quick
def test_feature(): ...

@pytest.mark.quick("embedded")
@pytest.mark.parametrize("pair", ["embedded", "servers"])
def test_pair(pair): ...
""",
}


@pytest.fixture
def suite(tmp_path: Path) -> Path:
    write(tmp_path, SUITE)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copy(ROOT / "tests/needs.py", tmp_path / "tests")
    shutil.copytree(ROOT / "tests/suite", tmp_path / "tests/suite")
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
        ("quick", ["test_feature", "test_pair[embedded]", "test_plain"]),
        ("slow", ["test_container", "test_long", "test_cluster", "test_pair[servers]"]),
        ("containers", ["test_container"]),
    ],
)
def test_a_part_runs_only_its_tests(suite: Path, part: str, expected: list[str]) -> None:
    assert passed(run(suite, "--part", part).stdout) == expected


@pytest.mark.slow
def test_a_quick_mark_for_an_unknown_value_is_an_error(suite: Path) -> None:
    misspelt = SUITE["tests/acceptance/test_b.py"].replace('quick("embedded")', 'quick("embeded")')
    write(suite, {"tests/acceptance/test_b.py": misspelt})
    done = run(suite)
    assert done.returncode != 0
    assert 'no case has the value "embeded"' in done.stdout + done.stderr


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
    assert "FAILED tests/unit/test_a.py::test_host" in done.stdout
    assert "this one was skipped: missing sshd" in done.stdout


@pytest.mark.slow
def test_a_test_that_hangs_is_named_and_the_others_run(suite: Path) -> None:
    hanging = "import threading\ndef test_hangs(): threading.Event().wait()\n"
    write(suite, {"tests/acceptance/test_a_hang.py": hanging})
    done = run(suite, "--part", "daemons", "-o", "timeout=1")
    assert "FAILED tests/acceptance/test_a_hang.py::test_hangs" in done.stdout
    assert passed(done.stdout) == ["test_cluster", "test_pair[servers]"]


def test_every_test_has_a_time_limit(request: pytest.FixtureRequest) -> None:
    assert request.node.get_closest_marker("timeout").args[0] <= 120
    last_resort = float(request.config.getini("faulthandler_timeout"))
    assert 0 < float(request.config.getini("timeout")) < last_resort


def test_property_based_tests_are_seeded() -> None:
    assert settings(max_examples=5).derandomize
