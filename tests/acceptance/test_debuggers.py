"""pdb and the debugger of an editor work in `run --local`, in `try` and in a test with `local_flow`."""

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.command import TIMEOUT, Command
from tests.support.debug_adapter import Editor

pytestmark = pytest.mark.slow

SHOP = """\
import asyncio, contextlib, time
from flowctl import App, Composition

app = App("shop")

@app.task(timeout="2s")
async def price(count: int) -> int:
    cents = count * 1111
    await asyncio.sleep(0.01)  # LINE
    return cents

@app.task
def inspect(count: int) -> int:
    breakpoint()
    cents = count * 1111
    return cents  # RETURN

@app.task(retry=3)
def charge(count: int) -> None:
    print("CHARGED")
    with contextlib.suppress(Exception):
        breakpoint()
        count += 1
    mail.send(count)

@app.task(retry=3)
def mail(count: int) -> None:
    print("MAILED")
    cents = count * 1111
    raise KeyError(count)

@app.task
async def stock(count: int) -> int:
    cents = count * 1111
    return {}[count]

@app.task
def order(count: int) -> Composition[int]:
    return stock.s(count)
"""
TESTS = """\
from shop import *

def test_price(local_flow):
    assert price.call(3) == 3333

def test_charge(local_flow):
    charge.call(1)

def test_stock(local_flow):
    stock.call(3)

def test_order(local_flow):
    order.call(4)
"""


CELERY = """\
import time
from celery import Celery

app = Celery("slow")

@app.task(name="report", soft_time_limit=1, time_limit=1.5, autoretry_for=(Exception,))
def report(count):
    breakpoint()
    return count * 1111
"""


def line_of(mark: str) -> int:
    return SHOP[: SHOP.index(f"# {mark}")].count("\n") + 1


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    folder = tmp_path / "shop"
    folder.mkdir()
    (folder / "test_shop.py").write_text(TESTS)

    file = folder / "shop.py"
    file.write_text(SHOP)
    return file


def environment_of(shop: Path) -> dict[str, str]:
    return Command(shop.parent.with_name("home")).environment


def debug(shop: Path, command: str, *typed: str) -> subprocess.CompletedProcess[str]:
    """Run `python -m COMMAND`, and answer the prompts of pdb."""
    return subprocess.run(
        [sys.executable, "-m", *command.split()],
        input="".join(f"{line}\n" for line in typed),
        cwd=shop.parent,
        env=environment_of(shop),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )


@pytest.mark.parametrize("is_absolute", [True, False])
def test_pdb_stops_in_a_file_of_the_project(shop: Path, is_absolute: bool) -> None:
    typed = [f"b {shop if is_absolute else shop.name}:{line_of('RETURN')}", "c", "p cents + 1", "c"]

    ended = debug(shop, "flowctl run shop:app --local -i inspect=3", *typed)

    assert ended.stdout.count("3334") == 1
    assert ended.returncode == 0


def test_local_run_finds_no_ignored_file_by_the_name_of_its_code(shop: Path) -> None:
    """python-dotenv searches for `.env` in this way."""
    shop.with_name(".gitignore").write_text(".env\n")
    shop.with_name(".env").write_text("MODE=live\n")
    with shop.open("a") as file:
        file.write(
            "\n@app.task\ndef look(n: int) -> str:\n    import pathlib, sys\n"
            "    code = pathlib.Path(sys._getframe().f_code.co_filename)\n"
            "    return f'has .env: {code.with_name(\".env\").exists()}'\n"
        )

    ended = debug(shop, "flowctl run shop:app --local -i look=1")

    assert "has .env: False" in ended.stdout


def test_try_says_that_it_skips_a_breakpoint(shop: Path) -> None:
    ended = debug(shop, "flowctl try shop:app -i inspect=3")

    assert "breakpoint() is skipped here" in ended.stdout
    assert ended.returncode == 0


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("flowctl run shop:app --local --pdb -i charge=1", 130),
        ("pytest -s --pdb --deselect test_shop.py::test_price", pytest.ExitCode.INTERRUPTED),
    ],
)
def test_quitting_ends_the_run_although_the_task_catches_exceptions(
    shop: Path, command: str, code: int
) -> None:
    ended = debug(shop, command, "q", "y")  # Python 3.14 asks

    assert ended.stdout.count("CHARGED") == ended.stdout.count("(Pdb)") == 1, ended.stdout
    assert "MAILED" not in ended.stdout
    assert ended.returncode == code


def test_after_a_failure_continue_retries_and_quit_ends_the_run(shop: Path) -> None:
    ended = debug(shop, "flowctl run shop:app --local --pdb -i mail=3", "c", "p cents", "q")

    assert ended.stdout.count("MAILED") == 2, ended.stdout
    assert "3333" in ended.stdout
    assert "stopped in the debugger" in ended.stdout
    assert ended.returncode == 1


def test_the_limits_and_retries_of_celery_respect_a_prompt(shop: Path) -> None:
    shop.with_name("slow.py").write_text(CELERY)
    recipe = {
        "network": "slow",
        "processors": {
            "tasks": {"source": {"project": ".", "celery": "slow"}, "sockets": {"report": "report"}}
        },
    }
    shop.with_name("slow.yaml").write_text(json.dumps(recipe))
    command = "flowctl run slow.yaml --local -i report=1 -i report=2 -i report=3"

    ended = debug(shop, command, "time.sleep(2)", "c", "q", "y")

    assert ended.stdout.count("(Pdb)") == 3, ended.stdout
    assert "TimeLimitExceeded" not in ended.stdout
    assert ended.returncode == 130


def test_pdb_of_pytest_opens_in_the_task_or_step_below_the_test(shop: Path) -> None:
    typed = ["p cents + 1", "where", "c"]

    tests = "test_shop.py::test_stock test_shop.py::test_order"
    ended = debug(shop, f"pytest --pdb --tb=no {tests}", *typed, *typed)

    assert "(Pdb) 3334" in ended.stdout
    assert ")test_stock()" in ended.stdout
    assert "(Pdb) 4445" in ended.stdout


@pytest.mark.parametrize(
    ("command", "seconds"),
    [
        ("pytest -k test_price", 2.5),
        ("flowctl run shop:app --local -i price=3", 2.5),
        ("flowctl try shop:app -i price=3 --timeout 2s", 7.5),  # beyond its grace period
    ],
)
def test_an_editor_stops_in_the_real_file_for_longer_than_the_limits(
    shop: Path, command: str, seconds: float
) -> None:
    with Editor(shop, line_of("LINE")) as editor:
        editor.launch(*command.split(), environment=environment_of(shop))
        stop = editor.wait_for_stop()
        assert stop.frame["source"]["path"] == str(shop)
        assert stop.value_of("cents") == "3333"

        time.sleep(seconds)  # the user thinks
        stop.resume()

        assert editor.wait_for_exit() == 0, editor.output
