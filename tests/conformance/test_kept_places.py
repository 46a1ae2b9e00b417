"""Limits that cover the composition which a task returns, on both databases."""

import io
from collections.abc import Callable
from typing import Any

import pytest
from msgspec import structs

from flowctl import App, Composition, Failure, LocalFlow, parallel
from flowctl.features.backup.services import backups
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.networks.limits import PartitionLimit
from flowctl.services.networks import renaming
from flowctl.services.repairs import removed_failures
from flowctl.services.waits import waits
from tests.apps.scoped_app import flow, retry  # noqa: F401 - a fixture

app = App("orders")
review = app.approval("review", str)
SHARED = {"by": "customer", "concurrency": 1, "name": "customer"}
SOCKET = "orders.tasks.order"

PLANS: dict[str, Callable[[], Any]] = {}
"""What an order returns, by its name; by default an approval with that name."""
BROKEN: set[str] = set()
RAN: list[str] = []


@app.task(limit={**SHARED, "covers": "composition"})
def order(customer: str, name: str) -> Composition[Any]:
    return PLANS[name]() if name in PLANS else review.s(name)


@app.task(limit={"by": "customer", "concurrency": 2, "covers": "composition"})
def pair(customer: str, name: str) -> Composition[Any]:
    return PLANS[name]() if name in PLANS else review.s(name)


@app.task(limit={"concurrency": 1})
def uncovered(name: str) -> Composition[str]:
    return review.s(name)


@app.task
def part(name: str) -> Composition[Any]:
    return PLANS[name]()


@app.task
def work(name: str) -> str:
    RAN.append(name)
    if name in BROKEN:
        raise ValueError(name)
    return name


@app.task(limit=SHARED)
def charge(customer: str) -> str:
    RAN.append(f"charge {customer}")
    return customer


@pytest.fixture
def shop(flow: LocalFlow) -> LocalFlow:  # noqa: F811
    for collection in (PLANS, BROKEN, RAN):
        collection.clear()
    flow.load(app)
    return flow


def undecided(shop: LocalFlow) -> list[str]:
    """The orders that wait for a person."""
    shop.resume()
    return sorted(approval.value for approval in shop.approvals(review))


def approval_of(shop: LocalFlow, name: str) -> Any:
    (approval,) = [approval for approval in shop.approvals(review) if approval.value == name]
    return approval


def failed_at(shop: LocalFlow, task: str) -> list[Any]:
    which = CallFilter(network="orders", socket=f"tasks.{task}", status=("failed",))
    return shop._control.store.traffic.calls.page(which)[0]


def fail_first(shop: LocalFlow, plan: Callable[[], Any] = lambda: work.s("x")) -> tuple[Any, Any]:
    """Send two orders of a customer; the first fails at a step."""
    PLANS["first"] = plan
    BROKEN.update("xy")
    handles = order.send("ann", "first"), order.send("ann", "next")
    assert undecided(shop) == []
    return handles


def test_orders_of_a_customer_run_one_after_the_other(shop: LocalFlow) -> None:
    PLANS["a2"] = lambda: work.map([])  # it ends in the commit that starts it
    for customer, name in (("ann", "a1"), ("ann", "a2"), ("ann", "a3"), ("bob", "b1")):
        order.send(customer, name)
    charge.send("ann")
    assert (undecided(shop), RAN) == (["a1", "b1"], [])
    approval_of(shop, "a1").approve()
    assert (undecided(shop), RAN) == (["a3", "b1"], [])
    approval_of(shop, "a3").approve()
    assert (undecided(shop), RAN) == (["b1"], ["charge ann"])


def test_other_limits_do_not_cover_the_composition(shop: LocalFlow) -> None:
    uncovered.send_many(["a", "b"])
    assert undecided(shop) == ["a", "b"]


@pytest.mark.slow
@pytest.mark.parametrize("end", ["reject", "cancel", "cancel run"])
def test_a_final_end_frees_the_place(shop: LocalFlow, end: str) -> None:
    PLANS["inner"] = lambda: review.s("first")
    PLANS["first"] = lambda: part.s("inner") | work
    first = order.send("ann", "first")
    order.send("ann", "next")
    assert undecided(shop) == ["first"]
    if end == "reject":
        approval_of(shop, "first").reject()
    else:
        first.cancel(run=end == "cancel run")
    assert (undecided(shop), RAN) == (["next"], [])


def test_a_cancelled_run_keeps_its_place_until_its_steps_have_ended(shop: LocalFlow) -> None:
    first = order.send("ann", "first")
    order.send("ann", "next")
    assert undecided(shop) == ["first"]
    traffic = shop._control.store.traffic
    traffic.cancels.cancel_run(first.id)
    sockets = {SOCKET: shop._control.store.flows.socket("tasks.order", "orders").spec}
    assert traffic.partitions.take(sockets, "worker", [([SOCKET], 1)]).calls == []
    assert undecided(shop) == ["next"]


def test_a_failed_order_keeps_its_place_until_its_retry_has_ended(shop: LocalFlow) -> None:
    PLANS["inner"] = lambda: work.s("x")
    first, second = fail_first(shop, lambda: part.s("inner") | review)
    reason = f"the limit, until the failed composition {first.id} is retried or removed"
    assert [wait.awaited for wait in waits.list_waits(shop._control, "orders")] == [reason]
    assert reason in second.trace().waits[second.id]
    PLANS["outer"] = lambda: order.s("ann", "last")
    outer = part.send("outer")
    assert undecided(shop) == []
    assert reason in shop._control.store.traffic.runs.state(outer.id).reason
    BROKEN.clear()
    retry(shop)
    assert undecided(shop) == ["x"]
    approval_of(shop, "x").approve()
    assert undecided(shop) == ["next"]


def test_the_place_is_free_when_all_failed_steps_are_given_up(shop: LocalFlow) -> None:
    fail_first(shop, lambda: work.map(["x", "y"]))
    one, other = failed_at(shop, "work")
    removed_failures.remove(shop._control, [one])
    assert undecided(shop) == []
    removed_failures.remove(shop._control, [other])
    assert undecided(shop) == ["next"]


@pytest.mark.slow
@pytest.mark.parametrize("end", ["errors rm", "cancel run", "retention"])
def test_a_failed_order_can_be_ended(shop: LocalFlow, end: str) -> None:
    first, _ = fail_first(shop)
    traffic = shop._control.store.traffic
    if end == "errors rm":
        removed_failures.remove(shop._control, [traffic.calls.get(first.id)])
    elif end == "cancel run":
        traffic.cancels.cancel_run(first.id)
    else:
        traffic.calls.delete(CallFilter(run_id=first.id))
    assert undecided(shop) == ["next"]


@pytest.mark.slow
def test_an_order_that_is_omitted_or_closed_from_outside_frees_its_place(shop: LocalFlow) -> None:
    PLANS["broken"] = lambda: work.s("x")
    PLANS["omitting"] = lambda: part.map(["one"], on_failure="omit")
    PLANS["one"] = lambda: order.s("ann", "broken")
    PLANS["closed"] = lambda: parallel(order.s("ann", "broken"), review.s("beside"))
    BROKEN.add("x")
    part.send("omitting")
    part.send("closed")
    order.send("ann", "next")
    assert (undecided(shop), RAN) == (["beside"], ["x", "x"])
    approval_of(shop, "beside").reject()
    assert undecided(shop) == ["next"]


@pytest.mark.slow
@pytest.mark.parametrize("customers", ["ann ann ann ann", "eve ann ann ann"])
def test_a_loop_keeps_its_place_through_all_rounds(shop: LocalFlow, customers: str) -> None:
    first, *later = customers.split()
    for number, customer in enumerate(later):
        PLANS[f"round {number}"] = lambda n=number, c=customer: order.s(c, f"round {n + 1}")
    order.send(first, "round 0")
    assert undecided(shop) == ["round 3"]
    order.send("ann", "next")
    assert undecided(shop) == ["round 3"]
    approval_of(shop, "round 3").approve()
    assert undecided(shop) == ["next"]


@pytest.mark.slow
def test_steps_share_the_place_of_their_composition_one_at_a_time(shop: LocalFlow) -> None:
    PLANS["inner"] = lambda: charge.s("ann") | review
    PLANS["first"] = lambda: parallel(order.s("ann", "inner"), order.s("ann", "other"))
    order.send("ann", "first")
    order.send("ann", "next")
    for name in ("ann", "other"):
        assert undecided(shop) == [name]
        approval_of(shop, name).approve()
    assert (undecided(shop), RAN) == (["next"], ["charge ann"])


@pytest.mark.slow
def test_shared_places_do_not_exceed_a_higher_concurrency(shop: LocalFlow) -> None:
    PLANS["first"] = lambda: parallel(pair.s("ann", "a"), pair.s("ann", "b"))
    for name in ("first", "second", "third"):
        pair.send("ann", name)
    assert undecided(shop) == ["a", "second"]


@pytest.mark.slow
def test_other_branches_of_the_run_do_not_share_the_place(shop: LocalFlow) -> None:
    PLANS["both"] = lambda: parallel(order.s("ann", "a"), work.s("b") | part)
    PLANS["b"] = lambda: order.s("ann", "c")
    part.send("both")
    assert undecided(shop) == ["a"]


@pytest.mark.parametrize("limit", [PartitionLimit(by="customer", concurrency=2), None])
@pytest.mark.slow
def test_waiting_calls_follow_a_changed_limit(shop: LocalFlow, limit: Any) -> None:
    for name in ("first", "second", "third"):
        order.send("ann", name)
    assert undecided(shop) == ["first"]
    store = shop._control.store
    spec = structs.replace(store.flows.socket("tasks.order", "orders").spec, limit=limit)
    store.traffic.partitions.apply_changes([SOCKET])
    taken = store.traffic.partitions.take({SOCKET: spec}, "worker", [([SOCKET], 9)])
    assert len(taken.calls) == (1 if limit else 2)


@pytest.mark.slow
def test_a_removed_socket_keeps_the_place_and_a_purge_frees_it(shop: LocalFlow) -> None:
    order.send("ann", "first")
    assert undecided(shop) == ["first"]
    store = shop._control.store
    store.traffic.held.tidy_missing(SOCKET, is_renamed=True)
    order.send("ann", "next")
    assert undecided(shop) == ["first"]
    sockets = {SOCKET: store.flows.socket("tasks.order", "orders").spec}
    store.flows.delete_network("orders", purge=True)
    assert len(store.traffic.partitions.take(sockets, "worker", [([SOCKET], 1)]).calls) == 1


@pytest.mark.slow
def test_a_restored_backup_has_the_kept_and_the_inner_places(shop: LocalFlow) -> None:
    PLANS["outer"] = lambda: parallel(order.s("bob", "b1"), order.s("bob", "b2"))
    fail_first(shop)
    order.send("bob", "outer")
    order.send("bob", "last")
    user = shop._control.for_user("cli", "flowctl")
    file = io.BytesIO()
    backups.write(user, file.write, print)
    file.seek(0)
    backups.restore(user, file, "backup", replace=True, report=print)
    for name in ("b1", "b2"):
        assert undecided(shop) == [name]
        approval_of(shop, name).approve()
    assert undecided(shop) == ["last"]
    BROKEN.clear()
    retry(shop)
    assert undecided(shop) == ["last", "next"]


@pytest.mark.slow
@pytest.mark.parametrize("task", [order, pair], ids=["shared", "own"])
@pytest.mark.parametrize("renamed", ["orders.jobs", "sales.tasks"])
def test_a_place_is_kept_under_a_new_name(shop: LocalFlow, task: Any, renamed: str) -> None:
    first, *_ = [task.send("ann", name) for name in ("a", "b", "c")]
    user = shop._control.for_user("cli", "flowctl")
    network, processor = renamed.split(".")
    if network == "orders":
        renaming.rename_processor(user, "orders/tasks", processor, force=True)
    else:
        renaming.rename_network(user, "orders", network, force=True)
    store = user.store
    socket = store.flows.socket(f"{processor}.{task.name}", network)

    def taken() -> int:
        rooms = [([socket.queue], 9)]
        return len(store.traffic.partitions.take({socket.queue: socket.spec}, "w", rooms).calls)

    store.traffic.partitions.apply_changes([socket.queue])
    assert taken() == 0
    store.traffic.cancels.cancel_canvas(first.id)
    store.traffic.dropped_steps.end(first.id, [(0,)])
    assert taken() == 1


@app.task
def clean_up(failure: Failure | None) -> Composition[str]:
    return review.s("clean-up")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state_url", "end"),
    [
        ("sqlite", "deadline"),  # on Postgres, it follows the clock of the server
        ("sqlite", "cancel run"),
        ("sqlite", "failure"),
        ("postgres", "cancel run"),
        ("postgres", "failure"),
    ],
    indirect=["state_url"],
)
def test_the_place_is_free_after_the_handlers(shop: LocalFlow, end: str) -> None:
    BROKEN.add("first")
    PLANS["first"] = lambda: (review.s("first") | work).options(deadline="1h").always(clean_up)
    first = order.send("ann", "first")
    order.send("ann", "next")
    assert undecided(shop) == ["first"]
    if end == "deadline":
        shop.advance("2h")
    elif end == "failure":
        approval_of(shop, "first").approve()
    else:
        first.cancel(run=True)
    assert undecided(shop) == ["clean-up"]
    approval_of(shop, "clean-up").approve()
    assert undecided(shop) == ["next"]


@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
@pytest.mark.slow
def test_a_deadline_frees_the_place(shop: LocalFlow) -> None:
    PLANS["first"] = lambda: work.options(delay="3h").s("late").options(deadline="1h")
    order.send("ann", "first")
    order.send("ann", "next")
    assert undecided(shop) == []
    shop.advance("2h")
    assert (undecided(shop), RAN) == (["next"], [])
