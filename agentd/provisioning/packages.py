"""The packages of an environment, from `requirements` and from the files of its code, as runs of an installer."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from agentd.provisioning.allowed_sources import check_packages
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.codefiles import package_digest
from agentd.provisioning.git_urls import passwords
from agentd.provisioning.sources import Code, inside, locate_packages
from flowctl.errors import BuildFailed
from flowctl.model.networks.flow import Source
from flowctl.recipe.dependencies import detect
from flowctl.recipe.dependencies.collected import Dependencies
from flowctl.recipe.syntax.requirements import (
    LocalPackage,
    local_package,
    relative_path,
    resolve_relative,
)
from flowctl.text import texts

_LINKS = "--find-links ./"
_BUILD_FILES = ("pyproject.toml", "setup.py", "setup.cfg", "requirements*.txt", "requirements/*.txt", "*.whl", "*.tar.gz")  # fmt: skip
"""The files of a folder whose change requires that its packages are installed again."""
_NATIVE = (".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".pyx", ".pxd", ".pxi", ".rs", ".f90")
"""Endings of the sources of extension modules; the same holds for them."""
_BUILD_OUTPUT = ("build", "target", "__pycache__")


@dataclass(frozen=True)
class Installation:
    """One run of an installer."""

    lines: tuple[str, ...]
    """The content of its requirements file."""
    is_pinned: bool = False
    constraints: tuple[str, ...] = ()

    def local_packages(self) -> Iterator[LocalPackage]:
        """Yield the folders and files of this host that it installs from."""
        lines = (line.removeprefix("--find-links ") for line in self.lines)
        return filter(None, (local_package(line) for line in lines if not line.startswith("-")))

    def prepare(self, work: Path, seen_as: str = "") -> list[str]:
        """Write its files into `work`, which the installer may see at another path; return its arguments."""
        arguments = ["--no-deps"] * self.is_pinned
        arguments += ["--require-hashes"] * any("--hash=" in line for line in self.lines)
        files = ("-c", "constraints.txt", self.constraints), ("-r", "requirements.txt", self.lines)
        for option, name, lines in files:
            if lines:
                (work / name).write_text("".join(f"{line}\n" for line in lines))
                arguments += [option, f"{seen_as or work}/{name}"]
        return arguments


@dataclass(frozen=True)
class Packages:
    """What an environment contains, and the import path of its code."""

    installations: tuple[Installation, ...]
    versions: dict[str, str]
    """The packages that are imported from the checkout."""
    entry_points: dict[str, str]
    paths: tuple[str, ...]
    requirements: tuple[str, ...]
    """Those of the processor."""
    inputs: tuple[object, ...]
    """Together with `requirements`, equal for equal packages, whatever else changes in the code."""

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to install."""
        return not (self.installations or self.versions)

    def write_metadata(self, site: Path) -> None:
        """Let `importlib.metadata` find the packages that are imported from the checkout."""
        for name, version in self.versions.items():
            stem = name.replace("-", "_")
            if not any(site.glob(f"{stem}-*.dist-info")):
                (folder := site / f"{stem}-{version}.dist-info").mkdir()
                text = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
                (folder / "METADATA").write_text(text)
                if name in self.entry_points:
                    (folder / "entry_points.txt").write_text(self.entry_points[name], "utf-8")


class CodePackages:
    """Reads the needs of the code of one build."""

    def __init__(self, source: Source, code: Code, cache: Path, log: BuildLog) -> None:
        self._source, self._code, self._cache, self._log = source, code, cache, log
        self._checkout = cache / "checkouts" / code.checkout

    def required_python(self) -> str:
        """Return the versions of Python that the code allows; empty for any."""
        return detect.required_python(self._source, self._read)

    def packages(self, lines: Sequence[str], python: str, allowed: Sequence[str]) -> Packages:
        """Return the packages for a version of Python, with the requirements `lines` of the processor.

        Raises:
            InvalidInput: a file of the code is invalid.
            BuildFailed: a path does not exist, or this host does not allow a package.
        """
        own = locate_packages(lines, self._code, self._cache, self._log)
        found = detect.read_dependencies(self._source, self._read, python)
        steps = list(_installations(found))
        listed = [line for step in steps for line in (*step.lines, *step.constraints)]
        self._log.hide(
            [secret for line in listed for word in line.split() for secret in passwords(word)]
        )
        check_packages(listed, allowed)
        for line in (
            *found.warnings,
            *filter(None, [found.outdated, found.file and f"dependencies: {found.file}"]),
        ):
            self._log.write(line)
        # Without these parts the keys equal those of earlier releases: existing builds stay valid.
        inputs: list[object] = list(filter(None, map(package_digest, lines)))
        if steps or found.versions:
            inputs += [
                steps,
                found.versions,
                *filter(None, [found.entry_points]),
                *(self._local_digest(path, found) for path in map(_local, listed) if path),
            ]
        located = [replace(step, lines=tuple(map(self._locate, step.lines))) for step in steps]
        folders = (inside(self._checkout, folder, self._log) for folder in found.folders)
        paths = dict.fromkeys(
            [*self._code.paths, *(str(path) for path in folders if path.is_dir())]
        )
        installations = (*located, *([Installation(own)] if own else []))
        return Packages(
            installations, found.versions, found.entry_points, tuple(paths), own, tuple(inputs)
        )

    def _read(self, path: str) -> str | None:
        file = (self._checkout / path).resolve()
        is_there = file.is_relative_to(self._checkout.resolve()) and file.is_file()
        return texts.decode(file.read_bytes(), path) if is_there else None

    def _locate(self, line: str) -> str:
        if line.startswith(_LINKS):
            return f"--find-links {inside(self._checkout, _local(line), self._log).as_uri()}"
        return resolve_relative(str(self._checkout), line) if _local(line) else line

    def _local_digest(self, path: str, found: Dependencies) -> str:
        place = inside(self._checkout, path, self._log)
        if not place.exists():
            raise BuildFailed(f'dependencies: there is no "{path}", or it is not uploaded')
        files = (
            [place]
            if place.is_file()
            else [file for name in _BUILD_FILES for file in sorted(place.glob(name))]
        )
        contents = [file.read_bytes() for file in files]
        is_compiled = path.removeprefix("./") in found.compiled
        for file in _source_files(place):
            if is_compiled or file.suffix.lower() in _NATIVE:
                contents += [bytes(file.relative_to(place)), file.read_bytes()]
        return hashlib.sha256(b"\0".join(contents)).hexdigest()


def _source_files(top: Path) -> Iterator[Path]:
    """Yield the files of a package, without those that its build writes into the checkout."""
    for folder, below, names in os.walk(top):
        below[:] = sorted(
            name
            for name in below
            if name not in _BUILD_OUTPUT and name[0] != "." and not name.endswith(".egg-info")
        )
        for file in (Path(folder, name) for name in sorted(names)):
            is_generated = file.suffix in (".c", ".cpp") and f"{file.stem}.pyx" in names
            if not (is_generated or file.is_symlink()):
                yield file


def _local(line: str) -> str:
    """Return the path in the checkout that a line of a requirements file names, if any."""
    if line.startswith("-"):
        return line.partition(" ")[2] if line.startswith(_LINKS) else ""
    return relative_path(line) if line.startswith("./") else ""


def _installations(found: Dependencies) -> Iterator[Installation]:
    """Yield the runs of the installer; pip refuses lines with and without hashes in one file."""
    options = tuple(dict.fromkeys(found.options))
    for index, lines in found.pinned.items():
        for has_hash in (True, False):
            if part := [line for line in lines if ("--hash=" in line) == has_hash]:
                extra = [f"--extra-index-url {index}"] if index else []
                yield Installation((*options, *extra, *part), is_pinned=True)
    if found.packages:
        yield Installation((*options, *found.packages), constraints=tuple(found.constraints))
