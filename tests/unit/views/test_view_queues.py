from datetime import UTC, datetime

from flowctl.model.summaries import QueueRow
from flowctl.output.render.networks.flow_tables import queues

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_listing_without_counts_gives_the_reason():
    silent = QueueRow("shop.price.total", "shop", "socket", "price.total")
    assert "the broker does not respond" in queues([silent], NOW).footer


def test_listing_with_counts_has_no_note():
    explained = QueueRow("shop.price.total", "shop", "socket", "price.total", 0, 0, 1)
    assert queues([explained], NOW).footer == ""
