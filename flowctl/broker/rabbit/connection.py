"""A connection to RabbitMQ that is opened at first use and reconnects forever.

Only its loop's thread uses it, except for `wait`. A hung broker closes no socket, so silence is
detected: RabbitMQ sends something at least every half heartbeat, even during an alarm.

Of several nodes, the first that answers is used. A silent one delays the next by `NEXT_NODE` only.
Connections that share an `order` of the nodes all avoid the node that one of them has lost.
"""

import logging
import random
import re
import socket
from collections.abc import Callable, Sequence
from threading import Event
from typing import Any

import pika
from pika.exceptions import (
    AMQPHeartbeatTimeout,
    ChannelClosedByBroker,
    ConnectionClosedByBroker,
    ConnectionClosedByClient,
    ProbableAccessDeniedError,
    ProbableAuthenticationError,
    StreamLostError,
)

from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.passwords import Candidates
from flowctl.broker.rabbit.amqp.channel_limits import ChannelLimits
from flowctl.broker.rabbit.amqp.wire import Connection
from flowctl.broker.rabbit.arguments import REFUSED, ConnectionLoss, is_limit, reconnect_ceiling
from flowctl.broker.rabbit.loop import Loop
from flowctl.errors import BrokerUnavailable

SILENCE = 20.0
"""Seconds without a byte after which a connection counts as dead."""
DENIED_RETRY_DELAY = 30.0
"""Seconds between attempts after a refused password, so that the account is not locked."""
STABLE_AFTER = 30.0
"""Seconds after which a connection counts as stable and earlier failures are forgotten."""
NEXT_NODE = 0.5
"""Seconds without a connection after which the next node is tried as well."""
SILENT_ROUND = 3.0
"""Seconds after which `hurry` starts further attempts beside those without an answer."""
_TICK = 5.0
_ABORTED = re.compile(r"AMQPConnectionError: \('(.*)',\)")
"""How pika quotes the reason that `abort` was given."""
_NO_VHOST = (402, 530)
_NOT_FOUND = re.compile(r"vhost '?(.*?)'? not found")
_REPLY = re.compile(r"""ClosedByBroker: \((?P<code>\d+)\) (['"])(?P<text>.*)\2""")
_INTERNAL_ERROR = "541"

_log = logging.getLogger(__name__)


class RabbitConnection:
    """One connection; `on_up` and `on_down` are called in the loop's thread."""

    node: int | None = None
    """The index of the node of the open connection."""
    _next_node: Any = None
    """The timer for the attempt at the next node."""

    def __init__(
        self,
        loop: Loop,
        nodes: Sequence[pika.URLParameters],
        redacted_url: str,
        passwords: Candidates = tuple,
        order: list[int] | None = None,
    ) -> None:
        self.connection: Any = None
        """The open connection, or None."""
        self.blocked = ""
        """Why the broker accepts no publishes now, as reported by it; empty if it accepts them."""
        self.on_up: list[Callable[[Any], None]] = []
        self.on_down: list[Callable[[str], None]] = []
        self.on_blocked: list[Callable[[], None]] = []

        self._loop = loop
        self._nodes = list(nodes)
        self._order = order or list(range(len(nodes)))
        self._redacted_url = redacted_url
        self._limits = ChannelLimits()
        self._passwords = passwords
        self._passwords_left: list[str] = []
        """Passwords to try at once if the broker refuses this round of attempts."""

        self._clock: Clock = SystemClock()
        self._attempts: list[tuple[Any, int]] = []
        self._untried: list[int] = []
        self._refusal: ConnectionLoss | None = None
        """Why a node denied access in this round; it is reported rather than an outage."""
        self._timer: Any = None
        self._is_opened = False
        self._loss = ConnectionLoss("not connected yet")
        self._failures = 0
        self._since = self._round_began = self._clock.monotonic()
        self._received = (0, 0.0)
        """The number of received bytes, and when it was last seen to change."""

        self._decided = Event()
        """Set while there is a connection, or access is denied: `wait` then returns at once."""

        loop.on_crash.append(self.drop)

    def wait(self, timeout: float) -> None:
        """Wait until connected; call it from any thread but the loop's.

        Raises:
            BrokerUnavailable: there is no connection, with the reason.
        """
        if self.connection is not None:
            return
        self._loop.call(self.open)
        self._decided.wait(timeout)
        if self.connection is None:
            raise self.error()

    @property
    def denied(self) -> bool:
        """Whether the broker refused us, so that waiting does not help."""
        return self.connection is None and self._loss.denied

    def error(self) -> BrokerUnavailable:
        """Return why there is no connection, as an error for callers."""
        return self._loss.error(self._redacted_url)

    def open(self) -> None:
        """Start connecting, and reconnect until `close`."""
        if not self._is_opened:
            self._is_opened = True
            self._since = self._clock.monotonic()
            self._loop.later(_TICK, self._tick)
            self._connect()  # last: if it fails, `drop` repeats only this

    @property
    def has_other_nodes(self) -> bool:
        """Whether the URL names several nodes."""
        return len(self._order) > 1

    def hurry(self) -> float:
        """Try to connect now, without a pause; return the seconds since these attempts began."""
        age = self._clock.monotonic() - self._round_began
        is_due = self._timer is not None or age > SILENT_ROUND
        if self.connection is not None or self.denied or not is_due:
            return age
        self._loop.forget(self._timer)
        self._connect()
        return 0.0

    def drop(self, why: str) -> None:
        """Abort the present connection, or attempt to connect, and open a new one."""
        if self.connection is not None and self.connection.is_closed:
            # A callback of one of its channels has raised, so pika did not report its end.
            self._on_closed(self.connection, StreamLostError(why))
        elif self.connection is not None:
            self.connection.abort(why)
        elif self._is_opened and self._timer is None:
            self._abandon()
            self._on_lost(ConnectionLoss(why))

    def close(self, done: Callable[[], None]) -> None:
        """Close for good; `done` is called afterwards."""
        self._is_opened = False
        self._loss = ConnectionLoss("this connection was closed")
        self._loop.forget(self._timer)
        self._abandon(keep=1)
        to_close = self.connection or next((attempt for attempt, _ in self._attempts), None)
        if to_close is None or to_close.is_closed:
            done()
            return
        self._loop.later(3.0, lambda: to_close.abort("closing took too long"))
        self.on_down.append(lambda _why: done())
        # The broker reads nothing from this connection, so it would not confirm the close
        if self.blocked:
            to_close.abort("closed during an alarm")
        elif not to_close.is_closing:
            to_close.close()

    def _connect(self) -> None:
        self._timer = None
        self._round_began = self._clock.monotonic()
        self._passwords_left = list(self._passwords())
        self._log_in()

    def _log_in(self) -> None:
        if self._passwords_left:
            password = self._passwords_left.pop(0)
            for node in self._nodes:
                if isinstance(node.credentials, pika.PlainCredentials):
                    node.credentials.password = password
        if self._is_opened:
            self._untried = list(self._order)
            self._refusal = None
            self._try_node()

    def _try_node(self) -> None:
        self._loop.forget(self._next_node)
        node = self._untried.pop(0)
        self._next_node = self._loop.later(NEXT_NODE, self._try_node) if self._untried else None
        attempt = Connection(
            self._nodes[node],
            self._loop.io,
            self._limits,
            on_open_callback=self._on_opened,
            on_open_error_callback=self._on_open_failed,
            on_close_callback=self._on_closed,
        )
        self._attempts.append((attempt, node))

    def _take(self, connection: Any) -> int | None:
        """End an attempt and return its node; None if it was abandoned before."""
        for number, (attempt, node) in enumerate(self._attempts):
            if attempt is connection:
                del self._attempts[number]
                return node
        return None

    def _abandon(self, keep: int = 0) -> None:
        """Try no further node, and end all attempts but the first `keep`."""
        self._loop.forget(self._next_node)
        self._next_node = None
        self._untried = []
        abandoned = self._attempts[keep:]
        self._attempts = self._attempts[:keep]
        for attempt, _ in abandoned:
            if not (attempt.is_closed or attempt.is_closing):
                attempt.close()

    def _on_opened(self, connection: Any) -> None:
        node = self._take(connection)
        if node is None:
            connection.close()
            return

        self._abandon()
        self.connection = connection
        self.node = node
        self.blocked = ""
        self._since = self._clock.monotonic()
        self._received = (-1, self._since)
        connection.add_on_connection_blocked_callback(self._on_blocked)
        connection.add_on_connection_unblocked_callback(self._on_unblocked)

        if self._failures:
            _log.info("reconnected to %s", self._redacted_url)
        self._decided.set()
        for listener in self.on_up:
            listener(connection)

    def _on_open_failed(self, connection: Any, error: BaseException) -> None:
        if self._take(connection) is None:
            return
        loss = read_loss(error)
        if loss.denied:
            self._refusal = loss
        if self._untried:
            self._try_node()
        elif self._attempts:
            return
        elif self._refusal and self._passwords_left and self._is_opened:
            self._log_in()
        else:
            self._on_lost(self._refusal or loss)

    def _on_closed(self, connection: Any, error: BaseException) -> None:
        if connection is not self.connection:
            return
        self._limits.note_close(str(error), connection.granted_channels)
        if self._is_opened:
            # The node of a lost connection is the least likely one to answer.
            self._order.sort(key=lambda node: node == self.node)
        self.connection = self.node = None
        self.blocked = ""
        self._decided.clear()
        if self._clock.monotonic() - self._since > STABLE_AFTER:
            self._failures = 0
        self._since = self._clock.monotonic()
        self._on_lost(read_loss(error))

    def _on_lost(self, loss: ConnectionLoss) -> None:
        if self._is_opened:
            self._loss = loss
            self._try_again()
        # If waiting does not help, all callers are notified now.
        if loss.denied:
            self._decided.set()
        else:
            self._decided.clear()
        for listener in list(self.on_down):
            listener(loss.reason)

    def _try_again(self) -> None:
        outage = self._clock.monotonic() - self._since
        pause = random.uniform(0.1, max(0.1, reconnect_ceiling(self._failures, outage)))
        if self._loss.denied:
            pause = DENIED_RETRY_DELAY
        level = logging.DEBUG if self._failures else logging.WARNING
        _log.log(level, "%s: %s; retry in %.1f s", self._redacted_url, self._loss.reason, pause)
        self._failures += 1
        self._timer = self._loop.later(pause, self._connect)

    def _tick(self) -> None:
        if not self._is_opened:
            return
        self._loop.later(_TICK, self._tick)
        if self.connection is None:
            return
        received = self.connection.bytes_received
        now = self._clock.monotonic()
        if received != self._received[0]:
            self._received = (received, now)
        elif now - self._received[1] >= SILENCE:
            self.drop(f"no data from the broker for {SILENCE:g} s")

    def _on_blocked(self, _connection: Any, frame: Any) -> None:
        self.blocked = str(frame.method.reason) or "an alarm"
        _log.warning("%s accepts no messages: %s", self._redacted_url, self.blocked)
        self._notify_blocked()

    def _on_unblocked(self, _connection: Any, _frame: Any) -> None:
        self.blocked = ""
        _log.info("%s accepts messages again", self._redacted_url)
        self._notify_blocked()

    def _notify_blocked(self) -> None:
        for listener in self.on_blocked:
            listener()


def read_loss(error: BaseException) -> ConnectionLoss:
    """Return why a connection failed or ended."""
    if isinstance(error, ConnectionClosedByBroker):
        return _loss_from_close(error)
    if isinstance(error, ProbableAuthenticationError | ProbableAccessDeniedError):
        return _while_opening(error)
    if isinstance(error, ConnectionClosedByClient):
        return ConnectionLoss("this connection was closed")
    if isinstance(error, AMQPHeartbeatTimeout | StreamLostError):
        return ConnectionLoss(f"the connection was lost: {_innermost_cause(error)}")
    return ConnectionLoss(f"no connection: {_innermost_cause(error)}")


def channel_loss(error: BaseException) -> str:
    """Return why a channel was closed, which may be the loss of its connection.

    >>> channel_loss(StreamLostError("Stream connection lost: AMQPConnectionError: ('no data',)"))
    'no data'
    """
    match = _ABORTED.search(str(error))
    return match[1] if match else str(error)


def is_missing(error: BaseException) -> bool:
    """Return whether the broker closed a channel because the object is missing."""
    return isinstance(error, ChannelClosedByBroker) and error.reply_code == 404


def is_other(error: BaseException) -> bool:
    """Return whether the broker closed a channel because the object has other arguments."""
    # A limit of the virtual host has the same code.
    return (
        isinstance(error, ChannelClosedByBroker)
        and error.reply_code == 406
        and not is_limit(error.reply_text)
    )


def refusal_of(error: BaseException) -> str:
    """Return the broker's message if it closed a channel for a missing permission, else nothing."""
    if not isinstance(error, ChannelClosedByBroker) or error.reply_code != REFUSED:
        return ""
    return str(error.reply_text).removeprefix("ACCESS_REFUSED - ")


def _loss_from_close(error: ConnectionClosedByBroker) -> ConnectionLoss:
    text = f"the broker returned error {error.reply_code}: {error.reply_text}"
    if is_limit(error.reply_text):
        return ConnectionLoss(text)
    missing = error.reply_code in _NO_VHOST
    return ConnectionLoss(text, denied=missing or error.reply_code == REFUSED, missing=missing)


def _while_opening(
    error: ProbableAuthenticationError | ProbableAccessDeniedError,
) -> ConnectionLoss:
    """Distinguish a refusal from a loss: pika reports a refusal for every failure while opening."""
    text = str(error)
    if "ConnectionClosedByBroker" not in text:
        return ConnectionLoss(f"the connection was lost while opening: {text[:200]}")
    # It is not the login that is refused: a limit is reached, or the virtual host is down.
    reply = _REPLY.search(text)
    if reply and (is_limit(reply["text"]) or reply["code"] == _INTERNAL_ERROR):
        return ConnectionLoss(f"the broker returned error {reply['code']}: {reply['text']}")
    if isinstance(error, ProbableAuthenticationError):
        return ConnectionLoss("the broker refused the user or the password", denied=True)
    if missing := _NOT_FOUND.search(text):
        return ConnectionLoss(f'there is no virtual host "{missing[1]}"', denied=True, missing=True)
    return ConnectionLoss("the user has no access to the virtual host", denied=True)


def _innermost_cause(error: BaseException) -> str:
    """Return the innermost cause of nested exceptions."""
    cause: BaseException = error
    while inner := _nested_error(cause):
        cause = inner
    if isinstance(cause, socket.gaierror | OSError) and cause.strerror:
        return cause.strerror.lower()
    lines = str(cause).strip().splitlines()
    return (lines[0] if lines else type(cause).__name__)[:200]


def _nested_error(error: BaseException) -> BaseException | None:
    nested = list(getattr(error, "exceptions", ()))
    nested += [getattr(error, "exception", None), *error.args]
    return next((cause for cause in reversed(nested) if isinstance(cause, BaseException)), None)
