"""A hidden input is not described by the size and the type of the text that stands for it."""

from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.output.render.calls.call_tables import messages
from flowctl.output.render.calls.messagepage import message_lines
from tests.support.stores import NOON


def test_a_hidden_input_has_no_size_and_no_type() -> None:
    message = Message.first("a" * 32, Value(b"(hidden)", HIDDEN))
    page = [row.text.strip() for row in message_lines(message, "shop.tasks.pay", NOON)]
    assert page[:2] == ["Body", "(hidden)"]
    assert "8 B" not in messages([message], NOON).rows[0]
