"""Names and arguments of queues in RabbitMQ, delays, and translation of its errors. Pure.

Every queue is a durable quorum queue, reached through the default exchange.

flowctl delays messages in the database, not in the broker. Messages that earlier releases delayed
wait in one queue per delay level (`flowctl.delay.<ms>ms`) and then pass `flowctl.due`, to which
every queue is bound under its own name. If the target was deleted meanwhile, they go to
`flowctl.lost`. `delay_level` and `delay_names` serve only to find these queues, so they must give
the levels and names of those releases.

The default exchange reaches every queue. So the accounts of people publish to the exchanges
`flowctl.network.NAME`, to which only the queues of that network are bound. Topic permissions would
not be enough: RabbitMQ 3.10 does not apply them to the routing keys in a `CC` header.
"""

import re
from collections.abc import Mapping
from shlex import quote
from typing import Any

import msgspec

from flowctl.base.system.backoff import Backoff
from flowctl.broker.base import QueueSpec
from flowctl.errors import (
    BrokerDenied,
    BrokerMissing,
    BrokerUnavailable,
    FlowError,
    QueueMismatch,
)
from flowctl.model.addresses import QueueName, first_queue, network_of
from flowctl.model.calls.messages import BROKER_REASONS

DUE = "flowctl.due"
"""The exchange that routes a delayed message to its queue."""
LOST = QueueName("flowctl.lost")
"""The exchange and queue of delayed messages whose queue was deleted while they waited."""
DELAY = "flowctl.delay."
"""Prefix of the exchanges and queues in which delayed messages wait."""
NETWORK = "flowctl.network."
"""Prefix of the exchanges to which only the queues of one network are bound."""
SOCKET = "flowctl.socket."
"""Prefix of the exchanges, only for callers, to which only the queue of one socket is bound."""
PROBE = "flowctl.probe"
"""The name of a queue that is never declared, and of an exchange that leads only to `MAJORITY`."""
MAJORITY = "flowctl._majority"
"""The queue that confirms and drops the probes of `majority.py`; no plug can have this name."""
MAJORITY_ARGUMENTS = {
    "x-queue-type": "quorum",
    # No policy overrides these: the lower time applies, and the queue's own way for dead letters.
    "x-message-ttl": 0,
    "x-dead-letter-exchange": "",
    "x-dead-letter-routing-key": PROBE,
    "x-dead-letter-strategy": "at-most-once",
    # A replica on each node, so that its majority is that of the cluster. The default is three.
    "x-quorum-initial-group-size": 9,
}
LEAST_DELAY = 100
"""Milliseconds; shorter delays are rounded up to this."""
LONGEST_DELAY = 2**32 - 1
"""Maximum milliseconds of a delay in RabbitMQ."""
_DELIVERY_LIMIT = 1_000_000
"""Disables RabbitMQ 4's limit, which drops a message after 20 returns; flowctl counts attempts."""

OVERFLOW, REJECT = "x-overflow", "reject-publish"
"""Without this argument, a length that a policy sets makes the broker drop the oldest messages."""
# At-least-once dead lettering requires this overflow.
_SAFE_DEAD_LETTERS = {"x-dead-letter-strategy": "at-least-once", OVERFLOW: REJECT}
_MISMATCH = re.compile(
    r"inequivalent arg '(?P<name>[^']+)'.*?received (?P<wanted>.+?) but current is (?P<found>.+)$",
    re.DOTALL,
)
_VALUE = re.compile(r"^the value '(?P<value>[^']*)'.*$", re.DOTALL)
REFUSED = 403
"""Reply code for a missing permission."""
_RIGHT = re.compile(
    r"access to \w+ '(?P<name>.*)' in vhost '(?P<vhost>.*)' refused for user '(?P<user>.*)'"
)
_SIZE = re.compile(r"message size \d+ is larger than .*?(\d+)")


def queue_arguments(spec: QueueSpec) -> dict[str, Any]:
    """Return the arguments with which a queue is declared."""
    arguments: dict[str, Any] = {"x-queue-type": "quorum", "x-delivery-limit": _DELIVERY_LIMIT}
    if spec.name != LOST:  # earlier releases fail if this queue has other arguments
        arguments[OVERFLOW] = REJECT
    if spec.max_length:
        arguments["x-max-length"] = spec.max_length
    if spec.ttl:
        arguments["x-message-ttl"] = max(1, round(spec.ttl * 1000))
    if spec.dead_letter:
        arguments |= _SAFE_DEAD_LETTERS | {
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": spec.dead_letter,
        }
    return arguments


def earlier_arguments(spec: QueueSpec) -> dict[str, Any]:
    """Return the arguments with which earlier releases declared a queue; such a queue is kept."""
    arguments = queue_arguments(spec)
    if not (spec.max_length or spec.dead_letter):
        arguments.pop(OVERFLOW, None)
    return arguments


def network_exchange(queue: QueueName) -> str:
    """Return the exchange to which only the queues in the network of `queue` are bound.

    >>> network_exchange("shop.price.total")
    'flowctl.network.shop'
    """
    return NETWORK + network_of(queue)


def socket_exchange(queue: QueueName) -> str:
    """Return the exchange through which callers reach a queue.

    A permission for one routing key would not limit a caller: the headers CC and BCC add others.
    """
    return SOCKET + first_queue(queue)


def delay_names(level: int) -> tuple[QueueName, QueueName]:
    """Return both names that earlier releases gave the queue in which messages wait `level` ms.

    The second is the older. Its queues set no limit of deliveries: RabbitMQ 4.0 to 4.2 sends a
    message on too early when it was looked at 20 times.
    """
    return QueueName(f"{DELAY}{level}ms"), QueueName(f"{DELAY}{level}")


def delay_level(seconds: float) -> int:
    """Return the delay level for `seconds`: at least that long, at most 25 % longer.

    >>> delay_level(0.01), delay_level(1), delay_level(1.1), delay_level(60)
    (112, 1024, 1280, 65536)
    """
    # Round up to whole milliseconds, and then to three significant bits.
    millis = max(LEAST_DELAY, -int(-seconds * 1000 // 1))
    step = 1 << max(0, millis.bit_length() - 3)
    return -(-millis // step) * step


def reconnect_ceiling(failures: int, outage: float) -> float:
    """Return the maximum pause in seconds before the next attempt; the actual pause is random.

    In the first minute of an outage it stays short, so that a restarted broker is found quickly.
    """
    ceiling = 3.0 if outage < 60 else 5.0
    return Backoff(0.1, ceiling).delay(failures + 1)


UNTRUSTED = (
    "add the certificate of its authority to FLOWCTL_BROKER: ?cacertfile=FILE, "
    "and use a host name that is in its certificate"
)
"""The remedy if the certificate of a server cannot be verified."""
_LIMITED = (
    "raise the limit (rabbitmqctl set_vhost_limits, set_user_limits, or rabbitmq.conf), "
    "or stop or delete some processors"
)


def is_limit(text: str) -> bool:
    """Return whether a message of the broker names a limit of connections, channels or queues.

    >>> is_limit("queue limit in vhost 'a' (1) is reached")
    True
    >>> is_limit("inequivalent arg 'x-delivery-limit'")
    False
    """
    return re.search(r" limit .*is reached|reached (the )?maximum", text) is not None


class ConnectionLoss(msgspec.Struct, frozen=True):
    """Why there is no connection; `denied` if retrying soon would not help."""

    reason: str
    denied: bool = False
    missing: bool = False
    """Whether the virtual host does not exist."""

    def error(self, place: str) -> BrokerUnavailable:
        """Return the error for callers; `place` is the redacted URL."""
        text = f"{place}: {self.reason}"
        if is_limit(self.reason):
            return BrokerUnavailable(text, remedy=_LIMITED)
        if not self.denied:
            is_untrusted = "certificate verify failed" in self.reason
            other = "check that RabbitMQ is running and the address is correct"
            return BrokerUnavailable(text, remedy=UNTRUSTED if is_untrusted else other)
        remedy = "check the user, the password and the virtual host in FLOWCTL_BROKER"
        return (BrokerMissing if self.missing else BrokerDenied)(text, remedy=remedy)


def mismatch(queue: QueueName, text: str) -> QueueMismatch:
    """Return the error for a queue that exists with other arguments, from the broker's message."""
    match = _MISMATCH.search(text)
    detail = text
    if match:
        desired, current = (_value(match[name]) for name in ("wanted", "found"))
        detail = f"{match['name']} is {current}, expected {desired}"
    return QueueMismatch(
        f'queue "{queue}" exists with other arguments: {detail}',
        remedy="start a scheduler, which applies the limits of the recipe; "
        f"or move its messages away (flowctl queue move {queue} OTHER) and delete it",
    )


def size_limit(text: str) -> int | None:
    """Return the broker's limit if its message says that a message was too large.

    >>> size_limit("PRECONDITION_FAILED - message size 30 is larger than configured max size 20")
    20
    """
    match = _SIZE.search(text)
    return int(match[1]) if match else None


def refusal(queue: QueueName, code: int, text: str) -> FlowError:
    """Return the error for an operation on a queue that failed for an unknown reason."""
    if code == REFUSED:
        return permission_error(text)
    return BrokerUnavailable(
        f'queue "{queue}": the broker returned error {code}: {text}',
        remedy=_LIMITED if is_limit(text) else "",
    )


def permission_error(text: str) -> BrokerDenied:
    """Return the error for a missing permission, from the broker's message.

    >>> refused = "ACCESS_REFUSED - access to queue 'q' in vhost '/' refused for user 'web'"
    >>> permission_error(refused).message
    "access to queue 'q' in vhost '/' refused for user 'web'"
    """
    match = _RIGHT.search(text)
    vhost, user = (quote(match["vhost"]), quote(match["user"])) if match else ("VHOST", "USER")
    return BrokerDenied(
        text.removeprefix("ACCESS_REFUSED - "),
        remedy=f"grant the right: flowctl user update {user} --grant RIGHT, or without an account "
        f"rabbitmqctl set_permissions -p {vhost} {user} CONFIGURE WRITE READ",
    )


def refused_name(text: str) -> str:
    """Return the queue or exchange of a refusal; the default exchange has an empty name.

    >>> refused_name("access to exchange 'amq.default' in vhost '/' refused for user 'web'")
    ''
    """
    match = _RIGHT.search(text)
    return match["name"].removeprefix("amq.default") if match else ""


def word(server: Mapping[str, Any], key: str) -> str:
    """Return a property that RabbitMQ reports at login, such as `version`, as text."""
    value = server.get(key, "")
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def death_of(headers: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return why the broker made a message a dead letter, and its queue; ignore delay queues."""
    deaths = headers.get("x-death")
    if isinstance(deaths, list) and deaths and isinstance(deaths[0], dict):  # the latest is first
        reason = deaths[0].get("reason")
        queue = deaths[0].get("queue")
    else:
        reason = headers.get("x-first-death-reason")
        queue = headers.get("x-first-death-queue")
    if reason in BROKER_REASONS and isinstance(queue, str) and not queue.startswith(DELAY):
        return str(reason), queue
    return None


def _value(text: str) -> str:
    """Return the value of an argument from its description in a message of the broker."""
    match = _VALUE.match(text.strip())
    return f'"{match["value"]}"' if match else text.strip()
