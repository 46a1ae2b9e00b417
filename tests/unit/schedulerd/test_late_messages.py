"""Messages that arrive under the former name of a processor, such as steps of canvases that are under way."""

from collections.abc import Callable

from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.queues.queues import LONGEST, SOON, QueueSync
from tests.support.scheduler_fixtures import HandClock


def send(control: Control, name: str, queue: str) -> None:
    message = Message(id=CallId(name), run_id=RunId("r"), body=b"1")
    control.broker.publish([Outgoing(queue=queue, message=message)])


def test_messages_to_a_former_name_are_moved_for_some_minutes(
    control: Control, clock: HandClock, declare: Callable[..., None]
) -> None:
    declare(parse={})
    sync = QueueSync(control, FlowCache(control), 30.0)
    sync.run()
    assert sync.rest() == 30.0
    control.store.renaming.processor("shop", "parse", "read")
    sync.run()
    for number in range(3):
        clock.pass_(LONGEST)
        send(control, f"late{number}", "shop.parse.rows")
        sync.run()
        assert sync.rest() == SOON
        assert len(control.broker.peek("shop.read.rows")) == number + 1
    clock.pass_(SOON)
    sync.run()
    assert sync.rest() == LONGEST
