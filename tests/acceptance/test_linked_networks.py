"""Messages travel from one network into another and back, over both brokers."""

from collections.abc import Iterator

import pytest

from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

COUNT = 200
CODE = (
    STEPS
    + """
def pair(left, right):
    note(left + right)
    return left + right

def brittle(n):
    raise ValueError(n)
"""
)
BY_RUN = {"join": {"by": "run"}}


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, slots=8)


@pytest.fixture(scope="module")
def billing(cluster: Cluster) -> Iterator[Stage]:
    """The network that receives from another one."""
    with stage(cluster, "billing") as made:
        sockets = {"step": "step", "gated": {"task": "gated", "queue": {"max_length": 20}}}
        price = {**made.code_processor(CODE), "sockets": {**sockets, "pair": BY_RUN}}
        made.apply(
            {"price": price, "log": made.code_processor(CODE, "step")}, ["price.step -> log.step"]
        )
        yield made


@pytest.fixture(scope="module")
def shop(cluster: Cluster, billing: Stage) -> Iterator[Stage]:
    """The network that sends, and receives what comes back."""
    with stage(cluster, "shop") as made:
        till = made.code_processor(CODE, "step", "gated", "brittle")
        made.apply(
            {"till": till, "mail": made.code_processor(CODE) | {"sockets": {"pair": BY_RUN}}},
            [
                "till.step -> billing/price.step",
                {"from": "till.step", "to": "billing/price.pair", "argument": "left"},
                {"from": "till.step", "to": "billing/price.pair", "argument": "right"},
                "till.gated -> billing/price.gated",
                "till.brittle !> billing/log.step",
                {"from": "billing/price.pair", "to": "mail.pair", "argument": "left"},
                {"from": "billing/log.step", "to": "mail.pair", "argument": "right"},
            ],
        )
        # Its workers learn about new plugs soon, and the first results must not be earlier.
        cluster.flowctl("restart", "network", "billing", "--wait", "--timeout", f"{TIMEOUT:.0f}s")
        yield made


def test_each_message_runs_once_in_the_other_network(shop: Stage, billing: Stage) -> None:
    """This test is the first: it counts all executions."""
    sent = shop.send("till.step", list(range(COUNT)))
    billing.wait_for_finished("log.step", COUNT)
    pairs = billing.wait_for_finished("price.pair", COUNT)
    assert sum(billing.values([call.id for call in pairs])) == COUNT * (COUNT - 1)
    # price.step and log.step note each number once, and price.pair notes each sum once.
    assert len(billing.executions()) == 3 * COUNT
    assert sum(map(int, billing.executions())) == 2 * COUNT * (COUNT - 1)
    # What comes back is joined by the receiver: the sum of all sums and numbers, each once.
    back = shop.wait_for_finished("mail.pair", COUNT)
    assert sum(shop.values([call.id for call in back])) == 3 * COUNT * (COUNT - 1) // 2
    assert len(shop.executions()) == 2 * COUNT
    (first, *_) = billing.calls("price.step", CallStatus.FINISHED)
    assert first.plug == "till.step-billing.price.step"
    assert first.parent in sent
    trace = shop.command("trace", first.parent)
    for name in ("shop/till.step", "billing/price.step", "billing/log.step", "shop/mail.pair"):
        assert name in trace
    assert "billing/" in shop.command("graph", "shop")


def test_failures_and_full_queues_propagate_across_networks(shop: Stage, billing: Stage) -> None:
    shop.send("till.brittle", [7])
    plug = "till.brittle-error-billing.log.step"

    def failed_calls() -> list[Call]:
        return [
            call for call in billing.calls("log.step", CallStatus.FINISHED) if call.plug == plug
        ]

    (call,) = until(failed_calls, "the failure arrives")
    assert billing.value(call.id)["type"] == "ValueError"
    shop.open_gate()
    sent = shop.send("till.gated", list(range(60)))
    # One call runs, 20 messages fit into the queue, the others wait in the outbox.
    until(lambda: billing.ready("price.gated") >= 20, "the queue of the target is full")

    # Its worker may take one more message, whose place is filled again a moment later.
    def is_shown() -> bool:
        return "the queue is full" in shop.command("ls", "queues", "-n", "billing", "-o", "wide")

    until(is_shown, "the queue is shown as full")
    billing.open_gate()
    billing.wait_for_finished("price.gated", 60)
    assert sorted(map(int, billing.executions()[-60:])) == list(range(60))
    assert len(shop.values(sent)) == 60


def test_linked_network_must_exist_and_cannot_be_deleted(
    cluster: Cluster, shop: Stage, billing: Stage
) -> None:
    done = cluster.invoke("delete", "network", "billing", "-y", "--force")
    assert done.returncode
    assert "plug shop/" in done.stderr
    assert "flowctl delete plug shop/" in done.stderr
    file = shop.write(
        {"till": shop.code_processor(CODE, "step")}, ["till.step -> nowhere/price.step"]
    )
    done = cluster.invoke("apply", str(file), "-y", "--force")  # earlier tests leave waiting work
    assert done.returncode
    assert "nowhere/price.step" in done.stderr
    assert "apply network nowhere first" in done.stderr
