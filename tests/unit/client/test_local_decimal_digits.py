"""A number in the JSON of another program reaches each kind of `Decimal` with all its digits."""

from decimal import Decimal
from typing import Any

import msgspec
import pydantic
import pytest

from flowctl import App, Composition, LocalFlow
from flowctl.errors import InvalidInput
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats import json_values
from flowctl.portable.formats.written_numbers import fraction_reader, keeping_digits
from flowctl.services.calls import json_text

LONG = "1.123456789012345678901"
JSON = {"Content-Type": "application/json"}


class Order(pydantic.BaseModel):
    total: Decimal = pydantic.Field(alias="Total")
    parts: list[Decimal | None] = []
    more: dict[str, Any] = {}


class Line(msgspec.Struct):
    total: Decimal
    rate: float


class Payment(pydantic.BaseModel):
    id: int
    amount: Decimal


app = App("digits")
paid = app.event("paid", Payment, by="id", webhook=True)


@app.task(webhook=True)
def order(order: Order) -> str:
    return repr([order.total, order.parts, order.more])


@app.task(webhook=True)
def line(line: Line) -> str:
    return repr(line)


@app.task(webhook=True)
def padded(amount: Decimal, padding: str) -> str:
    return str(amount)


@app.task
def book(payment: Payment | None) -> str:
    return str(payment.amount)


@app.task
def collect() -> Composition[str]:
    return paid.wait(1, timeout="1h") | book


@pytest.mark.slow
def test_the_body_of_a_webhook_keeps_its_digits():
    bodies = {
        order: f'{{"Total": {LONG}, "parts": [19.90, null], "more": {{"same": 19.90}}}}',
        line: f'{{"total": {LONG}, "rate": {LONG}}}',
        padded: f'{{"amount": {LONG}, "padding": "{"x" * (2 << 20)}"}}',
    }
    with LocalFlow() as flow:
        results = [
            flow.deliver(task, body.encode(), JSON).result() for task, body in bodies.items()
        ]

    assert results == [
        repr([Decimal(LONG), [Decimal("19.90"), None], {"same": 19.9}]),
        repr(Line(Decimal(LONG), float(LONG))),
        LONG,
    ]


@pytest.mark.slow
def test_an_event_keeps_its_digits():
    with LocalFlow() as flow:
        collected = collect.send()
        flow.deliver("digits/events.paid", f'{{"id": 1, "amount": {LONG}}}'.encode(), JSON)
        assert collected.result() == LONG


@pytest.mark.parametrize("annotation", [set[Decimal], list[str | Decimal]])
def test_a_number_that_pydantic_would_round_is_refused(annotation):
    model = pydantic.create_model("Model", amounts=(annotation, ...))
    with keeping_digits():
        parse = json_values.parser(fraction_reader())
        assert converter(model).load(parse('{"amounts": [1.50]}')) == model(
            amounts=[Decimal("1.5")]
        )
        with pytest.raises(Mismatch, match="write it as text"):
            converter(model).load(parse(f'{{"amounts": [{LONG}]}}'))


def test_json_of_a_stranger_keeps_its_digits_but_cannot_hide_a_member():
    body = json_text.normalize(f'{{"amount": {LONG}, "$flowctl_unset": ["amount"]}}')
    assert LONG.encode() in json_text.without_own_marks(body)
    with pytest.raises(InvalidInput, match="is reserved for flowctl"):
        json_text.normalize(r'{"details": 1, "\u0024flowctl_original": "e30="}')
