"""The fixture `local_flow` runs the tasks in this process, on a simulated clock."""

from datetime import timedelta
from decimal import Decimal
from unittest import mock
from uuid import uuid4

import pytest
from fastapi.testclient import TestClient

from webshop import bank
from webshop.models import Order
from webshop.tasks import app, checkout, close_day, mail
from webshop.web import api

client = TestClient(api)


@pytest.fixture
def order():
    return {"id": str(uuid4()), "email": "ann@example.org", "card": "valid", "items": {"tea": 2}}


def buy(order):
    return client.get(client.post("/orders", json=order).json()["receipt"])


def test_order_is_paid_and_confirmed(local_flow, order):
    assert buy(order).json() == {"order": order["id"], "total": "9.00"}
    assert local_flow.sent(mail)[0]["text"] == "Thank you. We have received 9.00 EUR."


def test_repeated_request_is_charged_once(local_flow, order):
    with mock.patch.object(bank, "charge") as charge:
        assert buy(order).json() == buy(order).json()
    charge.assert_called_once_with("valid", Decimal("9.00"), idempotency_key=mock.ANY)


def test_invalid_order_is_not_sent(local_flow, order):
    assert client.post("/orders", json=order | {"items": {"tea": 0}}).status_code == 422
    assert local_flow.sent(checkout) == []


def test_unknown_receipt(local_flow):
    assert client.get(f"/receipts/{uuid4().hex}").status_code == 404


def test_payment_is_retried(local_flow, order):
    handle = checkout.send(Order(**order | {"card": "flaky"}))
    assert handle.result().total == Decimal("9.00")
    assert handle.call.attempt == 2


def test_declined_card_sends_no_mail(local_flow, order):
    assert buy(order | {"card": "declined"}).status_code == 402
    assert local_flow.sent(mail) == []


def test_review_is_requested_after_a_week(local_flow, order, caplog):
    caplog.set_level("INFO")
    buy(order)
    local_flow.advance("6d")
    assert "How do you like" not in caplog.text
    local_flow.advance("1d")
    assert "How do you like" in caplog.text


def test_each_day_is_paid_out(local_flow):
    local_flow.load(app)
    local_flow.advance("2d")
    first, second = local_flow.results(close_day)
    assert second - first == timedelta(days=1)
