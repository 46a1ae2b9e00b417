"""Compares addresses and folders with the patterns of the setting `allowed_sources`.

Addresses are compared by scheme, user, host, port and path. Those that programs could read in
different ways are refused.
"""

import os
import posixpath
import re
from fnmatch import fnmatchcase
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

_SCHEMES = {"https": 443, "http": 80, "ssh": 22, "file": None}
"""The schemes of addresses, with their ports."""
_SCP = re.compile(r"([\w.*?-]+@[\w.*?-]+):(?!//)(.+)", re.ASCII)
_HOST = re.compile(r"[\w.-]+|\[[0-9a-f:.]+\]", re.ASCII)
_UNCLEAR = re.compile(r"[\\ ]|%(?:2e|2f|5c|25|00)", re.IGNORECASE)
"""Characters that some programs replace, and encoded ones that separate folders."""


class SourceAddress(NamedTuple):
    """An address in the form in which it is compared."""

    scheme: str
    user: str
    """Only for ssh, where it can select other repositories."""
    host: str
    path: str


def matches(source: str, pattern: str) -> bool:
    """Return whether a pattern allows an address or a folder."""
    if pattern == "*":
        return True
    place = normalized_address(source, is_pattern=False)
    allowed = normalized_address(f"{pattern}*" if pattern.endswith("/") else pattern)
    return (
        place is not None
        and allowed is not None
        and place.scheme == allowed.scheme
        and allowed.user in ("", place.user)
        and fnmatchcase(place.host, allowed.host)
        and fnmatchcase(place.path, allowed.path)
    )


def normalized_address(address: str, *, is_pattern: bool = True) -> SourceAddress | None:
    """Return an address or a pattern of addresses as it is compared; None if it is unclear."""
    if address.startswith("/"):
        return SourceAddress("file", "", "", _folder(address))
    try:
        return _read_url(address, is_pattern=is_pattern)
    except ValueError:
        return None


def _read_url(address: str, *, is_pattern: bool) -> SourceAddress:
    """Return a URL as it is compared.

    Raises:
        ValueError: it is invalid, or programs may read it in different ways.
    """
    is_package = address.startswith("git+")
    address = address.removeprefix("git+")
    if match := _SCP.fullmatch(address):
        address = f"ssh://{match[1]}/{match[2]}"

    parts = urlsplit(address)
    # The address of a package may end with `@REF`, which is no part of the path.
    path = parts.path.rpartition("@")[0] or parts.path if is_package else parts.path
    host = (parts.hostname or "").rstrip(".")
    is_local = parts.scheme == "file" and host in ("", "localhost") and path.startswith("/")
    is_clear = address.isprintable() and not _UNCLEAR.search(address)

    # Some programs resolve `..` in the address, others as part of a local path.
    if parts.scheme not in _SCHEMES or not is_clear or ".." in path.split("/"):
        raise ValueError(address)
    if is_local:
        return SourceAddress("file", "", "", _folder(unquote(path)))
    if parts.scheme == "file" or not host or not (is_pattern or _HOST.fullmatch(host)):
        raise ValueError(address)
    return SourceAddress(
        scheme=parts.scheme,
        user=(parts.username or "") if parts.scheme == "ssh" else "",
        host=host if parts.port in (None, _SCHEMES[parts.scheme]) else f"{host}:{parts.port}",
        path=_normal_path(unquote(path)) + (f"?{parts.query}" if parts.query else ""),
    )


def _normal_path(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/")).removesuffix(".git")


def _folder(path: str) -> str:
    """Return the real path of a folder; wildcards in a pattern are names that do not exist."""
    return os.path.realpath(path)
