"""Two networks use the same third one as a processor, over both brokers: each receives only its own results."""

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

COUNT = 200
CODE = (
    STEPS
    + """
def take(n):
    if n % 10 == 0:
        raise ValueError(n)
    return n

def double(n):
    return 2 * n

def triple(n):
    time.sleep(0.01)
    return 3 * n

def pair(left, right):
    return left + right

def failed(failure):
    return failure["input"]
"""
)
BILLING = [
    "till.take -> till.double",
    "till.take -> till.triple",
    {"from": "till.double", "to": "till.pair", "argument": "left"},
    {"from": "till.triple", "to": "till.pair", "argument": "right"},
]
PLUGS = ["mail.step -> pay.take", "pay.take -> mail.receipt", "pay.take !> mail.failed"]


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, slots=12)


def till(made: Stage, code: str = CODE) -> dict[str, object]:
    """Return the only processor of `billing`."""
    joined = {"task": "pair", "join": {"by": "run"}}
    sockets = {"take": "take", "double": "double", "triple": "triple", "pair": joined}
    return {**made.code_processor(code), "sockets": sockets, "concurrency": 2}


@pytest.fixture(scope="module")
def networks(cluster: Cluster) -> Iterator[tuple[Stage, Stage, Stage]]:
    """The network that is used, and the two that use it."""
    with ExitStack() as stack:
        billing, *users = [
            stack.enter_context(stage(cluster, name)) for name in ("billing", "shop", "bazaar")
        ]
        billing.apply({"till": till(billing)}, BILLING)
        for user in users:
            mail = {**user.code_processor(CODE, "step", "failed"), "concurrency": 2}
            mail["sockets"]["receipt"] = "step"
            user.apply({"mail": mail, "pay": {"network": "billing"}}, PLUGS)
        yield billing, users[0], users[1]


def test_each_user_gets_its_own_results(networks: tuple[Stage, Stage, Stage]) -> None:
    """With failures, a join, and a worker that is killed in the middle."""
    billing, shop, bazaar = networks
    sent = {shop: range(COUNT), bazaar: range(1000, 1000 + COUNT)}
    ids = {user: user.send("mail.step", list(numbers)) for user, numbers in sent.items()}
    until(lambda: len(shop.calls("mail.receipt", CallStatus.FINISHED)) > 5, "first results")
    os.kill(shop.pid("pay-till"), signal.SIGKILL)
    for user, numbers in sent.items():
        good = [n for n in numbers if n % 10]
        back = user.wait_for_finished("mail.receipt", len(good))
        assert sorted(user.values([call.id for call in back])) == [5 * n for n in good]
        failed = user.wait_for_finished("mail.failed", COUNT // 10)
        assert sorted(user.values([call.id for call in failed])) == list(numbers)[::10]
        # The whole way of a value is one run.
        assert {call.run_id for call in (*back, *failed)} == set(ids[user])
    assert not billing.calls("till.take")
    trace = shop.command("trace", ids[shop][1])
    for socket in ("mail.step", "pay-till.take", "pay-till.pair", "mail.receipt"):
        assert socket in trace


def test_call_returns_the_network_output(networks: tuple[Stage, Stage, Stage]) -> None:
    _, shop, _ = networks
    assert shop.command("call", "pay.take", "7").strip() == "35"
    done = shop.cluster.invoke("-n", "shop", "call", "pay.take", "10")
    assert done.returncode
    assert "ValueError" in done.stderr


def test_embedded_network_appears_as_one_processor(networks: tuple[Stage, Stage, Stage]) -> None:
    _, shop, _ = networks
    graph = shop.command("graph", "shop")
    assert "pay" in graph
    assert "billing/" in graph
    assert "pay-till" not in graph
    recipe = shop.command("export", "shop")
    assert "pay: {network: billing}" in recipe or "pay:\n    network: billing" in recipe
    assert "pay-till" not in recipe
    listed = shop.command("ls", "processors", "-o", "csv")
    assert "network billing" in listed
    shop.command("pause", "pay", "--wait")
    assert shop.control.store.flows.processor("pay-till", "shop").requested_status == "paused"
    shop.command("resume", "pay", "--wait")
    assert "pay-till" in shop.command("why", "pay")
    done = shop.cluster.invoke("-n", "shop", "scale", "pay=2")
    assert done.returncode
    assert "flowctl scale shop/pay-till=N" in done.stderr


def test_copies_follow_their_network(networks: tuple[Stage, Stage, Stage]) -> None:
    """This test is the last: it changes the results."""
    billing, shop, bazaar = networks
    changed = CODE.replace("return left + right", "return -left - right")
    billing.apply({"till": till(billing, changed)}, BILLING)
    for user in (shop, bazaar):
        until(
            lambda user=user: user.command("call", "pay.take", "7").strip() == "-35",
            f"{user.name} uses the new code",
        )
    done = shop.cluster.invoke("delete", "network", "billing", "-y", "--force")
    assert done.returncode
    assert "bazaar uses it as a processor" in done.stderr
