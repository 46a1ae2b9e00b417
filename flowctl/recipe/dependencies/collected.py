"""The result of reading the dependencies of a project, and what all readers share."""

from __future__ import annotations

import posixpath
import re
import tomllib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from packaging.markers import Marker
from packaging.utils import canonicalize_name

from flowctl.errors import InvalidInput
from flowctl.model.networks.naming import nearest
from flowctl.recipe.syntax.requirements import line_problem

Table = Mapping[str, Any]
_FLOWCTL = re.compile(
    r"flowctl([-_.]cluster)?(?![\w.-])|\S*#egg=flowctl[-_]cluster"
    r"|\S*/flowctl([-_]cluster)?(-\d[^/]*|\.git|/)?($|[\s@#\[;])",
    re.IGNORECASE,
)
_SELECTION = re.compile(
    r"""\bextra\s*([=!])=\s*['"]([^'"]*)['"]|['"]([^'"]*)['"]\s+(not\s+)?in\s+(extras|dependency_groups)"""
)
_parse = lru_cache(16)(tomllib.loads)


@dataclass
class Dependencies:
    """What to install and to import. Paths are relative to the top of the project or repository."""

    read: Callable[[str], str | None]
    """Returns the text of a file, or None if there is none."""
    python: str
    """The full version of the interpreter, for markers."""
    file: str = ""
    home: str = "."
    """The folder of the code of the processor."""
    pinned: dict[str, list[str]] = field(default_factory=dict)
    """Requirements whose own dependencies are listed too, by their index; the default one is empty."""
    packages: list[str] = field(default_factory=list)
    """Requirements that the installer resolves."""
    constraints: list[str] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    """Lines of a requirements file such as `--index-url URL`."""
    folders: list[str] = field(default_factory=list)
    """The import path of the packages in the project. They are not installed, so edits need no build."""
    versions: dict[str, str] = field(default_factory=dict)
    """The versions of these packages by name, for `importlib.metadata`."""
    entry_points: dict[str, str] = field(default_factory=dict)
    """The content of `entry_points.txt` of those that have any."""
    compiled: list[str] = field(default_factory=list)
    """The folders of packages with extension modules: they are installed, and again after each edit."""
    warnings: list[str] = field(default_factory=list)
    outdated: str = ""
    """How the lock file fails pyproject.toml. Plans refuse that; code that is applied keeps running."""

    def table(self, file: str) -> Table:
        """Return the content of a TOML file; it is empty if there is none."""
        try:
            return _parse(self.read(file) or "")
        except tomllib.TOMLDecodeError as error:
            raise InvalidInput(f"{file} is not valid TOML: {error}") from error

    def applies(
        self, marker: str, extras: Collection[str] = (), groups: Collection[str] = ()
    ) -> bool:
        """Return whether an environment marker is true for the interpreter and these extras and groups."""

        def decide(found: re.Match[str]) -> str:
            chosen = groups if found[5] == "dependency_groups" else extras
            is_chosen = canonicalize_name(found[2] or found[3] or "") in chosen
            return f"os_name {'!=' if is_chosen != bool(found[1] == '!' or found[4]) else '=='} ''"

        versions = dict.fromkeys(("python_full_version", "implementation_version"), self.python)
        versions["python_version"] = ".".join(self.python.split(".")[:2])
        return not marker.strip() or Marker(_SELECTION.sub(decide, marker)).evaluate(versions)

    def inside(self, folder: str, path: str, name: str = "") -> str | None:
        """Return a path that starts in `folder`; None, with a warning, if it is outside of the project."""
        found = posixpath.normpath(posixpath.join(folder, path))
        if not found.startswith("/") and found.split("/")[0] != "..":
            return found
        self.warnings.append(
            f"{self.file}: {name or path} is outside of the project and is not installed"
        )
        return None

    def pin(self, line: str, hashes: Iterable[str] = (), index: str = "") -> None:
        """Add a requirement that is installed without its dependencies."""
        strong = sorted({text for text in hashes if re.fullmatch(r"sha(256|384|512):\w+", text)})
        self.check(line)
        if not re.fullmatch(r"https?://\S+", index) or re.match(
            r"https://pypi\.(python\.)?org/", index
        ):
            index = ""  # the host decides where packages of PyPI come from
        self.pinned.setdefault(index, []).append(" --hash=".join([line, *strong]))

    def check(self, line: str) -> str:
        """Return a requirement, unless installers would refuse it or read options in it."""
        if problem := line_problem(line):
            raise ValueError(problem)
        return line


def is_flowctl(requirement: str) -> bool:
    """Return whether a requirement names flowctl, which executors get from their agent.

    >>> [is_flowctl(line) for line in ("flowctl-cluster[api]>=9", "../flowctl", "flowctl-extras")]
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


def git_line(name: str, url: str, ref: str, folder: str) -> str:
    """Return the requirement for a package in a git repository."""
    url = re.sub(r"^(\w+@[\w.-]+):", r"ssh://\1/", url.removeprefix("git+"))
    return f"{name} @ git+{url}{f'@{ref}' * bool(ref)}{f'#subdirectory={folder}' * bool(folder)}"
