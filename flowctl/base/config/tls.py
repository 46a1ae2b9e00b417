"""Verification of servers: one on another host needs TLS, unless its URL declines that.

Python requires extensions that authorities made with plain `openssl req -x509` lack. An authority
that the user has named is trusted as other clients do: chain, host name and dates are verified.
"""

import ipaddress
import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl
lazy import ssl

lazy from requests.adapters import HTTPAdapter
lazy from urllib3.util import create_urllib3_context

from flowctl.base.config.addresses import hosts_of
from flowctl.errors import Misconfigured

if TYPE_CHECKING:
    from requests import Session

UNVERIFIED = frozenset({"verify_none", "none", "cert_none"})
"""The values with which the URL of a broker declines verification."""
DATABASE_REMEDY = (
    "servers on other hosts need verified TLS: add sslrootcert=FILE to the URL for a private "
    "authority, or sslmode=prefer to do without"
)


def is_local(host: str) -> bool:
    """Return whether a connection to a host, or to a folder with a socket, stays on this machine.

    >>> [is_local(host) for host in ("localhost", "::1", "/run/postgresql", "", "db", "10.0.0.1")]
    [True, True, True, True, False, False]
    """
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() in ("", "localhost") or host.startswith(("/", "@"))


def database_options(given: Mapping[str, str]) -> dict[str, str]:
    """Return the options of libpq that verify a server on another host; none if the user chose.

    >>> database_options({"host": "db", "sslrootcert": "/ca.pem"})
    {'sslmode': 'verify-full'}
    >>> database_options({"host": "db", "sslmode": "prefer"}), database_options({"host": "::1"})
    ({}, {})
    """
    if given.keys() & {"sslmode", "service"} or os.environ.keys() & {"PGSSLMODE", "PGSERVICE"}:
        return {}

    hosts = given.get("hostaddr") or given.get("host") or os.environ.get("PGHOST", "")
    if all(map(is_local, hosts.split(","))):
        return {}

    options = {"sslmode": "verify-full"}
    has_authority = "sslrootcert" in given or "PGSSLROOTCERT" in os.environ
    if not (has_authority or Path(os.path.expanduser("~/.postgresql/root.crt")).exists()):  # noqa: PTH111
        # The OpenSSL in the wheel of the driver may not know the folders of this system.
        options["sslrootcert"] = ssl.get_default_verify_paths().cafile or "system"
    return options


def check_broker(url: str) -> None:
    """Raise `Misconfigured` if a URL sends its login to another host in plain text, unasked."""
    if not url.startswith("amqp:"):
        return

    options = dict(parse_qsl(url.partition("?")[2]))
    if options.get("verify", options.get("ssl_cert_reqs", "")).lower() in UNVERIFIED:
        return

    for host in hosts_of(url):
        if not is_local(host):
            raise Misconfigured(
                f"amqp:// would send the password and all messages to {host} without encryption",
                remedy="begin the URL of the broker with amqps://, "
                "or add verify=verify_none to its options to do without TLS",
            )


def allow_private_authority(context: ssl.SSLContext) -> None:
    """Verify certificates without the strict checks of their form."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT


def allow_in_session(session: Session) -> None:
    """Do the same for all requests of a session."""
    context = create_urllib3_context()
    allow_private_authority(context)
    adapter = HTTPAdapter()
    adapter.poolmanager.connection_pool_kw["ssl_context"] = context
    session.mount("https://", adapter)
