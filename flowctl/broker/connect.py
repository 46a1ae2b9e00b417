"""Creates the broker for a URL; its implementation is imported only when needed."""

from collections.abc import Callable
from pathlib import Path
from typing import cast

from flowctl.base.config.passwords import Candidates
from flowctl.base.config.settings import redact
from flowctl.base.system.files import path_in_url
from flowctl.broker.base import Broker, Shrink
from flowctl.errors import Misconfigured
from flowctl.model.addresses import QueueName
lazy from flowctl.base.system import platforms
lazy from flowctl.base.system.write_lock import check_sqlite
lazy from flowctl.broker.embedded.absent import AbsentBroker
lazy from flowctl.broker.embedded.broker import EmbeddedBroker
lazy from flowctl.broker.rabbit.broker import RabbitBroker

CONNECT_TIMEOUT = 15.0
"""Default seconds that a request waits for a connection."""


def open_broker(
    url: str,
    *,
    name: str = "",
    connect_timeout: float = CONNECT_TIMEOUT,
    passwords: Candidates = tuple,
    is_ordered: Callable[[QueueName], bool] = lambda _queue: False,
    may_have_delayed: Callable[[], bool] = lambda: True,
    shrink: Shrink | None = None,
) -> Broker:
    """Return the broker at `url`; it connects at its first use.

    `name` identifies this connection to administrators of the broker. A request fails after
    `connect_timeout` seconds if the broker is unreachable or its file is locked. Reading does not
    change the order in which a consumer receives the messages of a queue that `is_ordered`.
    RabbitMQ is searched for the delay queues of earlier releases only if it `may_have_delayed`.
    Without `shrink`, a message above RabbitMQ's limit of size is refused.

    Raises:
        Misconfigured: the URL is not supported, or the SQLite library is too old.
    """
    scheme = url.partition(":")[0]
    if scheme in {"amqp", "amqps"}:
        return RabbitBroker(
            url,
            name=name,
            connect_timeout=connect_timeout,
            passwords=passwords,
            is_ordered=is_ordered,
            may_have_delayed=may_have_delayed,
            shrink=shrink,
        )
    if scheme == "embedded":
        return _open_embedded(url, name, connect_timeout)
    raise Misconfigured(
        f'unsupported broker URL "{redact(url)}"',
        remedy="use a URL that begins with embedded://, amqp:// or amqps://",
    )


def embedded_path(url: str) -> Path:
    """Return the database file of an `embedded:` URL.

    >>> embedded_path("embedded:////var/lib/flowctl/broker.db")
    PosixPath('/var/lib/flowctl/broker.db')

    Raises:
        Misconfigured: it names no file.
    """
    path = url.removeprefix("embedded://")
    if not path.startswith("/") or not path.strip("/"):
        raise Misconfigured(
            f'broker URL "{redact(url)}" contains no file',
            remedy="use embedded:////absolute/path.db",
        )
    return path_in_url(path)


def _open_embedded(url: str, name: str, connect_timeout: float) -> Broker:
    if not platforms.HAS_DAEMONS:
        return cast("Broker", AbsentBroker())

    check_sqlite()
    return EmbeddedBroker(embedded_path(url), name=name, connect_timeout=connect_timeout)
