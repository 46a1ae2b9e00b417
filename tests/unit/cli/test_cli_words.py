"""Changes, events, locks and queues name the app and its tasks; documents keep the stored words."""

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from flowctl.cli.commands.events import event_lines
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import Task
from flowctl.services.cluster import locks
from flowctl.services.records import stream
from tests.support.command import Command
from tests.support.screen import home

_OF_RECIPES = re.compile(r"\b(network|socket|plug)s?\b", re.IGNORECASE)


def app(name: str, *tasks: str) -> dict[str, Any]:
    """Return the recipe of an App, whose processors are typed."""
    code = "".join(f"def {task}(number: int) -> int: return number\n" for task in tasks)
    processor = {"typed": True, "source": {"code": code}, "sockets": {task: {} for task in tasks}}
    return {"network": name, "processors": {"tasks": processor}}


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """The app `orders`, and the app `billing`, which is locked by Ana."""
    with home(tmp_path / "home") as made:
        made.apply(app("orders", "price", "charge"))
        made.apply(app("billing", "invoice"))
        ana = Author(who="ana@host", interface="cli", command="flowctl lock app billing")
        locks.lock(replace(made.control, author=ana), "network", "billing")
    return Command(tmp_path / "home")


def answer(flowctl: Command, line: str) -> str:
    """Return the output of a command, which must not have the words of recipes."""
    done = flowctl(*line.split())
    text = done.out + done.err
    assert not _OF_RECIPES.search(text), text
    return text


def test_tasks_of_one_name_in_two_apps_are_both_listed(tmp_path: Path) -> None:
    with home(tmp_path) as made:
        for name in ("billing", "orders"):
            made.apply(app(name, "price"))
            task = Task(name="price", processor="tasks", module="m")
            made.control.store.flows.save_tasks(name, "tasks", [task])

    lines = answer(Command(tmp_path), "ls tasks").splitlines()

    assert [line.split()[:2] for line in lines[1:]] == [["price", "billing"], ["price", "orders"]]


def test_tasks_that_no_worker_has_loaded_are_not_called_missing(flowctl: Command) -> None:
    assert "no worker has loaded the code of a task" in answer(flowctl, "ls tasks")
    assert "no worker has loaded the code of task price" in answer(flowctl, "show task price")
    assert 'task "cost" not found' in answer(flowctl, "show task cost")


@pytest.mark.slow
def test_changes_and_events(flowctl: Command) -> None:
    flowctl.ok("pause", "price")
    (change, *_) = flowctl.ok("history", "-o", "json").json["items"]
    assert change["result"] == "socket tasks.price running > paused"
    for line in ("history", "ls changes", f"history {change['id']}", "undo"):
        assert "task tasks.price running > paused" in answer(flowctl, line), line
    flowctl.ok("apply", "-", "-y", stdin=json.dumps(app("mail", "send")))
    assert "app mail added" in answer(flowctl, "versions mail")
    assert re.search(r"app +orders +added", answer(flowctl, "events"))
    assert re.search(r"task +tasks.price +paused", answer(flowctl, "events task price"))
    events = flowctl.ok("events", "task", "price", "-o", "json").json["items"]
    assert {event["kind"] for event in events} == {"socket"}


@pytest.mark.slow
def test_locks(flowctl: Command) -> None:
    assert "app orders locked" in answer(flowctl, "lock app orders")
    assert "app orders unlocked" in answer(flowctl, "unlock app orders")
    for line in ("scale billing/tasks=3", "why invoice"):
        text = answer(flowctl, line)
        assert "app billing is locked by ana@host" in text
        assert "flowctl unlock app billing" in text


@pytest.mark.slow
def test_queues_and_tasks(flowctl: Command) -> None:
    flowctl.ok("send", "price", "3")
    assert "BODY" in answer(flowctl, "queue peek price")
    assert "plug" in flowctl.ok("queue", "peek", "price", "-o", "json").json["items"][0]
    assert re.search(r"orders.tasks.price +task ", answer(flowctl, "ls queues"))
    assert re.search(r"role: +task", answer(flowctl, "show queue price"))
    assert "FUNCTION" in answer(flowctl, "show app orders")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("ls app orders", "app::orders"),
        ("ls app orders", "task::tasks.price"),
        ("tree", " task "),
        ("tree orders", " app "),
        ("tree app/orders --users", "nothing uses an app"),
        ("tree nothing", 'app "nothing" not found'),
        ("top processors", "APP"),
        ("delete processor orders/tasks", "- task tasks.price"),
        ("copy app orders billing", 'app "billing" exists'),
        ("show task tasks.price", "no worker has loaded the code"),
        ("token add web --role caller", "add --task APP/TASK"),
        ("whoami", "all rights"),
    ],
)
def test_answer(flowctl: Command, line: str, expected: str) -> None:
    assert expected in answer(flowctl, line)


@pytest.mark.slow
def test_typing_mistakes(flowctl: Command) -> None:
    for line in ("pause app order", "lock app order", "export order", "send order/price 1"):
        assert 'app "order" not found (did you mean "orders"?)' in answer(flowctl, line), line
    for verb in ("pause", "why", "errors", "logs"):
        assert 'did you mean "price"?' in answer(flowctl, f"{verb} prise"), verb


@pytest.mark.slow
def test_versions(flowctl: Command) -> None:
    flowctl.ok("apply", "-", "-y", stdin=json.dumps(app("mail", "send")))
    flowctl.ok("apply", "-", "-y", stdin=json.dumps(app("mail", "send", "bounce")))
    for line in ("diff mail@0", "show version mail@1"):
        assert re.search(r"app/mail.*\+app: mail.*\+tasks:", answer(flowctl, line), re.DOTALL)
    assert "source, tasks" in answer(flowctl, "events")
    assert "sockets:" in flowctl.ok("export", "mail").out


def test_tokens(flowctl: Command) -> None:
    flowctl.ok("token", "add", "web", "--task", "price")
    assert re.search("APPS.*TASKS", answer(flowctl, "token ls"))


def test_followed_events_on_a_terminal(tmp_path: Path) -> None:
    with home(tmp_path / "home") as made:
        made.apply(app("orders", "price"))
        made.apply(app("orders", "price", "charge"))
        (newest, _), _ = stream.newest(made.control, stream.EventFilter(), 50)
        text = "".join(event_lines(made.control, (document for _, document in newest)))
    assert "app orders  added" in text
    assert not _OF_RECIPES.search(text), text


@pytest.mark.slow
def test_whole_app(flowctl: Command) -> None:
    flowctl.ok("stop", "app", "orders")
    assert "try: flowctl start app orders" in answer(flowctl, "pause app orders")
    assert "app orders renamed to shop" in answer(flowctl, "rename app orders shop")
