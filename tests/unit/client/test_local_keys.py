"""Keys in the sends of tasks, after replays, and under retention."""

import json
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from flowctl import LocalFlow
from flowctl.errors import CallFailed, KeyConflict, Refused
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import call_ids
from flowctl.portable.formats.fingerprints import Fingerprint, fingerprint
from flowctl.services.calls import calls
from flowctl.services.records import retention
from flowctl.services.repairs import removed_failures, replays, retrying
from flowctl.services.repairs.failed_calls import Choice
from flowctl.services.repairs.plans import plan
from flowctl.services.repairs.retry_plans import Retry

APP = """
from dataclasses import dataclass, field
from datetime import datetime

from flowctl import App

app = App("reusing")
done = []
broken = set()

@app.task
def charge(amount: int) -> int:
    if "charge" in broken:
        raise ConnectionError("the bank is down")
    done.append(amount)
    return amount

@app.task(hide_input=True)
def store(text: str) -> None:
    done.append(text[0])

@app.task
def ship() -> None:
    if "ship" in broken:
        raise ConnectionError("the carrier is down")

@app.task
def order(amounts: list[int]) -> None:
    for amount in amounts:
        charge.options(key="order-17").send(amount)
    ship.send()

@app.task
def order_later() -> None:
    charge.options(key="order-17").send(18)
    ship.options(delay="30d").send()

@app.task
def payroll(amounts: list[int]) -> None:
    charge.options(key="payroll").send_many(amounts)

@app.task
def pay_one(amount: int) -> None:
    charge.options(key="payroll").send(amount)

@dataclass(frozen=True)
class Item:
    name: str

@dataclass
class Cart:
    items: frozenset[Item]
    at: datetime
    place: tuple[int, int]
    discount: int = field(init=False, default=0)

@app.task
def buy(cart: Cart) -> None:
    done.append(cart.discount)

@app.task(webhook={"signature": "stripe"})
def of_provider(body: dict) -> None:
    done.append(body["pending"])

@app.task(webhook={"delivery_id": ".id"})
def with_own_id(body: dict) -> None:
    done.append(body["pending"])

@app.task
def scan(letter: str) -> None:
    store.options(key="scan").send(letter * 1_100_000)
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    (tmp_path / "reusing_app.py").write_text(APP)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "reusing_app", raising=False)
    return import_module("reusing_app")


@pytest.fixture
def flow(shop: ModuleType) -> Iterator[LocalFlow]:
    with LocalFlow() as local:
        local.load(shop.app)
        yield local
        local.failures()


def refused(flow: LocalFlow) -> list[Call]:
    return [call for call in flow.failures() if call.failure.type == "key"]


def retry(flow: LocalFlow, call: Call) -> None:
    list(retrying.retry(flow._control, [call]))
    flow.advance(0)


def collect(flow: LocalFlow) -> None:
    flow.advance("8d")
    retention.collect(flow._control, [Age(kind="calls", seconds=timedelta(days=7).total_seconds())])


def test_the_send_of_a_task_with_other_arguments_fails_its_run(flow, shop):
    first = shop.charge.options(key="order-17").send(18)
    shop.order.send([18])
    assert refused(flow) == []

    second = shop.order.send([19])

    (failed,) = refused(flow)
    assert (failed.run_id, failed.parent) == (second.id, second.id)
    assert f"call {first.id}, which has other arguments" in failed.failure.message
    assert (first.result(), shop.done) == (18, [18])
    assert len(flow.results(shop.ship)) == 2


def test_the_retry_of_a_refused_send_runs_only_if_its_key_is_free(flow, shop):
    shop.broken.add("charge")
    shop.charge.options(key="order-17").send(18)
    (first,) = flow.failures()
    shop.broken.clear()
    shop.order.send([19])

    retry(flow, *refused(flow))
    assert shop.done == []

    removed_failures.remove(flow._control, [first])
    retry(flow, *refused(flow))
    assert (shop.done, flow.failures()) == ([19], [])
    assert shop.charge.options(key="order-17").call(19) == 19
    assert shop.done == [19]


def test_a_task_that_sends_with_the_key_of_a_failed_call_does_not_end_as_done(flow, shop):
    shop.broken.add("charge")
    shop.charge.options(key="order-17").send(18)
    (first,) = flow.failures()
    shop.broken.clear()

    run = shop.order.send([18])
    (failed,) = refused(flow)
    assert failed.run_id == run.id
    assert f"call {first.id}, which has failed" in failed.failure.message

    retry(flow, first)
    retry(flow, failed)
    assert (shop.done, flow.failures()) == ([18], [])


def test_an_attempt_cannot_use_a_key_for_two_values(flow, shop):
    with pytest.raises(CallFailed, match="this call has used the key with other arguments"):
        shop.order.call([18, 19])
    assert shop.done == []

    shop.order.call([18, 18])
    assert shop.done == [18]


@pytest.mark.slow
def test_large_and_hidden_values_of_tasks_are_compared(flow, shop):
    shop.scan.send("a")
    shop.scan.send("a")
    shop.store.options(key="scan").send("a" * 1_100_000)
    assert refused(flow) == []

    shop.scan.send("b")
    (failed,) = refused(flow)
    assert (failed.failure.input, shop.done) == (None, ["a"])


def cart(shop: ModuleType, discount: int = 0) -> Any:
    items = frozenset(map(shop.Item, "qwertzuiop"))
    made = shop.Cart(items, datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")), (52, 13))
    made.discount = discount
    return made


def test_a_field_that_only_a_mark_carries_is_an_argument(flow, shop):
    buy = shop.buy.options(key="cart")
    assert buy.send(cart(shop, 30)) == buy.send(cart(shop, 30))
    with pytest.raises(KeyConflict):
        buy.send(cart(shop, 40))

    listed = shop.buy.options(key="carts")
    first = listed.send_many([cart(shop, 1), cart(shop, 2)])
    assert listed.send_many([cart(shop, 2)]) == first[1:]
    assert shop.done == [30, 1, 2]


def test_a_value_with_marks_repeats_its_plain_json_in_any_process(flow, shop):
    items = [{"name": name} for name in sorted("qwertzuiop")]
    plain = {"items": items, "at": "2030-01-01T00:00:00+01:00", "place": [52, 13]}
    payload = Payload(json.dumps(plain).encode())
    first = flow._send(flow._socket(shop.buy), payload, SendOptions(key="cart"))

    assert shop.buy.options(key="cart").send(cart(shop)).id == first.id
    assert shop.done == [0]


def test_a_stored_fingerprint_of_0_9_0_matches_the_same_arguments():
    stored = Fingerprint.read("894f4b84fa9f673b1e015ce16008e4cc f94fe80aa81682a645865089f885b7ea")
    body = (
        b'{"at":[1.5,2.0],"$flowctl_unset":["{\\"members\\":{\\"at\\":{\\"type\\":\\"tuple\\"}}}"]}'
    )
    assert stored.matches(fingerprint(body, is_named=True))
    assert not stored.matches(fingerprint(b'{"at":[1.5,3]}', is_named=True))


def test_only_the_id_of_a_provider_makes_another_body_a_repeat(flow, shop):
    first, changed = (json.dumps({"id": "e1", "pending": count}).encode() for count in (2, 1))
    assert flow.deliver(shop.of_provider, first) == flow.deliver(shop.of_provider, changed)

    assert flow.deliver(shop.with_own_id, first) == flow.deliver(shop.with_own_id, first)
    with pytest.raises(KeyConflict):
        flow.deliver(shop.with_own_id, changed)
    assert shop.done == [2, 2]


def test_each_value_of_a_list_runs_once_whoever_sends_it(flow, shop):
    shop.payroll.send([2, 3, 3])
    shop.payroll.send([1, 3, 2, 3])
    shop.charge.options(key="payroll").send_many([4, 3, 3, 3, 1, 2])
    assert (shop.done, flow.failures()) == ([2, 3, 3, 1, 4, 3], [])


def test_a_list_that_replaces_a_value_runs_nothing(flow, shop):
    charge = shop.charge.options(key="payroll")
    charge.send_many([1, 2])
    with pytest.raises(KeyConflict, match="lacks an earlier value"):
        charge.send_many([3, 1, 20])
    charge.send_many([3, 2, 1])
    assert shop.done == [1, 2, 3]


def test_the_replaced_value_of_a_task_fails_and_has_no_retry(flow, shop):
    shop.payroll.send([1, 2])
    shop.payroll.send([1, 20])

    (failed,) = refused(flow)
    assert "lacks an earlier value" in failed.failure.message
    with pytest.raises(Refused, match="has no retry"):
        retry(flow, failed)
    assert plan(flow._control, Retry(Choice())).notes == [
        "1 call with refused keys, which could repeat work, skipped"
    ]
    assert (shop.done, len(refused(flow))) == ([1, 2], 1)


def test_a_refused_send_does_not_run_from_its_record(flow, shop):
    shop.charge.options(key="payroll").send(1)
    shop.pay_one.send(20)
    (failed,) = refused(flow)
    flow._control.store.traffic.parked.delete_letters([failed.id])

    with pytest.raises(Refused, match="only its dead letter had that key"):
        retry(flow, failed)
    assert shop.done == [1]


def test_a_refused_value_never_takes_the_key_of_another(flow, shop):
    shop.broken.add("charge")
    shop.payroll.send([1])
    shop.broken.clear()
    (declined,) = flow.failures()
    shop.payroll.send([2])
    removed_failures.remove(flow._control, [declined])
    flow.advance("1m")

    shop.payroll.send([1, 2])

    assert shop.done == [1, 2]


def test_a_single_send_with_the_key_of_a_list_must_be_one_of_its_values(flow, shop):
    charge = shop.charge.options(key="payroll")
    first, _ = charge.send_many([1, 2])

    assert charge.send(1).id == first.id
    with pytest.raises(KeyConflict, match="lacks an earlier value"):
        charge.send(20)
    shop.pay_one.send(20)

    assert (shop.done, len(refused(flow))) == ([1, 2], 1)


def test_a_value_that_was_given_up_may_be_replaced_once(flow, shop):
    charge = shop.charge.options(key="payroll")
    charge.send_many([1])
    shop.broken.add("charge")
    charge.send_many([1, 2])
    shop.broken.clear()
    with pytest.raises(KeyConflict):
        charge.send_many([1, 20])

    removed_failures.remove(flow._control, flow.failures())
    flow.advance("1m")
    charge.send_many([1, 20])
    with pytest.raises(KeyConflict):
        charge.send_many([1, 2])
    assert shop.done == [1, 20]


def test_a_cancelled_value_does_not_return_after_its_replacement(flow, shop):
    _, cancelled = shop.charge.options(key="payroll", delay="1h").send_many([1, 2])
    cancelled.cancel()
    flow.advance("2h")

    charge = shop.charge.options(key="payroll")
    charge.send_many([1, 20])
    with pytest.raises(KeyConflict):
        charge.send_many([1, 2])
    shop.payroll.send([1, 2])
    assert (shop.done, len(refused(flow))) == ([1, 20], 1)


def test_the_values_of_a_list_last_as_long_as_their_keys(flow, shop):
    charge = shop.charge.options(key="payroll")
    entries = flow._control.store.traffic.entries
    charge.send_many([1, 2])
    flow.advance("1d")
    entries.expire(flow._control.clock.now())
    with pytest.raises(KeyConflict):
        charge.send_many([1, 20])

    collect(flow)
    entries.expire(flow._control.clock.now())
    assert flow._control.store.dump()["task_entry"] == []


def test_a_task_repeats_a_list_that_was_sent_by_position(flow, shop):
    socket = flow._socket(shop.charge)
    ids = call_ids(socket.scope_of_keys, "payroll", range(2))
    calls.send(
        flow._control, socket, [Payload(b"2"), Payload(b"3")], SendOptions(key="payroll"), ids=ids
    )
    flow.advance(0)

    shop.payroll.send([1, 2, 3])
    assert (shop.done, flow.failures()) == ([2, 3, 1], [])


def test_a_key_follows_its_work_to_a_replay(flow, shop):
    sender = shop.charge.options(key="order-17")
    shop.broken.add("charge")
    sender.send(18)
    (failed,) = flow.failures()
    shop.broken.clear()

    replay = replays.replay(flow._control, failed.id)
    flow.advance(0)
    removed_failures.remove(flow._control, [failed])

    assert sender.send(18).id == shop.charge.handle(key="order-17").id == replay.id
    assert (sender.call(18), shop.done) == (18, [18])
    with pytest.raises(KeyConflict):
        sender.send(19)


@pytest.mark.filterwarnings("ignore:the new run leaves out")
def test_a_key_lasts_while_its_run_or_a_restart_of_it_can_be_repaired(flow, shop):
    sender = shop.order.options(key="order-17", restart_failed=True)
    shop.broken.add("ship")
    sender.send([18])
    (first,) = flow.failures()
    collect(flow)

    sender.send([18])
    removed_failures.remove(flow._control, [first])
    collect(flow)

    shop.broken.clear()
    sender.send([18])
    assert (shop.done, len(flow.results(shop.ship))) == ([18], 1)
    with pytest.raises(KeyConflict):
        shop.charge.options(key="order-17").send(19)


def test_a_key_lasts_while_its_run_is_open_and_no_longer(flow, shop):
    shop.order_later.send()
    collect(flow)
    with pytest.raises(KeyConflict):
        shop.charge.options(key="order-17").send(19)

    flow.advance("30d")
    collect(flow)
    assert shop.charge.options(key="order-17").call(19) == 19
