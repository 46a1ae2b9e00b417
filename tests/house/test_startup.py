"""What a command does not need it does not import: start-up is paid at every call."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
HEAVY = (
    "textual",
    "pika",
    "requests",
    "fabric",
    "rich",
    "pydantic",
    "asyncio",
    "psycopg",
    "psycopg2",
)
STATE = ("peewee", "tabulate", "yaml", "sqlite3")
UNUSED = (
    "urllib.request",
    "tomllib",
    "zoneinfo",
    "flowctl.state.db.traffic_tables",
    "flowctl.broker.base",
    "flowctl.model.summaries",
    "flowctl.model.calls.run_queries",
)
"""Modules that each add several percent to the time of a listing."""
RECIPE = """
version: 1
network: shop
processors:
  price: {source: {code: "def f(x): return x"}, sockets: {f: f}}
"""


def imported_modules(home: Path, *words: str) -> set[str]:
    """Run a command and return the names of all modules that it imported."""
    program = (
        "import sys\n"
        "from flowctl.cli.app import run\n"
        "try:\n    run(sys.argv[1:])\n"
        "except SystemExit:\n    pass\n"
        "print('MODULES', *sys.modules)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, *words],
        cwd=ROOT,
        env=os.environ | {"FLOWCTL_HOME": str(home)},
        capture_output=True,
        text=True,
        check=True,
    )
    return set(done.stdout.rpartition("MODULES ")[2].split())


@pytest.mark.slow
def test_listing_imports_nothing_heavy(tmp_path: Path) -> None:
    found = imported_modules(tmp_path, "ls", "processors")
    assert [name for name in HEAVY if name in found] == []
    assert "peewee" in found


@pytest.mark.slow
def test_listing_with_rows_imports_only_what_it_shows(tmp_path: Path) -> None:
    recipe = tmp_path / "recipe.yaml"
    recipe.write_text(RECIPE)
    imported_modules(tmp_path, "apply", str(recipe), "-y")
    found = imported_modules(tmp_path, "ls", "processors")
    assert "tabulate" in found
    assert [name for name in (*HEAVY, *UNUSED) if name in found] == []


@pytest.mark.slow
@pytest.mark.parametrize("words", [("--help",), ("--version",), ("ls", "--help")], ids=" ".join)
def test_help_imports_neither_state_nor_broker(tmp_path: Path, words: tuple[str, ...]) -> None:
    found = imported_modules(tmp_path, *words)
    assert [name for name in (*HEAVY, *STATE) if name in found] == []


@pytest.mark.slow
def test_the_client_starts_without_converters_and_tags() -> None:
    code = "import sys; from flowctl import Flow; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    unused = {"flowctl.portable.converters.conversion", "flowctl.model.calls.tags", "hashlib"}
    assert unused & set(done.stdout.split()) == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "slow"),
    [("agentd.worker.worker", {"asyncio", "pika", "requests"}), ("schedulerd.daemon", {"pika", "requests"})],
)  # fmt: skip
def test_daemons_start_without_rarely_needed_imports(module: str, slow: set[str]) -> None:
    code = f"import sys, {module}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    found = set(done.stdout.split())
    assert module in found
    assert slow & found == set()
