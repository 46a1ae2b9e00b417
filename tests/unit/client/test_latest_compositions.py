"""A `latest` join keeps the value of a call that waits for its composition; that is no waiting value."""

import pytest

from flowctl import App, Composition, LocalFlow
from flowctl.services import deletions
from flowctl.services.calls import calls
from flowctl.services.networks import undo

app = App("quotes")


@app.task
def rate(value: int) -> int:
    return value


@app.task
def amount(value: int) -> int:
    return value


@app.task
def publish(price: int) -> int:
    return price


@app.task(join="latest")
def quote(rate: int, amount: int) -> Composition[int]:
    return publish.s(rate * amount).options(delay="1h")


app.plug(rate, quote, argument="rate")
app.plug(amount, quote, argument="amount")


@pytest.fixture
def flow():
    with LocalFlow() as opened:
        yield opened


@pytest.fixture
def first(flow):
    """Return the run whose call of `quote` waits for its composition."""
    rate.send(2).result()
    handle = amount.send(10)
    flow.advance("1m")
    assert status(flow, handle) == "waiting"
    return handle


def status(flow, handle):
    (call,) = (own for own in calls.run(flow._control, handle.id) if own.socket == "tasks.quote")
    return call.status


@pytest.mark.parametrize(("task", "price"), [(rate, 30), (amount, 6)])
@pytest.mark.slow
def test_a_further_value_does_not_end_the_composition(flow, first, task, price):
    second = task.send(3)
    flow.advance("1m")
    assert status(flow, first) == "waiting"
    flow.advance("1h")
    assert first.run_result(quote) == 20
    assert second.run_result(quote) == price


def test_the_composition_finishes_after_the_undo_of_a_deletion(flow, first):
    user = flow._control.for_user("cli", "flowctl")
    list(deletions.prepare(user, "network", "quotes", force=True, purge=False).carry_out())
    undo.undo(flow._control.for_user("cli", "flowctl"))
    flow.advance("1h")
    assert first.run_result(quote) == 20
