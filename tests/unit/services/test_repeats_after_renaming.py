"""Failed calls are replayed, retried and removed under the present name of their socket."""

import pytest

from flowctl.model.calls.messages import Failure, Payload
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.networks import renaming
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls, removed_failures, replays, retrying
from tests.support import stores
from tests.support.stores import apply, finished_commit, outgoing, processor, shop


@pytest.fixture
def me(control: Control) -> Control:
    apply(control.store, shop())
    return control.for_user("cli", "flowctl test")


def fail(me: Control, name: str, socket: str = "store.save", network: str = "shop") -> None:
    """Record a failed call that ended just now, with its dead letter."""
    now = me.clock.now()
    failed = finished_commit(
        name, result=None, run_id=RunId(name), network=network, socket=socket,
        status=CallStatus.FAILED, failure=Failure(type="KeyError", message="pot"),
        received_at=now, finished_at=now,
    )  # fmt: skip
    me.store.traffic.recorder.commit([failed])
    dead = f"{network}.{socket}.dead"
    queues.ensure(me, [dead])
    stores.enqueue(me, [outgoing(name, dead, run_id=RunId(name))])


def waiting_ids(me: Control, queue: str) -> list[str]:
    return [message.id for message in queues.peek(me, queue)]


def test_failures_from_before_a_renaming_are_retried_with_the_others(me: Control) -> None:
    fail(me, "a")
    fail(me, "b", "parse.rows")
    renaming.rename_processor(me, "shop/store", "depot")
    renaming.rename_network(me, "shop", "market")
    fail(me, "c", "depot.save", "market")
    found = failed_calls.failures(me, failed_calls.Choice())
    assert len(retrying.retry(me, found)) == 3
    assert sorted(waiting_ids(me, "market.depot.save")) == ["a", "c"]
    assert waiting_ids(me, "market.parse.rows") == ["b"]
    assert waiting_ids(me, "market.depot.save.dead") == []


def test_a_processor_that_took_the_name_gets_only_its_own_failures(me: Control) -> None:
    fail(me, "old")
    renaming.rename_processor(me, "shop/store", "depot")
    spec = me.store.flows.spec("shop")
    apply(me.store, shop(processors=(*spec.processors, processor("store", "save")), plugs=()))
    fail(me, "new")
    repeat = replays.replay(me, "old", Payload(body=b"1"))
    assert waiting_ids(me, "shop.depot.save") == [repeat.id]
    assert waiting_ids(me, "shop.store.save") == []
    assert (
        removed_failures.remove(me, failed_calls.failures(me, failed_calls.Choice(names=("old",))))
        == 1
    )
    assert (waiting_ids(me, "shop.depot.save.dead"), waiting_ids(me, "shop.store.save.dead")) == (
        [],
        ["new"],
    )
    (repeat,) = retrying.retry(me, failed_calls.failures(me, failed_calls.Choice()))
    assert (repeat.id, waiting_ids(me, "shop.store.save")) == ("new", ["new"])
