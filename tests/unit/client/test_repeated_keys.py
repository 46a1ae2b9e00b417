"""What a sender gets for a key that was used before; no worker runs."""

from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec import structs

from flowctl import Flow, pipeline
from flowctl.cli.frame.sending import Sender, send_lines
from flowctl.errors import KeyConflict, PublishFailed, StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.keyed_inputs import fingerprint_of
from flowctl.model.calls.messages import Message, Payload, SendOptions
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import CallId, call_ids
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, canvases
from flowctl.services.queues import queues
from flowctl.services.records import retention
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.stores import finished_commit, migrate_home

RECIPE = """
network: shop
processors:
  tasks:
    source: {code: "def charge(amount, tip=0): pass"}
    sockets: {charge: charge, refund: charge, narrow: {task: charge, queue: {max_length: 1}}}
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


def queued_ids(shop: Flow) -> list[str]:
    messages = queues.all_messages(shop._session.control, "shop.tasks.charge")
    return [message.id for message in messages]


def send_by_position(shop: Flow, values: list[int], key: str) -> list[str]:
    """Send a list with the IDs that release 0.9.0 gave to it."""
    control, socket = shop._session.control, shop._session.socket("tasks.charge")
    payloads = [Payload(body=b"%d" % value) for value in values]
    ids = call_ids(socket.scope_of_keys, key, range(len(values)))
    return calls.send(control, socket, payloads, SendOptions(key=key), ids=ids)


def ids_of_list(shop: Flow, values: list[object], key: str = "import") -> list[str]:
    return [handle.id for handle in shop.tasks.charge.send_many(values, key=key)]


@pytest.mark.parametrize("delay", [0, "1h"])
def test_other_arguments_are_refused(shop: Flow, delay: object) -> None:
    charge = shop.tasks.charge.options(key="order-17", delay=delay)
    first = charge.send({"euros": 18, "cents": 0})
    assert charge.send({"cents": 0.0, "euros": 18}).id == first.id
    assert charge.send(amount={"euros": 18, "cents": 0}).id == first.id
    before = queued_ids(shop)

    with pytest.raises(KeyConflict, match=f"call {first.id}, which has other arguments") as caught:
        charge.send({"euros": 19, "cents": 0})

    assert 'the key "order-17"' in caught.value.message
    assert f"flowctl show call {first.id}" in str(caught.value)
    assert not caught.value.may_be_accepted
    assert queued_ids(shop) == before
    assert charge.send({"euros": 18, "cents": 0}).id == first.id


def test_named_arguments_may_have_another_order(shop: Flow) -> None:
    charge = shop.tasks.charge.options(key="order-17")
    assert charge.send(amount=18, tip=2).id == charge.send(tip=2, amount=18).id
    with pytest.raises(KeyConflict):
        charge.send(amount=2, tip=18)


def test_digits_that_a_float_would_lose_count() -> None:
    one, same, other = (
        fingerprint_of(Payload(body=text))
        for text in (b"0.10000000000000000001", b"1.00000000000000000010e-1", b"0.1")
    )
    assert one.matches(same)
    assert not one.matches(other)


def test_a_send_that_was_not_accepted_leaves_its_key_free(shop: Flow) -> None:
    narrow = shop.tasks.narrow
    narrow.send(1)
    with pytest.raises(PublishFailed):
        narrow.options(key="order-17").send(18)

    queues.purge(shop._session.control, "shop.tasks.narrow")
    assert narrow.options(key="order-17").send(19).status == "queued"


def test_a_value_of_a_list_is_known_by_its_content_and_occurrence(shop: Flow) -> None:
    bob, cem, second_bob = ids_of_list(shop, ["bob", "cem", "bob"])
    ann, *repeated, third_bob = ids_of_list(shop, ["ann", "cem", "bob", "bob", "bob"])

    assert repeated == [cem, bob, second_bob]
    assert len({ann, bob, cem, second_bob, third_bob}) == 5
    assert ids_of_list(shop, ["bob"], key="another import") != [bob]


def test_a_list_may_add_or_omit_values_but_not_both(shop: Flow) -> None:
    ann, bob = ids_of_list(shop, ["ann", {"total": "4.00"}])
    ids_of_list(shop, ["cem"], key="another import")
    assert ids_of_list(shop, ["ann"]) == [ann]
    before = queued_ids(shop)

    for values in (["ann", {"total": 4.0}], ["ann", "ann"], ["cem", "ann"]):
        with pytest.raises(KeyConflict, match=rf'key "import" \(call {bob}\)') as caught:
            ids_of_list(shop, values)
        assert not caught.value.may_be_accepted

    assert queued_ids(shop) == before
    assert ids_of_list(shop, ["cem", {"total": "4.00"}, "ann"])[1:] == [bob, ann]


def test_a_cancelled_value_of_a_list_may_be_replaced(shop: Flow) -> None:
    one, two = shop.tasks.charge.send_many([1, 2], key="import")
    two.cancel()
    assert ids_of_list(shop, [1, 20])[0] == one.id


@pytest.mark.slow
@pytest.mark.parametrize("target", ["tasks.charge", "tasks.charge | tasks.refund"])
def test_lines_are_compared_as_a_whole_before_the_first_batch(
    shop: Flow, target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.cli.frame.sending.BATCH", 2)

    def send(*values: int) -> None:
        canvas = canvases.parse_canvas(target)
        options = SendOptions(key="import")
        sender = Sender(shop._session.control, target, canvas, lambda _: None, options)
        send_lines(sender, "\n".join(map(str, values)), calls.json_payload)

    send(1, 2, 3, 4, 5)
    send(6, 5, 4, 3, 2, 1)
    before = queued_ids(shop)
    with pytest.raises(KeyConflict):
        send(1, 2, 3, 4, 50, 6)

    assert queued_ids(shop) == before
    assert len(set(before)) == 6


def test_a_value_is_the_same_work_alone_and_in_a_list(shop: Flow) -> None:
    alone = shop.tasks.charge.options(key="import").send("ann").id
    bob, ann = ids_of_list(shop, ["bob", "ann"])
    assert ann == alone != bob

    _, cem = ids_of_list(shop, ["bob", "cem"], key="export")
    assert shop.tasks.charge.options(key="export").send("cem").id == cem


def test_a_list_that_was_sent_by_position_is_not_sent_again(shop: Flow) -> None:
    earlier = send_by_position(shop, [*range(150), 0], "import")

    new, *repeated = ids_of_list(shop, [-1, *reversed(range(150)), 0])

    assert repeated == [*reversed(earlier[:150]), earlier[150]]
    assert new not in earlier
    assert ids_of_list(shop, [149]) == [earlier[149]]


def test_a_value_that_may_be_one_of_such_a_list_is_refused(shop: Flow) -> None:
    earlier = send_by_position(shop, [1, 2], "import")
    with pytest.raises(KeyConflict, match=earlier[1]):
        ids_of_list(shop, [1, 3, 4])
    with pytest.raises(KeyConflict, match=earlier[0]):
        ids_of_list(shop, [2, 10])
    assert queued_ids(shop) == earlier


def test_large_values_are_compared_by_their_checksums(shop: Flow) -> None:
    charge, values = shop.tasks.charge.options(key="scan"), shop._session.control.store.values
    first = charge.send({"a": 1, **dict.fromkeys(map(str, range(1001)), "x" * 1100)})
    values.delete_chunks(values.list_values()[0].id, 1000)

    assert charge.send({**dict.fromkeys(map(str, range(1001)), "x" * 1100), "a": 1}) == first
    with pytest.raises(KeyConflict):
        charge.send({"a": 2, **dict.fromkeys(map(str, range(1001)), "x" * 1100)})


def test_large_values_of_a_list_are_known_by_their_content(shop: Flow) -> None:
    one, other = b"a" * 1_100_000, b"b" * 1_100_000
    first = ids_of_list(shop, [one, other])
    assert ids_of_list(shop, [other, one]) == first[::-1]


def test_large_values_without_checksums_are_read(shop: Flow) -> None:
    control, socket = shop._session.control, shop._session.socket("tasks.charge")
    stored = calls.sendable(control, "shop", [calls.bytes_payload(b"a" * 1_100_000)])
    (first,) = calls.send(control, socket, stored, SendOptions(key="scan"))

    charge = shop.tasks.charge.options(key="scan")
    assert charge.send(b"a" * 1_100_000).id == first
    with pytest.raises(KeyConflict):
        charge.send(b"b" * 1_100_000)


def test_a_canvas_compares_its_input_its_arguments_and_its_tasks(shop: Flow) -> None:
    charge, refund = shop.tasks.charge, shop.tasks.refund
    first = pipeline(charge, refund.s(tip=1)).send(18, key="order-17")
    assert pipeline(charge, refund.s(tip=1)).send(18, key="order-17") == first

    for steps, amount in (
        ((charge, refund.s(tip=2)), 18),
        ((charge, refund.s(tip=1)), 19),
        ((refund, charge.s(tip=1)), 18),
        ((charge, refund.s(tip=1), charge), 18),
    ):
        with pytest.raises(KeyConflict):
            pipeline(*steps).send(amount, key="order-17")
    assert len(queued_ids(shop)) == 1


def test_the_canvases_of_a_list_are_known_by_their_inputs(shop: Flow) -> None:
    steps = pipeline(shop.tasks.charge, shop.tasks.refund)
    first = steps.send_many([1, 2], key="import")
    assert steps.send_many([3, 2, 1], key="import")[1:] == first[::-1]
    assert len(queued_ids(shop)) == 3


def test_a_key_lasts_while_its_repeat_is_queued(shop: Flow) -> None:
    control = shop._session.control
    repeated, single = (shop.tasks.charge.options(key=key) for key in ("repeated", "single"))
    ids = [repeated.send(18).id, single.send(18).id]
    repeated.send(18)
    finished = [finished_commit(id_, socket="tasks.charge", run_id=id_) for id_ in ids]
    control.store.traffic.recorder.commit(finished)

    def kept() -> list[str]:
        retention.collect(control, [Age(kind="calls", seconds=0)])
        return [call.id for call in control.store.traffic.calls.find(ids)]

    assert kept() == ids[:1]
    control.broker.purge("shop.tasks.charge")
    assert kept() == []


def test_a_key_is_free_again_without_its_record(shop: Flow) -> None:
    charge, traffic = shop.tasks.charge.options(key="order-17"), shop._session.control.store.traffic
    traffic.recorder.commit([finished_commit(charge.send(18).id)])
    assert traffic.calls.delete(CallFilter()) == 1
    assert charge.send(19).status == "queued"


def test_the_input_of_a_queued_call_outlasts_the_records(
    shop: Flow, monkeypatch: pytest.MonkeyPatch
) -> None:
    charge, control = shop.tasks.charge.options(key="order-17"), shop._session.control
    charge.send(18)
    control.store.traffic.entries.expire(control.clock.now())
    with pytest.raises(KeyConflict):
        charge.send(19)

    monkeypatch.setattr("flowctl.state.calls.reused_keys._KEPT", timedelta())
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
    now = control.clock.now() + timedelta(seconds=3)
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
    later = structs.replace(first, sent_at=control.clock.now() + timedelta(seconds=3))
    assert traffic.keys.sent_after_cancellation("shop", [later]) == []
    traffic.keys.release("shop", [ended.call])
    assert traffic.keys.sent_after_cancellation("shop", [first, later]) == [later]


@pytest.fixture(params=[Role.OPERATOR, Role.CALLER])
def restricted(
    request: pytest.FixtureRequest,
    shared_postgres: PostgresServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[tuple[Flow, Flow]]:
    """The network for its owner, and for an account that may not read inputs."""
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "shop.yaml").write_text(RECIPE)
    broker = f"embedded:///{tmp_path / 'queues.db'}"
    with (
        closing(Team(shared_postgres)) as team,
        Flow("shop", state=team.url(OWNER), broker=broker) as owner,
    ):
        owner.apply(tmp_path / "shop.yaml")
        if request.param is Role.CALLER:
            sockets = "shop/tasks.charge", "shop/tasks.narrow"
            team.add("key_sender", Role.CALLER, networks=("shop",), sockets=sockets)
        else:
            team.add("key_sender", request.param, networks=("shop",), hides_payloads=True)
        with Flow("shop", state=team.url("key_sender"), broker=broker) as flow:
            yield owner, flow


@pytest.mark.slow
def test_accounts_that_read_no_inputs_send_with_keys(restricted: tuple[Flow, Flow]) -> None:
    owner, flow = restricted
    large = b"a" * 1_100_000
    for key, value, delay in (("queued", 100, 0), ("delayed", 100, 3600), ("large", large, 0)):
        charge = flow.tasks.charge.options(key=key, delay=delay)
        first = charge.send(value)
        assert charge.send(value) == first
        for sender in (flow, owner):
            with pytest.raises(KeyConflict, match=f"{first.id}, which has other arguments"):
                sender.tasks.charge.options(key=key).send(value * 2)

    first = owner.tasks.charge.options(key="theirs").send(100)
    assert flow.tasks.charge.options(key="theirs").send(amount=100) == first
    with pytest.raises(KeyConflict):
        flow.tasks.charge.options(key="theirs").send(900)

    listed = flow.tasks.charge.options(key="list", delay="1h")
    assert listed.send_many([1, 2]) == listed.send_many([2, 1])[::-1]
    listed.send_many([3, 2, 1])
    for sender in (flow, owner):
        with pytest.raises(KeyConflict, match="lacks an earlier value"):
            sender.tasks.charge.options(key="list").send_many([1, 2, 30])
        with pytest.raises(KeyConflict, match="lacks an earlier value"):
            sender.tasks.charge.options(key="list").send(30)
    assert owner.tasks.charge.options(key="list").send(3) == listed.send_many([3])[0]

    # The key of a send that the queue has refused is free.
    flow.tasks.narrow.send(1)
    for amount in (100, 900):
        with pytest.raises(PublishFailed):
            flow.tasks.narrow.options(key="refused").send(amount)

    keys = flow._session.control.store.traffic.keys
    guess = {CallId(first.id): fingerprint_of(Payload(body=b"900"))}
    assert keys.claim_unread("shop", guess)[first.id].text == "=? =? ~"
    keys.forget_unread("shop", guess)
    assert keys.claim_unread("shop", guess)
    with pytest.raises(StateDenied):
        keys.claim_unread("bank", guess)

    if flow._session.control.store.accounts.cached.role is not Role.CALLER:
        steps = pipeline(flow.tasks.charge, flow.tasks.refund)
        assert steps.send(100, key="both") == steps.send(100, key="both")
        with pytest.raises(KeyConflict, match="other arguments"):
            steps.send(900, key="both")
