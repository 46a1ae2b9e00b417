import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit import arguments
from flowctl.errors import BrokerDenied, BrokerMissing


def test_every_queue_is_a_quorum_queue() -> None:
    assert arguments.queue_arguments(QueueSpec(name="q")) == {
        "x-queue-type": "quorum",
        "x-delivery-limit": 1_000_000,
        "x-overflow": "reject-publish",
    }


def test_a_full_queue_refuses_and_never_drops() -> None:
    given = arguments.queue_arguments(QueueSpec(name="q", max_length=5))
    assert given["x-max-length"] == 5
    assert given["x-overflow"] == "reject-publish"


def test_expired_messages_are_dead_lettered_at_least_once() -> None:
    given = arguments.queue_arguments(QueueSpec(name="q", ttl=1.5, dead_letter="q.dead"))
    assert given["x-message-ttl"] == 1500
    assert given["x-dead-letter-exchange"] == ""
    assert given["x-dead-letter-routing-key"] == "q.dead"
    assert given["x-dead-letter-strategy"] == "at-least-once"
    assert given["x-overflow"] == "reject-publish"


@given(st.floats(min_value=0, max_value=4_000_000))
def test_delay_level_waits_long_enough_and_not_much_longer(seconds: float) -> None:
    level = arguments.delay_level(seconds)
    assert level >= seconds * 1000
    assert level <= max(112, (seconds * 1000 + 1) * 1.25)


def test_delay_levels_are_few() -> None:
    levels = {arguments.delay_level(tenth / 10) for tenth in range(1, 36_000)}
    assert len(levels) < 70


def test_pauses_grow_and_stay_short_in_the_first_minute() -> None:
    early = [arguments.reconnect_ceiling(n, outage=1) for n in range(20)]
    assert early == sorted(early)
    assert early[0] == pytest.approx(0.1)
    assert early[-1] == 3.0
    assert arguments.reconnect_ceiling(20, outage=61) == 5.0


def test_mismatch_reports_the_difference_and_the_remedy() -> None:
    error = arguments.mismatch(
        "q",
        "PRECONDITION_FAILED - inequivalent arg 'x-queue-type' for queue 'q' in vhost '/': "
        "received the value 'quorum' of type 'longstr' but current is none",
    )
    assert 'x-queue-type is none, expected "quorum"' in error.message
    assert "flowctl queue move q" in error.remedy


def test_unrecognised_mismatch_is_reported_verbatim() -> None:
    assert "something new" in arguments.mismatch("q", "something new").message


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({}, None),
        ({"x-first-death-queue": "q", "x-first-death-reason": "expired"}, ("expired", "q")),
        ({"x-first-death-queue": "flowctl.delay.112", "x-first-death-reason": "expired"}, None),
        ({"x-first-death-queue": "q", "x-first-death-reason": "rejected"}, None),
        ({"x-death": [{"queue": "q", "reason": "delivery_limit"}]}, ("delivery_limit", "q")),
        (
            {
                "x-first-death-queue": "flowctl.delay.112",
                "x-death": [{"queue": "q", "reason": "expired"}],
            },
            ("expired", "q"),
        ),
    ],
)
def test_only_a_queue_expires_a_message(headers: dict[str, object], expected: object) -> None:
    assert arguments.death_of(headers) == expected


def test_rejected_password_error_includes_a_hint() -> None:
    error = arguments.ConnectionLoss("refused", denied=True).error("amqp://me:***@h/")
    assert error.message == "amqp://me:***@h/: refused"
    assert "password" in error.remedy
    assert isinstance(error, BrokerDenied)


def test_missing_virtual_host_is_not_an_authentication_error() -> None:
    error = arguments.ConnectionLoss("gone", denied=True, missing=True).error("amqp://me:***@h/")
    assert isinstance(error, BrokerMissing)
