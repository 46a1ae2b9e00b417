"""When the certificates of the connections to the database and the broker expire.

Only certificates that are verified count: an expired one ends the connection. Those of the servers
are read with a TLS handshake, those of this client from their files.
"""

import socket
import ssl
import struct
from collections.abc import Iterator
from datetime import datetime
from itertools import chain
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from msgspec import Struct
lazy from cryptography.x509 import load_der_x509_certificate, load_pem_x509_certificate

from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.settings import Settings
from flowctl.base.config.tls import database_options
lazy from flowctl.broker.rabbit.address import parameters_of, tls_files

CONNECT_TIMEOUT = 5.0
"""Seconds for a server to respond."""
_REQUEST_TLS = struct.pack(">II", 8, 80877103)
"""The message with which clients of Postgres begin TLS."""
_VERIFIED = ("verify-ca", "verify-full")


class Certificate(Struct, frozen=True):
    """A certificate that a connection needs."""

    name: str
    """Whose it is, and which connection needs it."""
    expires_at: datetime


class _Unreachable(Struct, frozen=True):
    """The certificate of a server that does not respond."""

    name: str


def in_use(settings: Settings) -> list[Certificate]:
    """Return the certificates of this host's connections.

    Those of unreachable servers are omitted.
    """
    return survey(settings)[0]


def survey(settings: Settings) -> tuple[list[Certificate], set[str]]:
    """Return the certificates `in_use`, and the names of those that a server did not show."""
    results: list[Certificate | _Unreachable] = []
    if settings.state.startswith("postgres"):
        results += chain.from_iterable(map(_of_database, nodes_of(settings.state)))
    if settings.broker.startswith("amqps:"):
        results += chain.from_iterable(map(_of_broker, nodes_of(settings.broker)))

    certificates = [result for result in results if isinstance(result, Certificate)]
    unknown = {result.name for result in results if isinstance(result, _Unreachable)}

    # Of several nodes, the certificate that expires first.
    first = {
        certificate.name: certificate
        for certificate in sorted(certificates, key=lambda certificate: certificate.expires_at)[
            ::-1
        ]
    }
    names = dict.fromkeys(certificate.name for certificate in certificates)
    return [first[name] for name in names], unknown


def _of_database(url: str) -> Iterator[Certificate | _Unreachable]:
    parts = urlsplit(url)
    options = dict(parse_qsl(parts.query))
    client_certificate = options.get("sslcert", "")
    key = options.get("sslkey")
    if client_certificate:
        yield from _of_file("database", client_certificate)

    host = options.get("host", unquote(parts.hostname or ""))
    mode = (options | database_options(options | {"host": host})).get("sslmode", "")
    is_verified = mode in _VERIFIED or (mode == "require" and "sslrootcert" in options)
    is_one = "," not in host + options.get("port", "")  # the options may list several servers
    if is_verified and is_one and host and not host.startswith("/"):
        context = ssl.create_default_context()
        if client_certificate:
            _load(context, client_certificate, key)
        port = int(options.get("port") or parts.port or 5432)
        yield from _of_server("database", host, port, context, first=_REQUEST_TLS)


def _of_broker(url: str) -> Iterator[Certificate | _Unreachable]:
    is_verified, client_files = tls_files(url)
    if client_files:
        yield from _of_file("broker", client_files[0])
    parameters = parameters_of(url, "flowctl doctor")
    if is_verified and parameters.ssl_options is not None:
        tls = parameters.ssl_options
        yield from _of_server(
            "broker", parameters.host, parameters.port, tls.context, name=tls.server_hostname
        )


def _load(context: ssl.SSLContext, certificate: str, key: str | None) -> None:
    try:
        # An empty password: without one, OpenSSL asks for that of an encrypted key on the terminal.
        context.load_cert_chain(certificate, key, "")
    except OSError:
        return  # most servers show their certificate first


def _of_file(owner: str, file: str) -> Iterator[Certificate]:
    try:
        certificate = load_pem_x509_certificate(Path(file).read_bytes())
    except OSError, ValueError:
        return  # the connection reports it
    yield Certificate(f"client certificate for the {owner}", certificate.not_valid_after_utc)


def _of_server(
    owner: str,
    host: str,
    port: int,
    context: ssl.SSLContext,
    *,
    first: bytes = b"",
    name: str | None = None,
) -> Iterator[Certificate | _Unreachable]:
    """Read the certificate of a server.

    `name` is the one to request, if it is not that of the host.
    """
    # The certificate is only read: an expired one must not end the handshake.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        with socket.create_connection((host, port), CONNECT_TIMEOUT) as plain:
            if first:
                plain.sendall(first)
                if plain.recv(1) != b"S":
                    return
            with context.wrap_socket(plain, server_hostname=name or host) as encrypted:
                content = encrypted.getpeercert(binary_form=True)
        if content:
            certificate = load_der_x509_certificate(content)
            yield Certificate(f"certificate of the {owner}", certificate.not_valid_after_utc)
    except OSError, ValueError:  # the connection reports the cause
        yield _Unreachable(f"certificate of the {owner}")
