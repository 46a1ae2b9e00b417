"""Deliveries to webhooks in a `LocalFlow`."""

from pathlib import Path

import pytest

from flowctl import LocalFlow

RECIPE = """network: shop
processors:
  orders:
    typed: %s
    source:
      code: |
        def place(order: dict) -> dict: return order
        def ship(order: dict, payment: dict) -> list: return [order["item"], payment["sid"]]
    sockets:
      place: place
      ship: {join: {by: order_id, timeout: 3d}, webhook: {delivery_id: .sid}}
plugs:
- {from: orders.place, to: orders.ship, argument: order}
"""
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.mark.parametrize("typed", ["true", "false"])
@pytest.mark.slow
def test_a_delivery_completes_one_join_by_field(tmp_path: Path, typed: str) -> None:
    (file := tmp_path / "shop.yaml").write_text(RECIPE % typed)
    with LocalFlow() as flow:
        flow.load(file)
        flow.send("orders.place", {"order_id": 1, "item": "tea"})
        for body in ("order_id=2&sid=b", "order_id=1&sid=a") * 2:
            flow.deliver("orders.ship", body, FORM)
        for number, item in ((2, "cup"), (1, "unpaid"), (2, "unpaid")):
            flow.send("orders.place", {"order_id": number, "item": item})
        assert flow.results("orders.ship") == [["tea", "a"], ["cup", "b"]]
