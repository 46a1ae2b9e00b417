"""What is known of the dependencies of a project before its tool has run.

The other modules of this package fill one `Dependencies`, from which plans warn and hosts build an
environment. The tool is uv, Poetry or pip. A package inside the project is imported from its folder
where possible, so that an edit needs no build; otherwise the tool installs the package.
"""

import posixpath
import re
import tomllib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache
from typing import Any, NamedTuple

from packaging.markers import Marker
from packaging.utils import canonicalize_name

from flowctl.errors import InvalidInput, NotText
from flowctl.model.networks.naming import nearest

Table = Mapping[str, Any]
Entries = Mapping[str, Sequence[Table]]
"""The entries of a lock file by name; a package may have several versions or sources."""
OWN_NAMES = ("flowctl", "flowctl-cluster", "flowctl-client")
_FLOWCTL = re.compile(
    r"flowctl([-_.](cluster|client))?(?![\w.-])|\S*[#&]egg=flowctl[-_](cluster|client)(?![\w.-])"
    r"|\S*/flowctl([-_](cluster|client))?(-\d[^/]*|\.git|/|/\.ci/client/?)?($|[\s@#\[;])",
    re.IGNORECASE,
)
_SELECTION = re.compile(
    r"""\bextra\s*([=!])=\s*['"]([^'"]*)['"]"""
    r"""|['"]([^'"]*)['"]\s+(not\s+)?in\s+(extras|dependency_groups)"""
)
_parse = lru_cache(16)(tomllib.loads)


class Tool(StrEnum):
    """What reads the file that lists the dependencies."""

    UV = "uv"
    POETRY = "poetry"
    PYLOCK = "pylock"
    PIP = "pip"
    UV_PIP = "uv pip"  # a requirements file whose project or packages have settings of uv
    ANY = "any"  # standard metadata, which means the same to pip and uv


class Need(NamedTuple):
    """A package of a lock file, or one of its extras."""

    name: str
    extra: str = ""


class Line(NamedTuple):
    """A line of a requirements file, as the installer gets it."""

    number: int
    text: str
    is_requirement: bool = False
    """False for options and constraints."""

    @property
    def has_hash(self) -> bool:
        """Whether it makes pip demand hashes of all packages."""
        return bool(re.search(r"\s--hash[=\s]|^--require-hashes$", self.text))


@dataclass
class LocalProject:
    """A package that is imported from the code, so that edits need no build."""

    version: str
    entry_points: str
    """The content of its `entry_points.txt`."""
    scripts: dict[str, str] = field(default_factory=dict)
    """The `MODULE:FUNCTION` of each program that it provides."""
    is_required: bool = False
    """Whether a requirements file needs it."""
    requires: list[str] = field(default_factory=list)
    """What it needs in that case, with the selected extras."""


@dataclass
class Dependencies:
    """What a tool is to install, and what is imported.

    Paths are relative to the top of the project or repository.
    """

    read: Callable[[str], str | None]
    """Returns the text of a file, or None if there is none."""
    python: str
    """The full version of the interpreter, for markers."""
    file: str = ""
    home: str = "."
    """The folder of the code of the processor."""
    tool: Tool = Tool.ANY
    project: str = "."
    """The folder of the pyproject.toml whose extras and groups are selected."""
    top: str = "."
    """The folder in which the tool runs: that of the lock file or the workspace."""
    is_locked: bool = False
    settings: dict[str, object] = field(default_factory=dict)
    """What the tool reads, by file; if it changes, the packages are installed again."""
    lines: dict[str, list[Line]] = field(default_factory=dict)
    """The requirements files for the installer."""
    requirements: list[str] = field(default_factory=list)
    """The packages that the files name, where there is no lock file."""
    constraints: list[str] = field(default_factory=list)
    addresses: list[str] = field(default_factory=list)
    """The indexes, repositories and remote files that they name."""
    index: str = ""
    """The index with which requirements files replace PyPI."""
    extra_indexes: list[str] = field(default_factory=list)
    """Their further indexes, or the primary sources of Poetry."""
    uv_folder: str = ""
    """The folder whose settings of uv choose indexes or packages; `uv pip` then runs there."""
    tool_versions: dict[str, str] = field(default_factory=dict)
    """The versions of uv or Poetry that both the project and flowctl can use, if the project limits
    them.
    """
    locked: dict[str, list[str]] = field(default_factory=dict)
    """The versions in the lock file of the packages that may be needed."""
    skipped: set[str] = field(default_factory=lambda: set(OWN_NAMES))
    """Names that are not installed: flowctl, what only it needs, and paths outside of the project.
    """
    folders: list[str] = field(default_factory=list)
    """The import path of the packages in the project."""
    imported: dict[str, LocalProject] = field(default_factory=dict)
    """These packages by name."""
    installed: set[str] = field(default_factory=set)
    """The folders and archives of the project that the tool installs."""
    compiled: list[str] = field(default_factory=list)
    """The folders of packages with extension modules."""
    dynamic: list[str] = field(default_factory=list)
    """The folders of packages whose dependencies a tool gets from their build backend."""
    warnings: list[str] = field(default_factory=list)
    outdated: str = ""
    """How the lock file fails pyproject.toml. Plans refuse that; code that is applied keeps
    running.
    """

    def table(self, file: str) -> Table:
        """Return the content of a TOML file; it is empty if there is none."""
        try:
            return _parse(self.read(file) or "")
        except tomllib.TOMLDecodeError as error:
            raise InvalidInput(f"{file} is not valid TOML: {error}") from error

    def exists(self, file: str) -> bool:
        """Return whether the code has a file, which may be binary."""
        try:
            return self.read(posixpath.normpath(file)) is not None
        except NotText:
            return True

    def applies(
        self, marker: str, extras: Collection[str] = (), groups: Collection[str] = ()
    ) -> bool:
        """Return whether a marker is true for the interpreter and these extras and groups."""

        def decide(match: re.Match[str]) -> str:
            chosen = groups if match[5] == "dependency_groups" else extras
            is_chosen = canonicalize_name(match[2] or match[3] or "") in chosen
            is_negated = bool(match[1] == "!" or match[4])
            # A comparison that is always true, or always false, replaces the selection.
            return "os_name != ''" if is_chosen != is_negated else "os_name == ''"

        versions = dict.fromkeys(("python_full_version", "implementation_version"), self.python)
        versions["python_version"] = ".".join(self.python.split(".")[:2])
        return not marker.strip() or Marker(_SELECTION.sub(decide, marker)).evaluate(versions)

    def inside(self, folder: str, path: str, name: str = "") -> str | None:
        """Resolve a path from `folder`; return None, with a warning, if it leaves the project."""
        resolved = posixpath.normpath(posixpath.join(folder, path))
        if not is_outside(resolved):
            return resolved
        if name:
            self.skipped.add(canonicalize_name(name))
        self.warnings.append(
            f"{self.file}: {name or path} is outside of the project and is not installed"
        )
        return None


def is_outside(path: str) -> bool:
    """Return whether a path that starts at the top of a project leaves it."""
    return posixpath.normpath(path).split("/")[0] in ("", "..")


def is_flowctl(requirement: str) -> bool:
    """Return whether a requirement names flowctl, which executors get from their agent.

    >>> [is_flowctl(line) for line in ("flowctl-cluster[api]>=9", "../flowctl", "flowctl-extras")]
    [True, True, False]
    >>> [is_flowctl(line) for line in ("flowctl_client==9", "../flowctl/.ci/client", "../client")]
    [True, True, False]
    """
    return bool(_FLOWCTL.match(requirement))


def select(kind: str, names: Iterable[str], known: Mapping[str, Any]) -> list[Any]:
    """Return the items of the lists of these extras or groups.

    Raises:
        ValueError: one of them does not exist.
    """
    lists = {str(canonicalize_name(name)): items for name, items in known.items()}
    for name in (name for name in names if name not in lists):
        hint = f'did you mean "{near}"?' if (near := nearest(name, lists)) else ""
        raise ValueError(
            f'there is no {kind} "{name}"; {hint or "it has " + (", ".join(lists) or "none")}'
        )
    return [item for name in names for item in lists[name]]


def normal(names: Iterable[str]) -> tuple[str, ...]:
    """Return names of extras or groups as they are compared."""
    return tuple(map(canonicalize_name, names))


def dig(table: Table, *keys: str) -> Any:
    """Return the value at a path of keys; an empty table if there is none."""
    for key in keys:
        table = table.get(key, {})
    return table


def name_in(requirement: str) -> str:
    """Return the normalized name with which a requirement begins."""
    return canonicalize_name(re.split(r"[^\w.-]", requirement)[0])
