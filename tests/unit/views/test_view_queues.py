from datetime import UTC, datetime

from flowctl.model.summaries import QueueRow
from flowctl.render.networks.flow_tables import queues

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_a_listing_without_numbers_says_why():
    silent = QueueRow("shop.price.total", "shop", "socket", "price.total")
    assert "the broker does not respond" in queues([silent], NOW).footer


def test_a_listing_with_numbers_says_nothing():
    told = QueueRow("shop.price.total", "shop", "socket", "price.total", 0, 0, 1)
    assert queues([told], NOW).footer == ""
