"""Checks code against the list of sources that the administrator of this host allows.

The setting `allowed_sources` contains patterns: `https://git.example.org/shop/*` (repositories and
archives), `/srv/code/*` (folders), `pypi:NAME` (packages of the index that the host uses), `code` (in
recipes), `project` (uploaded), `command:NAME` (programs found through PATH) and `image:REGISTRY/NAME*` (container images). An
empty list allows everything.

Addresses are compared by scheme, user, host, port and path. Those that programs could read in
different ways are refused.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from flowctl.config.settings import redact
from flowctl.errors import BuildFailed, Misconfigured
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.container import full_name
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.recipe.syntax.requirements import ARCHIVES, packages, relative_path
from flowctl.text.formatting import first_of

_SCHEMES = {"https": 443, "http": 80, "ssh": 22, "file": None}
"""The schemes of addresses, with their ports."""
_SCP = re.compile(r"([\w.*?-]+@[\w.*?-]+):(?!//)(.+)", re.ASCII)
_HOST = re.compile(r"[\w.-]+|\[[0-9a-f:.]+\]", re.ASCII)
_UNCLEAR = re.compile(r"[\\ ]|%(?:2e|2f|5c|25|00)", re.IGNORECASE)
"""Characters that some programs replace, and encoded ones that separate folders."""
_PACKAGE = re.compile(r"([A-Za-z0-9](?:[\w.-]*[A-Za-z0-9])?)\s*(?:\[[^\]]*\])?\s*(.*)", re.ASCII)
_NAMED = ("pypi", "command", "image")
"""The kinds of sources that have a name instead of an address."""
_SEARCH_PATHS = (
    "PATH", "PYTHONPATH", "PYTHONHOME", "LD_PRELOAD", "LD_LIBRARY_PATH", "LD_AUDIT",
    "BASH_ENV", "NODE_PATH", "PERL5LIB", "RUBYLIB",
)  # fmt: skip
"""Variables that name places from which programs load code."""


class SourceRefused(BuildFailed):
    """The administrator of this host does not allow a source."""


class _SourceAddress(NamedTuple):
    """An address in the form in which it is compared."""

    scheme: str
    user: str
    """Only for ssh, where it can select other repositories."""
    host: str
    path: str


def check_patterns(allowed: Iterable[str]) -> None:
    """Check the patterns of the setting.

    Raises:
        Misconfigured: one of them has an unknown form and would match nothing.
    """
    for pattern in allowed:
        kind, colon, name = pattern.partition(":")
        is_named = bool(colon and name) and kind in _NAMED
        if pattern not in ("*", "code", "project") and not is_named and _place_of(pattern) is None:
            raise Misconfigured(
                f'allowed_sources: invalid pattern "{redact(pattern)}"',
                remedy="write https://HOST/PATH*, ssh://HOST/PATH*, /FOLDER/*, pypi:NAME, code, project, "
                "command:NAME or image:REGISTRY/NAME*",
            )


def check_assignment(assignment: Assignment, allowed: Sequence[str]) -> None:
    """Check everything that a processor takes code from, and code that replaces its functions.

    Raises:
        SourceRefused: something is not allowed.
    """
    if not allowed:
        return
    replaced = any(socket.task and socket.task.code for socket in assignment.sockets)
    for source in (*sources(assignment.processor.spec), *(["code"] if replaced else [])):
        _check(source, allowed)


def check_address(address: str, allowed: Sequence[str]) -> None:
    """Check the address of a repository.

    Raises:
        SourceRefused: it is not allowed.
    """
    if allowed:
        _check(address, allowed)


def _check(source: str, allowed: Sequence[str]) -> None:
    if not any(_matches(source, pattern) for pattern in allowed):
        shown = first_of([redact(pattern) for pattern in allowed])
        raise SourceRefused(
            f'source "{ascii(redact(source))[1:-1]}" is not allowed on this host',
            remedy=f"use an allowed one ({shown}), or have the administrator of the host add it to "
            "`allowed_sources`",
        )


def sources(spec: ProcessorSpec) -> Iterator[str]:
    """Yield everything that a processor takes code from, in the form of the patterns."""
    source = spec.source
    if source.code.strip():
        yield "code"
    if place := "project" if source.snapshot else source.url or source.path:
        yield place
    if source.kind is SourceKind.COMMAND:
        program = source.command[0] if source.command else ""
        is_file = "/" in program
        yield str(Path(source.path or "/", program)) if is_file else f"command:{program}"
    texts = packages(spec.requirements)
    yield from (
        _requirement(text) for text in texts if not (source.has_checkout and relative_path(text))
    )
    if spec.container.image:
        yield f"image:{full_name(spec.container.image)}"
        folders = (volume.partition(":")[0] for volume in spec.container.volumes)
        yield from (folder for folder in folders if folder.startswith("/"))
        return  # the search paths are those of the container
    for name in _SEARCH_PATHS:
        places = re.split(r"[:\s]" if name == "LD_PRELOAD" else ":", str(spec.env.get(name, "")))
        yield from (place if place.startswith("/") else f"./{place}" for place in places if place)


def _requirement(text: str) -> str:
    """Return `pypi:NAME` for a package of the index, else the address that the requirement names."""
    if "\\" in text or "${" in text:  # pip joins such lines, and inserts variables
        return text
    found = _PACKAGE.fullmatch(text)
    if found and found[2].startswith("@"):
        return found[2][1:].strip().partition(" ")[0]
    # Whatever contains a slash, or ends like an archive, may be a file for pip.
    if found and "/" not in text and not found[1].lower().endswith(ARCHIVES):
        return f"pypi:{found[1]}"
    word = text.partition(" ")[0]
    return word if ":" in word else posixpath.join("/", word)  # relative to the folder of the build


def _matches(source: str, pattern: str) -> bool:
    if pattern == "*":
        return True
    kind, colon, name = source.partition(":")
    if source in ("code", "project") or (colon and kind in _NAMED):
        allowed_scheme, _, names = pattern.partition(":")
        return kind == allowed_scheme and fnmatchcase(_normal(kind, name), _normal(kind, names))
    place = _place_of(source, is_pattern=False)
    allowed = _place_of(f"{pattern}*" if pattern.endswith("/") else pattern)
    return (
        place is not None
        and allowed is not None
        and place.scheme == allowed.scheme
        and allowed.user in ("", place.user)
        and fnmatchcase(place.host, allowed.host)
        and fnmatchcase(place.path, allowed.path)
    )


def _normal(kind: str, name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower() if kind == "pypi" else name


def _place_of(address: str, *, is_pattern: bool = True) -> _SourceAddress | None:
    """Return an address or a pattern of addresses as it is compared; None if it is unclear."""
    if address.startswith("/"):
        return _SourceAddress("file", "", "", _folder(address))
    try:
        return _read_url(address, is_pattern=is_pattern)
    except ValueError:
        return None


def _read_url(address: str, *, is_pattern: bool) -> _SourceAddress:
    """Return a URL as it is compared.

    Raises:
        ValueError: it is invalid, or programs may read it in different ways.
    """
    is_package, address = address.startswith("git+"), address.removeprefix("git+")
    if found := _SCP.fullmatch(address):
        address = f"ssh://{found[1]}/{found[2]}"
    parts = urlsplit(address)
    path = parts.path.rpartition("@")[0] or parts.path if is_package else parts.path
    host = (parts.hostname or "").rstrip(".")
    is_local = parts.scheme == "file" and host in ("", "localhost") and path.startswith("/")
    is_clear = address.isprintable() and not _UNCLEAR.search(address)
    # Some programs resolve `..` in the address, others as part of a local path.
    if parts.scheme not in _SCHEMES or not is_clear or ".." in path.split("/"):
        raise ValueError(address)
    if is_local:
        return _SourceAddress("file", "", "", _folder(unquote(path)))
    if parts.scheme == "file" or not host or not (is_pattern or _HOST.fullmatch(host)):
        raise ValueError(address)
    return _SourceAddress(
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
