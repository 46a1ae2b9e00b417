"""Checks code against the list of sources that the administrator of this host allows.

The setting `allowed_sources` contains patterns: `https://git.example.org/shop/*` (repositories and
archives), `/srv/code/*` (folders), `pypi:NAME` (packages of the index that the host uses), `code`
(in recipes), `project` (uploaded), `command:NAME` (programs found through PATH) and
`image:REGISTRY/NAME*` (container images). An empty list allows everything.
"""

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from urllib.parse import urlsplit

from msgspec.structs import replace

from agentd.provisioning.index_settings import is_pypi
from flowctl.base.config import source_addresses
from flowctl.base.config.settings import redact
from flowctl.base.text.formatting import first_of
from flowctl.errors import BuildFailed, Misconfigured
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.container import full_name
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.recipe.dependencies.collected import Table, dig
from flowctl.recipe.syntax.requirements import ARCHIVES, packages, relative_path

_PACKAGE = re.compile(r"([A-Za-z0-9](?:[\w.-]*[A-Za-z0-9])?)\s*(?:\[[^\]]*\])?\s*(.*)", re.ASCII)
_PYPI_FILES = "files.pythonhosted.org"
_NAMED = ("pypi", "command", "image")
"""The kinds of sources that have a name instead of an address."""
_SEARCH_PATHS = (
    "PATH", "PYTHONPATH", "PYTHONHOME", "LD_PRELOAD", "LD_LIBRARY_PATH", "LD_AUDIT",
    "BASH_ENV", "NODE_PATH", "PERL5LIB", "RUBYLIB",
)  # fmt: skip
"""Variables that name places from which programs load code."""


class SourceRefused(BuildFailed):
    """The administrator of this host does not allow a source."""


def check_patterns(allowed: Iterable[str]) -> None:
    """Check the patterns of the setting.

    Raises:
        Misconfigured: one of them has an unknown form and would match nothing.
    """
    for pattern in allowed:
        kind, colon, name = pattern.partition(":")
        is_named = bool(colon and name) and kind in _NAMED
        if (
            pattern not in ("*", "code", "project")
            and not is_named
            and source_addresses.normalized_address(pattern) is None
        ):
            raise Misconfigured(
                f'allowed_sources: invalid pattern "{redact(pattern)}"',
                remedy="write https://HOST/PATH*, ssh://HOST/PATH*, /FOLDER/*, pypi:NAME, code, "
                "project, command:NAME or image:REGISTRY/NAME*",
            )


def check_assignment(
    assignment: Assignment, allowed: Sequence[str], variables: Mapping[str, str] | None = None
) -> None:
    """Check everything that a processor takes code from, and code that replaces its functions.

    `variables` are those of its executors, which include the values of `env_file`.

    Raises:
        SourceRefused: something is not allowed.
    """
    if not allowed:
        return
    replaced = any(socket.task and socket.task.code for socket in assignment.sockets)
    spec = assignment.processor.spec
    spec = replace(spec, env={**(variables or {}), **spec.env})
    for source in tuple(sources(spec)):
        _check(source, allowed)
    if replaced:
        _check("code", allowed)


def check_packages(lines: Iterable[str], addresses: Iterable[str], allowed: Sequence[str]) -> None:
    """Check the requirements and the addresses that the files of a checkout name.

    Raises:
        SourceRefused: a package or an index is not allowed.
    """
    for address in addresses:
        if not is_pypi(address):
            check_address(address, allowed)
    for line in lines:
        check_address(_requirement(line), allowed)


def check_locked(
    entries: Iterable[Table], folder: Path, checkout: Path, allowed: Sequence[str]
) -> None:
    """Check entries of a pylock.toml in a folder of a checkout, whose own files are allowed.

    Raises:
        SourceRefused: a package, its index or the place of one of its files is not allowed.
    """
    if not allowed:
        return
    for entry in entries:
        for source in _locked_sources(entry, folder):
            if not source_addresses.matches(source, f"{checkout}/*"):
                _check(source, allowed)


def _locked_sources(entry: Table, folder: Path) -> Iterator[str]:
    """Yield what an entry of a pylock.toml takes code from.

    An index represents the files of its server.
    """
    index = entry.get("index", "")
    files = [dig(entry, "sdist"), *entry.get("wheels", ())]
    if index or any(files):
        yield f"pypi:{entry['name']}"
    if index and not is_pypi(index):
        yield index
    server = _PYPI_FILES if is_pypi(index) else urlsplit(index).netloc
    for file in (*files, dig(entry, "archive"), dig(entry, "vcs")):
        if "path" in file:
            yield str((folder / file["path"]).resolve())
        if "url" in file and not (server and urlsplit(file["url"]).netloc == server):
            yield file["url"]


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

    yield from filter(None, [spec.interpreter])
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
    """Return `pypi:NAME` for a package of the index, else the address in the requirement."""
    if "\\" in text or "${" in text:  # pip joins such lines, and inserts variables
        return text
    package = _PACKAGE.fullmatch(text)
    if package and package[2].startswith("@"):
        return package[2][1:].strip().partition(" ")[0]
    # Whatever contains a slash, or ends like an archive, may be a file for pip.
    if package and "/" not in text and not package[1].lower().endswith(ARCHIVES):
        return f"pypi:{package[1]}"
    location = text.partition(" ")[0]
    # A path is relative to the folder of the build.
    return location if ":" in location else posixpath.join("/", location)


def _matches(source: str, pattern: str) -> bool:
    if pattern == "*":
        return True
    kind, colon, name = source.partition(":")
    if source in ("code", "project") or (colon and kind in _NAMED):
        allowed_scheme, _, names = pattern.partition(":")
        return kind == allowed_scheme and fnmatchcase(_normal(kind, name), _normal(kind, names))
    return source_addresses.matches(source, pattern)


def _normal(kind: str, name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower() if kind == "pypi" else name
