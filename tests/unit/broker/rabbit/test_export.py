from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from flowctl.broker.properties import to_properties
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.export import with_delay
from tests.support.inbox import message

NOW = datetime(2026, 12, 20, 12, tzinfo=UTC)
PLACE = b"\x07delayed\x10shop.price.total"


@pytest.mark.parametrize(
    ("passed", "fields", "left"),
    [
        (3000, {}, 600),
        (4000, {}, 0),
        (-5, {}, 3600),  # the clock of the sender is ahead
        (3000, {"attempt": 2}, 3600),
        (3000, {"again": True}, 3600),
    ],
)
def test_a_delayed_message_keeps_the_rest_of_its_delay(
    passed: int, fields: dict[str, Any], left: float
) -> None:
    sent = message(sent_at=NOW - timedelta(seconds=passed), **fields)
    raw = Delivered(1, "tag", 7, False, to_properties(sent), sent.body, PLACE)
    found = with_delay(raw, 3600.0, NOW)
    assert (found.queue, found.message, found.delay) == ("shop.price.total", sent, left)
