"""Bodies are shown as what they are, and never move a cursor."""

import doctest

from hypothesis import given
from hypothesis import strategies as st

from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import Value
from flowctl.output.render.basics import message_bodies
from flowctl.output.render.calls.call_tables import body_text, body_value


def test_docstring_examples_pass() -> None:
    failed, tried = doctest.testmod(message_bodies)
    assert tried >= 3
    assert not failed


@given(body=st.binary(max_size=200), kind=st.sampled_from(["text/plain", "application/json", ""]))
def test_any_body_can_be_printed(body: bytes, kind: str) -> None:
    assert all(
        line.isprintable()
        for line in message_bodies.pretty(Value(body, kind), most=100).split("\n")
    )


def test_numbers_are_shown_as_they_are_written() -> None:
    assert message_bodies.pretty(Value(b"[1.0, 10000000000000000000000001]")).split() == [
        "[", "1.0,", "10000000000000000000000001", "]",
    ]  # fmt: skip


def test_long_body_shows_how_much_is_omitted() -> None:
    assert message_bodies.pretty(Value("é".encode() * 10, "text/plain"), most=5).endswith(
        "éé\n... 15 bytes more"
    )


def test_arguments_by_name_are_shown_as_the_json_that_they_are() -> None:
    body = b'{"left":1,"right":[2]}'
    for kind in ("application/json", ARGUMENTS, BOUND):
        assert body_text(Value(body, kind)) == body.decode()
        assert body_value(Value(body, kind)) == {"left": 1, "right": [2]}
    assert body_text(Value(body, "image/png")) == "<22 B of image/png>"
