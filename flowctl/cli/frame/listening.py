"""Options of commands that serve other hosts: address and encryption."""

from ipaddress import ip_address
from typing import Annotated

import typer

from flowctl.errors import InvalidInput

Certificate = Annotated[
    str, typer.Option("--certificate", metavar="FILE", help="TLS certificate chain (PEM).")
]
Key = Annotated[
    str, typer.Option("--key", metavar="FILE", help="Private key of the certificate (PEM).")
]
BehindProxy = Annotated[
    bool, typer.Option("--behind-proxy", help="Accept other hosts without TLS, which a proxy adds.")
]


def is_unencrypted(host: str, certificate: str, key: str, *, behind_proxy: bool) -> bool:
    """Return whether other hosts would send tokens without TLS.

    Raises:
        InvalidInput: only one of the two files is given.
    """
    if bool(certificate) != bool(key):
        raise InvalidInput("give --certificate and --key together")
    return not (certificate or behind_proxy or _is_loopback(host))


def refuse_unencrypted(host: str, certificate: str, key: str, *, behind_proxy: bool) -> None:
    """Refuse to accept tokens from other hosts without TLS.

    >>> refuse_unencrypted("127.0.0.1", "", "", behind_proxy=False)

    Raises:
        InvalidInput: there is no encryption, or only one of the two files is given.
    """
    if is_unencrypted(host, certificate, key, behind_proxy=behind_proxy):
        raise InvalidInput(
            f"{host}: other hosts would send tokens unencrypted",
            remedy="add --certificate and --key, or --behind-proxy if a proxy adds TLS",
        )


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
