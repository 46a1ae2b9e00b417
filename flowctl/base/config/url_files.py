"""The certificate files that URLs of servers name (pure)."""

import re
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import quote, unquote, unquote_plus

_AUTHORITIES = ("sslrootcert", "sslcrl", "cacertfile", "ssl_ca_certs")
_CLIENTS = ("sslcert", "sslkey", "certfile", "keyfile", "ssl_certfile", "ssl_keyfile")
OPTION = rf"([?&]({'|'.join((*_AUTHORITIES, *_CLIENTS))})=)([^&]*)"
"""A pattern with three groups: the text before a path, the name of the option, and the path."""
_NO_FILES = ("", "system")
"""With `sslrootcert=system`, libpq uses the authorities of the operating system."""


class NamedFile(NamedTuple):
    """A file in an option of a URL."""

    path: str
    is_of_client: bool
    """Whether it identifies the client, and so may contain a private key."""


def files_in(url: str) -> list[NamedFile]:
    """Return the files that a URL names.

    >>> files_in("postgresql://db/x?sslrootcert=/etc/a%20b.pem&sslmode=verify-full")
    [NamedFile(path='/etc/a b.pem', is_of_client=False)]
    """
    return [
        NamedFile(path, match[2] in _CLIENTS)
        for match in re.finditer(OPTION, url)
        if (path := _path(url, match[3])) not in _NO_FILES
    ]


def with_files(url: str, paths: Mapping[str, str]) -> str:
    """Return a URL with other paths in place of some; the rest of it stays as it is written.

    >>> with_files("amqps://mq/?cacertfile=ca.pem&heartbeat=5", {"ca.pem": "/opt/a b.pem"})
    'amqps://mq/?cacertfile=/opt/a%20b.pem&heartbeat=5'
    """

    def exchange(match: re.Match[str]) -> str:
        path = _path(url, match[3])
        return match[1] + quote(paths[path]) if path in paths else match[0]

    return re.sub(OPTION, exchange, url)


def without_files(url: str) -> str:
    """Return a URL without its paths, which differ between machines.

    >>> without_files("amqps://mq/?cacertfile=/etc/ca.pem&heartbeat=5")
    'amqps://mq/?cacertfile=&heartbeat=5'
    """
    return re.sub(OPTION, r"\1", url)


def _path(url: str, text: str) -> str:
    """Decode the value of an option; for libpq, a plus sign is no space."""
    return unquote(text) if url.startswith("postgres") else unquote_plus(text)
