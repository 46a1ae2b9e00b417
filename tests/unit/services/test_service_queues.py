"""What a person does to single messages, and to dead letters."""

import pytest

from flowctl.model.calls.messages import Message
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.repairs import retry_letters
from tests.support.stores import apply, outgoing, shop

QUEUE = "shop.store.save"
DEAD = f"{QUEUE}.dead"


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    queues.ensure(control, [QUEUE, DEAD])
    return control


def ids(control: Control, queue: str) -> list[str]:
    return [message.id for message in queues.peek(control, queue)]


def test_dead_letters_of_a_plug_that_is_gone_go_to_their_socket(control: Control) -> None:
    plug = "shop.parse.rows-store.save"
    stores.enqueue(
        control,
        [
            outgoing("a", DEAD, origin="shop.gone"),
            outgoing("b", DEAD, origin=plug),
            outgoing("c", DEAD, origin=QUEUE),
        ],
    )
    assert retry_letters(control, DEAD, []) == {QUEUE: 2, plug: 1}
    assert (ids(control, QUEUE), ids(control, plug), ids(control, DEAD)) == (["a", "c"], ["b"], [])


def test_a_whole_id_means_one_message_though_others_begin_with_it(control: Control) -> None:
    control.broker.publish([outgoing("10", QUEUE), outgoing("1", QUEUE)])
    assert queues.remove(control, QUEUE, ["1"]) == 1
    assert ids(control, QUEUE) == ["10"]


def test_a_deep_queue_is_not_walked_from_its_front_for_each_page(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    walked: list[int] = []
    peek = queues.peek

    def record_peek(
        control: Control, queue: str, *, limit: int = 50, offset: int = 0
    ) -> list[Message]:
        walked.append(min(limit + offset, 400))
        return peek(control, queue, limit=limit, offset=offset)

    monkeypatch.setattr(queues, "PAGE", 10)
    monkeypatch.setattr(queues, "peek", record_peek)
    control.broker.publish([outgoing(f"m{number:03}", QUEUE) for number in range(400)])
    assert len(queues.all_messages(control, QUEUE)) == 400
    assert sum(walked) < 4 * 400
