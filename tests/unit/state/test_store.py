"""What a store costs before it is asked, and what it takes along when it is."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.errors import Misconfigured
from flowctl.state.store import open_store

ROOT = Path(__file__).parents[3]


def loaded_modules(code: str) -> set[str]:
    """The modules that are loaded after this code."""
    done = subprocess.run(
        [sys.executable, "-c", f"{code}\nimport sys, json; print(json.dumps(list(sys.modules)))"],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )
    return set(json.loads(done.stdout.splitlines()[-1]))


def test_opening_loads_no_library() -> None:
    code = "from flowctl.state.store import open_store; open_store('sqlite:////nowhere/state.db')"
    assert loaded_modules(code) & {"peewee", "msgspec", "sqlite3", "psycopg2", "psycopg"} == set()


@pytest.mark.slow
def test_sqlite_loads_no_driver_of_another_database(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    code = f"""
from flowctl.state.store import open_store
store = open_store({url!r})
store.migrate(); store.flows.processors(); store.fleet.workers(); store.close()
"""
    modules = loaded_modules(code)
    assert "peewee" in modules
    assert modules & {"psycopg2", "psycopg", "pymysql", "asyncio", "difflib"} == set()


@pytest.mark.slow
def test_peewee_may_be_loaded_first(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    code = "import peewee; from flowctl.state.store import open_store; "
    assert "psycopg2" in loaded_modules(f"{code} open_store({url!r}).migrate()")


@pytest.mark.parametrize(
    "url", ["sqlite:relative.db", "sqlite://host/x.db?synchronous=maybe", "sqlite:///"]
)
def test_url_without_a_file_is_reported(url: str) -> None:
    with pytest.raises(Misconfigured, match="invalid database URL"):
        open_store(url).revision()


def test_path_may_contain_special_characters(tmp_path: Path) -> None:
    path = tmp_path / "a b%20#ö?c" / "state.db"
    store = open_store(f"sqlite:///{path}")
    store.migrate()
    assert path.exists()
    store.close()


def test_write_proceeds_if_the_lock_folder_is_unusable(tmp_path: Path) -> None:
    (tmp_path / "state.db.turns").write_text("in the way of the folder")
    store = open_store(f"sqlite:///{tmp_path}/state.db")
    assert list(store.migrate())
    store.check_schema()
    store.close()
