"""When a refusal replaces the publishing channel."""

from types import SimpleNamespace

from flowctl.broker.rabbit.publish import RENEWAL_INTERVAL, ChannelRenewal


def test_only_a_queue_that_never_accepted_anything_replaces_the_channel() -> None:
    times = [0.0]
    renewal = ChannelRenewal(SimpleNamespace(monotonic=lambda: times[-1]))
    renewal.working.add("full")
    assert [renewal.holds(queue, "message") for queue in ("full", "leaderless")] == [False, False]
    times.append(RENEWAL_INTERVAL)
    assert not renewal.holds("full", "message")
    assert not renewal.is_requested
    assert not renewal.holds("leaderless", "message")
    assert renewal.is_requested
