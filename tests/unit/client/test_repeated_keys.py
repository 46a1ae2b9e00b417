"""A key that is used again with other arguments; warnings are errors, so a repeat outside of `warns` has none."""

import sys
from collections.abc import Iterator
from contextlib import closing
from importlib import import_module
from pathlib import Path

import pytest
from msgspec import structs

from flowctl import Flow, LocalFlow, pipeline
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message, Payload, SendOptions
from flowctl.model.cluster.access import Role
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.records import repeated_keys, send_warnings
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.stores import finished_commit, migrate_home

RECIPE = """
network: shop
processors:
  tasks:
    source: {code: "def charge(amount, tip=0): pass"}
    sockets: {charge: charge}
"""
APP = """
from flowctl import App

app = App("reusing")

@app.task
def charge(amount: int) -> int:
    return amount

@app.task
def order(amount: int) -> None:
    charge.options(key="order-17").send(amount)

@app.task
def store(text: str) -> None: ...

@app.task
def scan(letters: str) -> None:
    for letter in letters:
        store.options(key="scan").send(letter * 1_100_000)
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Flow]:
    """A network without workers, whose calls stay in their queue."""
    for name in ("STATE", "BROKER", "NETWORK", "CONFIG", "READONLY"):
        monkeypatch.delenv(f"FLOWCTL_{name}", raising=False)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "shop.yaml").write_text(RECIPE)
    with Flow("shop") as flow:
        flow.apply(tmp_path / "shop.yaml")
        yield flow


@pytest.mark.parametrize("delay", [0, "1h"])
def test_other_arguments_are_reported(shop: Flow, delay: object) -> None:
    charge = shop.tasks.charge.options(key="order-17", delay=delay)
    first = charge.send({"euros": 18, "cents": 0})
    assert charge.send({"cents": 0.0, "euros": 18}).id == first.id
    assert charge.send(amount={"euros": 18, "cents": 0}).id == first.id
    with pytest.warns(UserWarning, match=f"call {first.id} was used again with other") as caught:
        assert charge.send({"euros": 19, "cents": 0}).id == first.id
    assert caught[0].filename == __file__


def test_named_arguments_may_have_another_order(shop: Flow) -> None:
    charge = shop.tasks.charge.options(key="order-17")
    assert charge.send(amount=18, tip=2).id == charge.send(tip=2, amount=18).id
    with pytest.warns(UserWarning, match="other arguments"):
        charge.send(amount=2, tip=18)


def test_a_list_may_grow_but_not_shift(shop: Flow) -> None:
    charge = shop.tasks.charge
    first = [handle.id for handle in charge.send_many([1, 2, 3], key="import")]
    *repeated, added = [handle.id for handle in charge.send_many([1, 2, 3, 4], key="import")]
    assert repeated == first
    assert added not in first
    with pytest.warns(UserWarning, match="keys of 2 calls .* stands for their positions"):
        charge.send_many([1, 3, 4], key="import")


def test_large_values_are_compared_by_their_content(shop: Flow) -> None:
    charge = shop.tasks.charge.options(key="scan")
    charge.send("a" * 1_100_000)
    charge.send("a" * 1_100_000)
    with pytest.warns(UserWarning, match="other arguments"):
        charge.send("b" * 1_100_000)


def test_a_value_that_is_too_large_to_compare_is_reported(
    shop: Flow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repeated_keys, "MOST_COMPARED", 1 << 20)
    charge = shop.tasks.charge.options(key="scan")
    first = charge.send("a" * 1_100_000)
    with pytest.warns(
        UserWarning, match="without a comparison, because a value has more than 1 MiB"
    ):
        assert charge.send("b" * 1_100_000).id == first.id


def test_a_canvas_compares_its_input_and_its_arguments(shop: Flow) -> None:
    charge, shown = shop.tasks.charge, []
    with send_warnings.shown_by(shown.append):
        for tip, amount, warnings in ((1, 18, 0), (1, 18, 0), (2, 18, 1), (1, 19, 2)):
            pipeline(charge, charge.s(tip=tip)).send(amount, key="order-17")
            assert len(shown) == warnings


def test_a_key_is_free_again_without_its_record(shop: Flow) -> None:
    charge, traffic = shop.tasks.charge.options(key="order-17"), shop._session.control.store.traffic
    traffic.recorder.commit([finished_commit(charge.send(18).id)])
    assert traffic.calls.delete(CallFilter()) == 1
    shown: list[str] = []
    with send_warnings.shown_by(shown.append):
        charge.send(19)
    assert shown == []


def test_the_input_of_a_key_expires_with_the_records(shop: Flow) -> None:
    charge, control = shop.tasks.charge.options(key="order-17"), shop._session.control
    charge.send(18)
    control.store.traffic.entries.expire(control.clock.now())
    assert control.store.dump()["task_entry"] == []


def test_only_a_send_after_the_cancellation_is_late(shop: Flow) -> None:
    control, socket = shop._session.control, shop._session.socket("tasks.charge")
    traffic = control.store.traffic

    def message(key: str) -> Message:
        return calls.messages(control, socket, [Payload(body=b"1")], SendOptions(key=key))[0]

    queued, finished, failed = map(message, ("queued", "finished", "failed"))
    failure = finished_commit(failed.id, status=CallStatus.FAILED)
    traffic.recorder.commit([finished_commit(finished.id), failure])
    traffic.cancels.cancel(queued.id)
    traffic.cancels.cancel_run(finished.run_id)
    traffic.retries.give_up([failed.id])
    now = control.clock.now()
    later = [structs.replace(first, sent_at=now) for first in (queued, failed, finished)]
    assert traffic.keys.sent_after_cancellation("shop", [queued, *later]) == later[:2]


@pytest.mark.parametrize("status", [CallStatus.FAILED, CallStatus.JOINED])
def test_a_send_with_the_first_id_of_a_released_key_is_late(shop: Flow, status: CallStatus) -> None:
    """`errors rm` keeps the records of compositions and of joined values as they are."""
    control, socket = shop._session.control, shop._session.socket("tasks.charge")
    traffic = control.store.traffic
    (first,) = calls.messages(control, socket, [Payload(body=b"1")], SendOptions(key="k"))
    ended = finished_commit(first.id, status=status, finished_at=control.clock.now())
    traffic.recorder.commit([ended])
    later = structs.replace(first, sent_at=control.clock.now())
    assert traffic.keys.sent_after_cancellation("shop", [later]) == []
    traffic.keys.release("shop", [ended.call])
    assert traffic.keys.sent_after_cancellation("shop", [first, later]) == [later]


def test_accounts_that_read_no_inputs_send_with_keys(
    shared_postgres: PostgresServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "shop.yaml").write_text(RECIPE)
    broker = f"embedded:///{tmp_path / 'queues.db'}"
    with closing(Team(shared_postgres)) as team:
        with Flow("shop", state=team.url(OWNER), broker=broker) as flow:
            flow.apply(tmp_path / "shop.yaml")
        team.add("key_hidden", Role.OPERATOR, hides_payloads=True)
        team.add("key_caller", Role.CALLER, networks=("shop",), sockets=("shop/tasks.charge",))
        for name in ("key_hidden", "key_caller"):
            with Flow("shop", state=team.url(name), broker=broker) as flow:
                queued = flow.tasks.charge.options(key=f"{name}-queued")
                assert queued.send(18).id == queued.send(19).id  # a worker compares them
                delayed = flow.tasks.charge.options(key=f"{name}-delayed", delay="1h")
                first = delayed.send(18)
                with pytest.warns(UserWarning, match=f"{first.id} .* without a comparison"):
                    assert delayed.send(19).id == first.id


def test_the_sends_of_tasks_are_compared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "reusing_app.py").write_text(APP)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "reusing_app", raising=False)
    tasks = import_module("reusing_app")
    with LocalFlow() as local:
        outputs = [tasks.order.send(amount).call.output for amount in (18, 18, 19)]
        assert ["other arguments" in output for output in outputs] == [False, False, True]
        assert local.results(tasks.charge) == [18]
        outputs = [tasks.scan.send(letters).call.output for letters in ("a", "b")]
        assert ["without a comparison" in output for output in outputs] == [False, True]
        with pytest.warns(UserWarning, match="other arguments"):
            tasks.charge.options(key="order-17").send(20)
