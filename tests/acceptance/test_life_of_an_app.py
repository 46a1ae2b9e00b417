"""From the first plan to the deletion, the user of an App reads no word of recipes."""

import asyncio
import importlib
import re
import sys
import traceback
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import FlowError
from flowctl.tui.app import Cockpit
from flowctl.tui.commands.helping import TABS, help_lines
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.screen import Screen, StillClock

APP = """
from flowctl import App, Composition, Failure

app = App("shop", concurrency=2)
review = app.approval("review", int)

@app.task
def price(count: int) -> int:
    print("pricing", count)
    return 12 // count

@app.task
def total(prices: list[int]) -> int:
    return sum(prices)

@app.task
def refund(failure: Failure) -> int:
    raise failure

@app.task
def order(counts: list[int]) -> Composition[int]:
    return price.map(counts) | total

@app.task
def saga(counts: list[int]) -> Composition[int]:
    return (price.map(counts) | total).catch(refund)

@app.task
def ask(count: int) -> Composition[int]:
    return review.s(count) | price

@app.task
def hurry(count: int) -> Composition[int]:
    return (review.s(count) | price).options(deadline="1s")

@app.task(every="1d")
def report() -> None:
    pass
"""
_OF_RECIPES = re.compile(
    r"\b(network|socket|plug|join|gather|gate|canvas)(s|es|ed)?\b|(pipeline|parallel)\[",
    re.IGNORECASE,
)


class Reader:
    """Enters commands, and keeps each line of output that has a word of recipes."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.found: list[str] = []

    def read(self, source: str, text: str) -> str:
        self.found += [f"{source}: {row}" for row in text.splitlines() if _OF_RECIPES.search(row)]
        return text

    def __call__(self, line: str, *, fails: bool = False) -> str:
        done = self.cluster.invoke(*line.split())
        text = self.read(line, done.stdout + done.stderr)
        if bool(done.returncode) != fails:
            self.found.append(f"{line}: exit code {done.returncode}: {text}")
        return text

    def send(self, line: str) -> str:
        return self(f"send {line}").split()[0]

    def inspect(self, run: str) -> None:
        for command in ("trace", "show run", "show call"):
            self(f"{command} {run}")


def fail(user: Reader) -> str:
    """Let a map and a saga fail, and try each way of repair; return the run of the map."""
    failed = user.send("order [1,0]")
    assert "step 1, item 2 (tasks.price): " in user(f"result {failed} --wait", fails=True)
    undone = user.send("saga [0]")
    user(f"result {undone} --wait", fails=True)
    for run in (failed, undone):
        user.inspect(run)
    for line in ("errors", "errors explain", "ls calls -o wide", "why price", "logs price"):
        user(line)
    user(f"errors show {failed}")
    user(f"errors retry {undone} -y", fails=True)
    user("errors retry --all -y")
    user("replay --ran-by shop/tasks@1 --dry-run")
    user(f"replay {undone} -y")
    return failed


def wait(user: Reader) -> None:
    """Let runs wait for a decision, which is given, refused or too late."""
    late, approved, rejected, cancelled = (
        user.send(f"{task} 3") for task in ("hurry", *["ask"] * 3)
    )
    assert "deadline" in user(f"result {late} --wait", fails=True)
    until(lambda: user("ls approvals").count("review") == 3, "all wait for a decision")
    for line in ("ls runs -o wide", "ls waits", f"trace {approved}", "why review"):
        user(line)
    user(f"approve {approved}")
    user(f"reject {rejected}")
    user(f"cancel --run {cancelled} -y")
    assert user(f"result {approved} --wait") == "4\n"
    for run in (rejected, cancelled):
        user(f"result {run} --wait", fails=True)
    user.inspect(late)
    user(f"errors retry {late} -y", fails=True)


def remove_task(user: Reader, file: Path) -> None:
    """Apply the app without a task for which a call waits."""
    user("pause report")
    user("send report")
    file.write_text(APP[: APP.index('@app.task(every="1d")')])
    user("apply lived:app -y", fails=True)
    user("apply lived:app -y --force")
    for line in ("ls queues", "ls calls", "ls waits"):
        user(line)


def call_from_python(user: Reader) -> None:
    shop = importlib.import_module("lived")
    composition = shop.price.map([1, 0]) | shop.total
    with pytest.raises(FlowError, match="item 2") as raised:
        composition.call()
    user.read("Python", "".join(traceback.format_exception_only(raised.value)))


async def look_at_cockpit(user: Reader, run: str) -> None:
    cockpit = Cockpit(load(user.cluster.env), environ={"TERM": "xterm-256color"}, ticks=False)
    async with cockpit.run_test(size=(160, 40)) as pilot:
        screen = Screen(cockpit, pilot, StillClock())
        await screen.until_shows("all apps")
        main = screen.main_screen
        for view in (*TABS, "apps", "calls", "waits", "history", f"trace call/{run}"):
            previous = main.view
            main.run_command(view)
            await screen.ready()
            assert main.view is not previous, screen.text
            keys = help_lines(main.active(), cockpit.keymap, main.view)
            user.read(f":{view}", "\n".join([screen.text, *(row.text for row in keys)]))


def test_no_output_has_a_word_of_recipes(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "lived.py").write_text(APP)
    user = Reader(start_cluster(request, "embedded"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    request.addfinalizer(lambda: sys.modules.pop("lived", None))
    for name, value in user.cluster.env.items():
        monkeypatch.setenv(name, value)

    user("plan lived:app")
    user("apply lived:app --wait -y")
    assert user("call order [1,2]") == "18\n"
    user("send price|price 1 --delay 1s", fails=True)
    user("schedule fire report")
    failed = fail(user)
    wait(user)
    call_from_python(user)
    for line in ("ls schedules", "ls apps -o wide", "show app shop", "show task order", "graph"):
        user(line)
    remove_task(user, tmp_path / "lived.py")
    for line in ("status", "doctor"):  # their exit codes depend on the machine
        done = user.cluster.invoke(line)
        user.read(line, done.stdout + done.stderr)
    asyncio.run(look_at_cockpit(user, failed))
    for line in ("rename app shop store -y", "events", "history", "delete app store -y --purge"):
        user(line)
    assert not user.found, "\n".join(user.found)
