"""Convert a RabbitMQ URL to parameters of pika; TLS options are named as by RabbitMQ and Celery."""

import os
import socket
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pika

from flowctl.base.config.settings import redact
from flowctl.base.config.tls import UNVERIFIED, allow_private_authority, check_broker
from flowctl.errors import Misconfigured

HEARTBEAT = 15
"""Heartbeat interval in seconds."""
MAX_BODY = 512 * 1024 * 1024
"""The largest body in bytes that any RabbitMQ server accepts."""
_TLS = {
    "cacertfile": "ca", "ssl_ca_certs": "ca",
    "certfile": "certificate", "ssl_certfile": "certificate",
    "keyfile": "key", "ssl_keyfile": "key",
    "password": "password",
    "verify": "verify", "ssl_cert_reqs": "verify",
    "server_name_indication": "name", "ssl_server_hostname": "name",
}  # fmt: skip
"""Options of an `amqps://` address: those of RabbitMQ, and those of kombu."""
_BY_NETWORK = ("exchange", "network")
"""The option of accounts that have no permission for the default exchange: `?exchange=network`."""
_BY_SOCKET = ("exchange", "socket")
"""That of callers, which have none for the exchanges of networks either."""
_UNUSABLE = (ValueError, TypeError, SyntaxError, OSError)


def is_by_network(url: str) -> bool:
    """Return whether the user of a URL publishes to the exchanges of networks or of sockets.

    >>> is_by_network("amqp://ana:secret@mq/?exchange=network"), is_by_network("amqp://mq")
    (True, False)
    """
    return _BY_NETWORK in parse_qsl(url.partition("?")[2]) or is_by_socket(url)


def is_by_socket(url: str) -> bool:
    """Return whether the user of a URL publishes to the exchanges of sockets."""
    return _BY_SOCKET in parse_qsl(url.partition("?")[2])


def tls_files(url: str) -> tuple[bool, tuple[str, str] | None]:
    """Return whether this server is verified, and the certificate and the key of its clients."""
    tls = _tls_options(url)
    client_files = (tls["certificate"], tls.get("key", "")) if "certificate" in tls else None
    return _is_verified(tls), client_files


def tls_context(url: str) -> ssl.SSLContext:
    """Return the context for the HTTP API of this server, with the certificates of its AMQP URL.

    Raises:
        Misconfigured: they cannot be loaded.
    """
    context = _context(url.partition("?")[0], _tls_options(url))
    if (bundle := Path(os.environ.get("REQUESTS_CA_BUNDLE", ""))).is_file():
        context.load_verify_locations(bundle)
    return context


def _tls_options(url: str) -> dict[str, str]:
    options = parse_qsl(url.partition("?")[2])
    return {_TLS[option]: value for option, value in options if option in _TLS}


def _is_verified(tls: Mapping[str, str]) -> bool:
    """Return whether the server's certificate is verified: always, unless the URL forbids it."""
    return tls.get("verify", "").lower() not in UNVERIFIED


def parameters_of(url: str, name: str) -> pika.URLParameters:
    """Return the parameters of one connection attempt to `url`, under a name shown by the broker.

    Raises:
        Misconfigured: the URL is invalid, or lacks TLS for another host.
    """
    check_broker(url)
    place, _, query = url.partition("?")
    options = parse_qsl(query, keep_blank_values=True)
    tls = {_TLS[option]: value for option, value in options if option in _TLS}
    has_own_context = bool(tls) and place.lower().startswith("amqps:")
    parameters = _parse_url(
        place,
        [pair for pair in options if pair[0] not in _TLS and pair not in (_BY_NETWORK, _BY_SOCKET)],
        has_own_context=has_own_context,
    )

    parameters.connection_attempts = 1
    parameters.retry_delay = 0
    parameters.socket_timeout = 5
    parameters.stack_timeout = 10
    parameters.heartbeat = HEARTBEAT
    # Larger messages are refused individually by us; pika would close the connection.
    parameters.max_inbound_message_body_size = MAX_BODY
    # Publishes have separate deadlines; this closes a connection whose "unblocked" frame was lost.
    parameters.blocked_connection_timeout = 300
    parameters.client_properties = {"connection_name": name, "product": "flowctl"}

    keepalive = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
    # pika logs a warning for each option that the system lacks.
    parameters.tcp_options = {name: keepalive[name] for name in keepalive if hasattr(socket, name)}

    if has_own_context or (tls and parameters.ssl_options is not None):
        parameters.ssl_options = pika.SSLOptions(_context(place, tls), tls.get("name"))
    if parameters.ssl_options is not None and parameters.ssl_options.server_hostname is None:
        parameters.ssl_options.server_hostname = parameters.host
    return parameters


def _parse_url(
    place: str, options: list[tuple[str, str]], *, has_own_context: bool
) -> pika.URLParameters:
    """Parse with pika; an invalid option is named without its value, which may be a secret."""
    try:
        if not has_own_context:
            return pika.URLParameters(f"{place}?{urlencode(options)}")
        # For `amqps`, pika would load all authorities of the system, for each connection and node.
        parameters = pika.URLParameters(f"amqp:{place.partition(':')[2]}?{urlencode(options)}")
        parameters.port = urlsplit(place).port or parameters.DEFAULT_SSL_PORT
    except _UNUSABLE:
        wrong = next((option for option in options if not _is_usable(option)), None)
    else:
        return parameters
    what = f'the option "{wrong[0]}"' if wrong else "it"
    raise Misconfigured(f'broker "{redact(place)}": {what} cannot be used')


def _is_usable(option: tuple[str, str]) -> bool:
    try:
        pika.URLParameters(f"amqp://?{urlencode([option])}")
    except _UNUSABLE:
        return False
    return True


def _context(place: str, tls: dict[str, Any]) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=tls.get("ca"))
        if "certificate" in tls:
            context.load_cert_chain(tls["certificate"], tls.get("key"), tls.get("password"))
    except OSError as error:  # so are the errors of ssl
        raise Misconfigured(
            f'broker "{redact(place)}": its certificates cannot be loaded: '
            f"{error.strerror or error}",
            remedy="check cacertfile, certfile, keyfile and password",
        ) from None

    if "ca" in tls:
        allow_private_authority(context)
    if not _is_verified(tls):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
