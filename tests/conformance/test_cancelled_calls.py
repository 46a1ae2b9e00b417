"""One function says whether a call will still run, and its readers agree with the workers."""

from collections.abc import Callable, Collection
from typing import Any

import pytest
from msgspec import structs

from flowctl import App, Composition, Failure, LocalFlow, parallel
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.messages import Message
from flowctl.model.calls.runs import RunStatus
from flowctl.model.ids import alone
from flowctl.model.states import CallStatus, Desired
from flowctl.services.calls import calls, cancellations, run_states
from flowctl.services.control import Control
from flowctl.services.queues import queues, unrun_calls
from flowctl.services.repairs import failed_calls, remedies, retry_checks
from flowctl.services.runs import run_cancellations
from flowctl.state.calls.dropped import drop
from flowctl.state.db.drivers import Mode
from flowctl.state.db.rows import delete
from flowctl.state.db.traffic_tables import CallRow
from tests.apps.scoped_app import flow, retry  # noqa: F401 - a fixture
from tests.unit.client.test_open_steps import request

app = App("orders")
review = app.approval("review", str)

BROKEN: set[str] = set()
RAN: list[str] = []
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)


@app.task
def work(name: str) -> str:
    RAN.append(name)
    if name in BROKEN:
        raise ValueError(name)
    return name


def send_later(name: str, **options: Any) -> None:
    work.options(delay="1h", **options).send(name)


@app.task
def relay(name: str) -> None:
    send_later(f"sent by {name}")


@app.task
def tidy(failure: Failure | None, name: str) -> Composition[Any]:
    send_later(f"sent by {name}")
    relay.send(f"the send of {name}")
    return work.options(delay="1h").s(f"step of {name}")


@app.task
def apologize(failure: Failure | None) -> None:
    send_later("mail", key="sorry")


@app.task
def inner(name: str) -> Composition[Any]:
    return work.options(delay="1h").s(f"step of {name}").always(tidy, f"handler of {name}")


@app.task
def everything() -> Composition[Any]:
    """A run with a delayed call in each kind of place, some after a handler that has run."""
    send_later("sent")
    send_later("separate", separate=True)
    done = work.s("done").always(tidy, "early handler")
    return parallel(work.options(delay="1h").s("step"), inner.s("inner"), done, review.s("open"))


@app.task
def guarded() -> Composition[str]:
    return review.s("open").always(apologize).always(apologize)


@app.task(limit={"concurrency": 1, "covers": "composition"})
def order(name: str) -> Composition[str]:
    return review.s(name) | work


@pytest.fixture
def shop(flow: LocalFlow) -> LocalFlow:  # noqa: F811
    BROKEN.clear()
    RAN.clear()
    flow.load(app)
    return flow


def end_delays(shop: LocalFlow) -> None:
    """Make all timers due; those on Postgres follow the clock of the server."""
    database = shop._control.store.flows.database
    database.run(lambda: database.execute("UPDATE timer SET due_at = 0"), Mode.WRITE)
    shop.advance("2h")


def cancel_call(task: str, value: str = "") -> Callable[[Control, Any], object]:
    def cancel(control: Control, handle: Any) -> None:
        delayed = delayed_calls(control)
        composing = (call for call in handle.trace() if call.socket.endswith(task))
        cancellations.cancel(control, delayed[value].id if value else next(composing).id)

    return cancel


def delayed_calls(control: Control) -> dict[str, Any]:
    """Return the delayed messages of `work` by their inputs."""
    messages = queues.all_messages(control, "orders.tasks.work")
    return {message.body.decode().split('"')[-2]: message for message in messages}


def find_cancelled(control: Control, messages: Collection[Message]) -> set[str]:
    """Ask by the messages, and require the same answer by the records and by the IDs."""
    find = control.store.traffic.cancels.find_cancelled
    cancelled = set(find([Cancellable.of_message(sent, Recipient("orders")) for sent in messages]))
    records = control.store.traffic.calls.find([message.id for message in messages])
    expected = cancelled & {call.id for call in records}
    assert set(find([Cancellable.of_record(call) for call in records])) == expected
    assert set(find([Cancellable(call.id) for call in records], confirmed=True)) == expected
    return cancelled


CANCELLATIONS = {
    "nothing": lambda control, handle: None,
    "run": lambda control, handle: run_cancellations.cancel_run(control, handle.id),
    "composition": cancel_call("everything"),
    "inner composition": cancel_call("inner"),
    "step": cancel_call("work", "step"),
    "send": cancel_call("work", "sent"),
    "send of a handler": cancel_call("work", "sent by early handler"),
    "rejection": lambda control, handle: handle.reject(),
}


@pytest.mark.slow
@pytest.mark.parametrize("cancellation", CANCELLATIONS)
def test_workers_run_exactly_the_calls_that_are_not_found_cancelled(
    shop: LocalFlow, cancellation: str
) -> None:
    control = shop._control
    handle = everything.send()
    messages = delayed_calls(control)
    assert len(messages) == 7
    CANCELLATIONS[cancellation](control, handle)
    at_once = find_cancelled(control, messages.values())
    assert bool(at_once) == (cancellation != "nothing")
    shop.advance("1m")
    cancelled = find_cancelled(control, messages.values())
    # The end of a cancelled step closes the other branches.
    assert at_once < cancelled if cancellation == "step" else at_once == cancelled
    end_delays(shop)
    assert {message.id for name, message in messages.items() if name not in RAN} == cancelled


@pytest.mark.slow
def test_a_long_listing_finds_the_same_cancelled_calls(shop: LocalFlow) -> None:
    control = shop._control
    handle = everything.send()
    messages = delayed_calls(control).values()
    run_cancellations.cancel_run(control, handle.id)
    calls = [Cancellable.of_message(sent, Recipient("orders")) for sent in messages]
    calls += [Cancellable(f"{n:032x}", Recipient("orders"), f"{n:032x}") for n in range(2_500)]
    found = control.store.traffic.cancels.find_cancelled(calls)
    assert set(found) == find_cancelled(control, messages) != set()


@pytest.mark.slow
@pytest.mark.parametrize("has_records", [True, False])
def test_a_key_protects_what_handlers_send_after_the_cancellation_of_their_run(
    shop: LocalFlow, has_records: bool
) -> None:
    handle = guarded.send()
    handle.cancel(run=True)
    shop.advance("1m")
    if not has_records:  # as with `track: none`
        handlers = [call.id for call in handle.trace() if call.is_handler]
        database = shop._control.store.flows.database
        database.run(lambda: delete(database, CallRow, CallRow.id.in_(handlers)), Mode.WRITE)
    send_later("mail", key="sorry")
    end_delays(shop)
    assert RAN == ["mail"]


@pytest.mark.slow
@on_sqlite
@pytest.mark.parametrize("has_letter", [True, False])
def test_the_failed_send_of_a_handler_can_be_retried_in_a_cancelled_run(
    shop: LocalFlow, has_letter: bool
) -> None:
    BROKEN.add("mail")
    guarded.send().cancel(run=True)
    end_delays(shop)
    shop.failures()
    control = shop._control
    failed = failed_calls.failures(control, failed_calls.Choice())
    assert retry_checks.by_cancelled_run(control, failed) == (failed, [])
    if not has_letter:
        control.store.traffic.parked.clear("orders.tasks.work.dead")
    BROKEN.clear()
    retry(shop)
    assert RAN == ["mail", "mail"]


def test_a_composition_that_starts_before_the_request_is_stored_is_cancelled(
    shop: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    handle = order.send("first")
    running = structs.replace(handle.call, status=CallStatus.RUNNING)
    with monkeypatch.context() as patch:
        patch.setattr(calls, "find", lambda *_: running)
        gone = cancellations.cancel(shop._control, handle.id)
    assert gone.call.status is CallStatus.CANCELLED
    shop.advance("1m")
    assert not shop.approvals(review)


def wish_too_late(shop: LocalFlow, call: Call) -> None:
    """Store the key of a request that the function of this call has overtaken."""
    database = shop._control.store.flows.database
    database.run(lambda: drop(database, [alone(call.id)]), Mode.WRITE)


@pytest.mark.parametrize("is_tagged", [False, True])
@pytest.mark.slow
def test_a_composition_that_starts_after_the_request_is_stored_is_cancelled(
    shop: LocalFlow, is_tagged: bool
) -> None:
    handle = order.send("first")
    wish_too_late(shop, handle.call)
    tagged = Cancelled(run_id=handle.id, calls=1, values=0, canvases=0, only=(handle.id,))
    silent = cancellations.await_workers(shop._control, [tagged if is_tagged else handle.id])
    assert cancellations.outcome(shop._control, handle.id, silent).call.status == "cancelled"
    shop.advance("1m")
    assert not shop.approvals(review)


@pytest.mark.slow
def test_a_wish_that_came_too_late_neither_frees_a_limit_nor_forbids_a_retry(
    shop: LocalFlow,
) -> None:
    BROKEN.add("first")
    first = order.send("first")
    wish_too_late(shop, first.call)
    order.send("second")
    first.approve()
    shop.advance("1m")
    shop.failures()
    assert not shop.approvals(review)
    assert retry_checks.by_cancelled_run(shop._control, [first.call])[1] == []
    BROKEN.clear()
    retry(shop)
    assert first.result() == "first"
    assert [approval.value for approval in shop.approvals(review)] == ["second"]


@pytest.mark.slow
@on_sqlite
@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_cancelled_run_waits_for_a_handler_whose_task_was_removed(
    shop: LocalFlow, is_given_up: bool
) -> None:
    control, queue = shop._control, "orders.tasks.apologize"
    handle = review.s("open").always(apologize).send()
    request(shop, "tasks.apologize", Desired.PAUSED, "orders")
    handle.cancel(run=True)
    shop.advance("1m")
    (handler,) = queues.all_messages(control, queue)
    unrun_calls.end_waiting(control, queue, [[handler]])
    assert not run_states.read(control, handle.id).has_ended
    assert remedies.of_wait(control, handle.id).endswith(f": flowctl cancel {handler.id}")
    if is_given_up:
        cancellations.cancel(control, handler.id)
        unrun_calls.end_cancelled(control, queue, [[handler]])
        assert run_states.read(control, handle.id).status is RunStatus.CANCELLED
    request(shop, "tasks.apologize", Desired.RUNNING, "orders")
    shop.advance("2h")
    assert ([] if is_given_up else ["mail"]) == RAN
    assert run_states.read(control, handle.id).status is RunStatus.CANCELLED
