"""The user of an App names its tasks as in the code, and reads app, task, run and call."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

APP = """
from flowctl import App, Composition

app = App("orders", concurrency=2)
review = app.approval("review", int)

@app.task(tags={"order": "number"})
def receive(number: int) -> Composition[int]:
    return review.s(number) | price

@app.task
def price(number: int) -> int:
    print("pricing", number)
    return 12 // number
"""
GATHERING = """
from collections.abc import Iterator
from flowctl import App

app = App("sums")

@app.task
def split(count: int) -> Iterator[int]:
    yield from range(count)

@app.task
def share(number: int) -> int:
    return 12 // number

@app.task
def total(shares: list[int]) -> int:
    return sum(shares)

app.plug(split, share)
app.plug(share, total, gather=split, on_failure="wait")
"""
_OF_RECIPES = re.compile(r"\b(network|socket|plug)s?\b", re.IGNORECASE)


class User:
    """Enters commands, and reads all that they print."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def __call__(self, line: str, code: int = 0) -> str:
        """Return the output of a command, which must not have the words of recipes."""
        done = self.cluster.invoke(*line.split())
        text = done.stdout + done.stderr
        assert done.returncode == code, text
        assert not _OF_RECIPES.search(text), text
        return text


@pytest.fixture(scope="module")
def user(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[User]:
    folder: Path = tmp_path_factory.mktemp("app")
    (folder / "worded.py").write_text(APP)
    cluster = start_cluster(request, "embedded")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        user = User(cluster)
        assert "apply your app first" in user("call price 1", 4)
        assert "app orders (new)" in (plan := user("plan worded:app"))
        assert "+ task tasks.price" in plan
        assert "app orders applied" in user("apply worded:app --wait -y")
        yield user


@pytest.mark.parametrize(
    ("line", "code", "expected"),
    [
        ("call prise 1", 4, 'task "prise" not found (did you mean "price"?)'),
        ("call orders 1", 4, "name one of its tasks: review, price, receive"),
        ("--app order ls runs", 4, 'app "order" not found (did you mean "orders"?)'),
        ("show app order", 4, "try: flowctl ls apps"),
        ("scale price=3", 4, 'price is a task; name its processor, "tasks"'),
        ("scale orders=3", 4, "orders is an app; name one of its processors: approvals, tasks"),
        ("apply worded.py", 2, "add the name of its App, as in worded:app"),
        ("call price|price 4", 0, "4"),
        ("call price []", 2, "try: flowctl show task tasks.price"),
        ("show task tasks.price", 0, "12 // number"),
        ("show task review", 4, "review has no function"),
        ("ls apps", 0, "orders"),
        ("show app orders", 0, "Tasks"),
        ("show task price", 0, "12 // number"),
        ("ls tasks", 0, "price"),
        ("show processor tasks", 0, "app version:"),
        ("wait app orders", 0, "app orders is ready"),
        ("why price", 0, "tasks is running"),
        ("apply worded:app", 0, "app orders: nothing to change"),
    ],
)
def test_answer(user: User, line: str, code: int, expected: str) -> None:
    assert expected in user(line, code)


def test_failed_call_is_found_by_the_name_of_its_task(user: User) -> None:
    assert "ZeroDivisionError" in user("call price 0", 1)
    for line in ("errors price", "errors --task orders/price", "ls calls -s price --app orders"):
        assert re.search(r"\bTASK\b.*tasks\.price.*ZeroDivisionError", user(line), re.DOTALL)
    assert "ZeroDivisionError" not in user("errors receive")
    until(lambda: "pricing 0" in user("logs price"), "the output is in the log")
    assert " APP " in user("status")
    assert "tasks.price" in user("events socket price")
    user("errors rm --task price -y")
    assert "ZeroDivisionError" not in user("errors")


def test_run_is_approved_or_cancelled(user: User) -> None:
    approved = user("send receive 3").strip()
    user("send receive 4")
    until(lambda: user("ls approvals").count("review") == 2, "both wait for a decision")
    assert "approval" in user("find order=3")
    user(f"approve {approved}")
    assert user(f"result {approved} --wait") == "4\n"
    assert "price" in user(f"trace {approved}")
    assert "cancelled" in user("cancel --tag order=4 -y")


def test_caller_sends_by_the_short_name_over_http(user: User) -> None:
    token = user.cluster.flowctl("token", "add", "web", "--task", "price").strip()
    api = Api(user.cluster)
    try:
        assert api("POST", "/v1/networks/orders/sockets/price", token, json=4).json() == 3
        assert api("POST", "/v1/networks/orders/sockets/receive", token, json=4).status_code == 403
    finally:
        api.stop()


def test_task_is_paused_and_app_is_stopped_and_deleted(user: User) -> None:
    assert "tasks.price is paused" in user("pause price --wait")
    call = user("send price 6").strip()
    assert "1 message moved" in user("queue move price price.dead -y")
    user("queue retry price")
    user("resume price")
    assert user(f"result {call} --wait") == "2\n"
    assert "app orders: stop requested" in user("stop app orders --wait")
    assert "app orders deleted" in user("delete app orders -y --purge")


def test_run_waits_in_a_gather(user: User) -> None:
    Path("gathering.py").write_text(GATHERING)
    user.cluster.flowctl("apply", "gathering:app", "--wait", "-y")
    run = user("send split 3 --tag sum=1").strip()
    until(lambda: re.search(r"repair.*\(2 at total", user("ls runs")), "two values are gathered")
    filters = ("--status join", "--status gather", "--waits gather", "--filter status=join")
    listings = [f"ls runs -o wide {option}" for option in filters]
    for line in (*listings, f"show run {run}", "find sum=1", "ls waits"):
        assert re.search(r"  gather(  |$)", user(line), re.MULTILINE), line
    (document,) = json.loads(user.cluster.flowctl("ls", "runs", "-n", "sums", "-o", "json"))[
        "items"
    ]
    assert document["status"] == "join"
