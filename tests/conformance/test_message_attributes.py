"""Every declared field of a message survives both brokers, the tables that store messages, and backups."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.broker.base import Broker
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Outgoing, SendOptions, run_attributes
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, canvases
from flowctl.services.control import open_control
from flowctl.services.networks import sockets
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.support import stores
from tests.support.attributes import FULL_MESSAGE
from tests.support.canvases import launch_commit, pipeline, step, success_commit
from tests.support.inbox import consume_into_inbox

QUEUE = "shop.store.save"
SENT = Outgoing(queue=QUEUE, message=FULL_MESSAGE)


def test_a_broker_delivers_shows_and_exports_all_fields(broker: Broker, queue: str) -> None:
    broker.publish([Outgoing(queue=queue, message=FULL_MESSAGE)])
    exported: list[Outgoing] = []
    broker.export([queue], exported.extend)
    assert [copy.message for copy in exported] == [FULL_MESSAGE]
    assert broker.peek(queue) == [FULL_MESSAGE]
    with consume_into_inbox(broker, queue) as inbox:
        assert inbox.wait(1)[0].message == FULL_MESSAGE


def test_outbox_timers_and_joins_store_all_fields(store: Store) -> None:
    store.traffic.recorder.commit(
        [stores.finished_commit("c1", SENT, structs.replace(SENT, delay=60))]
    )
    assert store.traffic.outbox.unsent_message(FULL_MESSAGE.id) == SENT
    assert store.timers.find(FULL_MESSAGE.id).message == FULL_MESSAGE
    slot = Slot(socket=QUEUE, key="", argument="left", message=FULL_MESSAGE)
    call = stores.call(FULL_MESSAGE.id, status=CallStatus.WAITING)
    arrival = Arrival(slot=slot, call=call, mode="zip", needs=("left",))
    for _ in range(2):  # a repeated arrival reads the stored value
        assert store.traffic.joins.arrive([arrival]) == {FULL_MESSAGE.id: [slot]}


@pytest.mark.slow
def test_a_backup_restores_all_fields_but_the_reply_address(store: Store, tmp_path: Path) -> None:
    chunks: list[bytes] = []
    store.sent_messages.keep_sent("ana")
    with closing(MessageSpool(stores.NOON)) as spool:
        spool.take([SENT])
        store.dumps.back_up(chunks.append, spool, "0.1")
    with closing(open_store(f"sqlite:///{tmp_path}/restored.db")) as restored:
        restored.dumps.restore(iter(b"".join(chunks).decode().splitlines()), "backup")
        found = restored.traffic.outbox.unsent_message(FULL_MESSAGE.id)
    assert found.message == structs.replace(FULL_MESSAGE, reply_to="")


def test_steps_and_result_of_a_canvas_inherit_its_attributes(store: Store) -> None:
    inherited = run_attributes(FULL_MESSAGE)
    assert inherited
    program = pipeline(step("a.mark"), step("b.mark"))
    start = launch_commit(program, 1, exit="shop.flow.complete", **inherited)
    (sent,) = store.traffic.recorder.commit([start]).next_steps[start.call.id]
    for queue in ("shop.b.mark", "shop.flow.complete"):
        assert run_attributes(sent.message) == inherited
        (sent,) = store.traffic.recorder.commit([success_commit(sent)]).next_steps[sent.message.id]
        assert sent.queue == queue
    assert run_attributes(sent.message) == inherited


def test_sockets_and_canvases_receive_the_attributes_of_a_sender(
    store: Store, tmp_path: Path
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    stores.apply(store, stores.shop())
    inherited, payloads = run_attributes(FULL_MESSAGE), [calls.json_payload("1")]
    with open_control(settings, name="test") as opened:
        control, options = replace(opened, store=store), SendOptions(**inherited)
        calls.send(control, sockets.find(control, "shop/store.save"), payloads, options)
        canvases.send(control, step("store.save"), payloads, options, network="shop")
        assert [run_attributes(sent) for sent in control.broker.peek(QUEUE)] == [inherited] * 2
