from threading import Event

import pytest
from pika import URLParameters, exceptions

from flowctl.broker.rabbit import connection
from flowctl.broker.rabbit.connection import RabbitConnection, read_loss
from flowctl.broker.rabbit.loop import Loop
from tests.support.inbox import TIMEOUT

CLOSED = "ConnectionClosedByBroker:"


@pytest.mark.parametrize(
    ("error", "words", "denied"),
    [
        (exceptions.ProbableAuthenticationError(f"{CLOSED} (403)"), "password", True),
        (
            exceptions.ProbableAccessDeniedError(f"{CLOSED} vhost x not found"),
            'no virtual host "x"',
            True,
        ),
        (exceptions.ProbableAccessDeniedError(f"{CLOSED} refused"), "no access to", True),
        (exceptions.ProbableAuthenticationError("StreamLostError: EOF"), "while opening", False),
        (exceptions.ProbableAccessDeniedError("StreamLostError: EOF"), "while opening", False),
        (exceptions.ConnectionClosedByBroker(403, "ACCESS_REFUSED"), "403", True),
        (exceptions.ConnectionClosedByBroker(320, "CONNECTION_FORCED"), "320", False),
        (exceptions.StreamLostError("reset by peer"), "lost: reset by peer", False),
        (exceptions.AMQPHeartbeatTimeout("late"), "lost", False),
        (exceptions.ConnectionClosedByClient(200, "bye"), "closed", False),
        (
            exceptions.AMQPConnectionError(ConnectionRefusedError(111, "Connection refused")),
            "connection refused",
            False,
        ),
        (exceptions.AMQPConnectionError(), "AMQPConnectionError", False),
    ],
)
def test_connection_losses_get_readable_messages(
    error: Exception, words: str, denied: bool
) -> None:
    loss = read_loss(error)
    assert words in loss.reason
    assert loss.denied is denied


def test_an_attempt_that_an_error_ended_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts, repeated = [], Event()

    def connect(*_arguments: object, **_callbacks: object) -> object:
        attempts.append(1)
        if len(attempts) == 1:
            raise RuntimeError("can't start new thread")
        repeated.set()
        return object()

    monkeypatch.setattr(connection, "Connection", connect)
    loop = Loop("test")
    link = RabbitConnection(loop, [URLParameters("amqp://127.0.0.1")], "the broker")
    loop.call(link.open)
    try:
        assert repeated.wait(TIMEOUT)
    finally:
        loop.close()
