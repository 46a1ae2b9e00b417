"""Read requirements files and pyproject.toml, with the files and folders of the project that they name."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence

from flowctl.errors import InvalidInput
from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import Dependencies, is_flowctl, normal
from flowctl.recipe.syntax.requirements import ARCHIVES, local_package, packages

_OPTION = re.compile(r"(--[\w-]+|-\w)[\s=]*(.*)")
_LONG = {"-r": "--requirement", "-c": "--constraint", "-e": "--editable", "-i": "--index-url", "-f": "--find-links"}  # fmt: skip
_PASSED = frozenset(
    {"--index-url", "--extra-index-url", "--no-index", "--pre", "--no-binary", "--only-binary", "--trusted-host"}
)  # fmt: skip
_IGNORED = frozenset({"--require-hashes", "--prefer-binary", "--use-feature"})
_HASH = re.compile(r"\s+--hash[=\s]+(\S+)")


class UnlockedReader:
    """Adds requirements to `found`; each file and folder is read once, so cycles end."""

    def __init__(self, found: Dependencies) -> None:
        self._found = found
        self._seen: set[tuple[object, ...]] = set()

    def _is_new(self, *key: object) -> bool:
        return key not in self._seen and not self._seen.add(key)  # type: ignore[func-returns-value]

    def add_project(self, folder: str, extras: Sequence[str], groups: Sequence[str] = ()) -> None:
        """Add the dependencies of the package in a folder."""
        found, file = self._found, pyproject.file_in(folder)
        if not self._is_new(folder, *extras):
            return
        table = found.table(file)
        is_imported = pyproject.add_folder(found, folder)
        if pyproject.is_static(table) or groups:
            for line in list(pyproject.lines(found, folder, extras, groups)):
                self._add(line, folder)
        if pyproject.is_static(table):
            if not is_imported:
                found.pin(f"./{folder}")
            return
        if not table and found.read(posixpath.normpath(f"{folder}/setup.py")) is None:
            raise ValueError(f'"{folder}" has no pyproject.toml or setup.py, or is not uploaded')
        found.versions.pop(pyproject.own_name(table), None)
        found.packages.append(f"./{folder}" + f"[{','.join(extras)}]" * bool(extras))

    def add_file(self, file: str, *, is_constraint: bool = False) -> None:
        """Add the lines of a requirements file."""
        text = self._found.read(file)
        if text is None:
            raise ValueError(f'there is no file "{file}", or it is not uploaded')
        for number, line in _logical_lines(text) if self._is_new(file, is_constraint) else ():
            try:
                if option := _OPTION.fullmatch(line):
                    self._add_option(option[1], option[2].strip("'\""), file, is_constraint)
                elif is_constraint:
                    self._found.constraints.append(self._found.check(_HASH.sub("", line)))
                else:
                    self._add(line, posixpath.dirname(self._found.file), file)
            except ValueError as error:
                raise InvalidInput(f"{file}:{number}: {error}") from error

    def _add_option(self, name: str, value: str, file: str, is_constraint: bool) -> None:
        found, name, folder = self._found, _LONG.get(name, name), posixpath.dirname(file)
        if name in ("--requirement", "--constraint"):
            if path := found.inside(folder, value):
                self.add_file(path, is_constraint=is_constraint or name == "--constraint")
        elif name == "--editable":
            self._add(
                value if re.search(r"[/:]|^\.", value) else f"./{value}",
                posixpath.dirname(found.file),
                file,
            )
        elif name == "--find-links" and "://" not in value and not value.startswith("/"):
            if path := found.inside(folder, value):
                found.options.append(f"{name} ./{path}")
        elif name in (*_PASSED, "--find-links") and len(value.split()) <= 1:
            found.options.append(f"{name} {value}".strip())
        elif name not in _IGNORED:
            raise ValueError(f"the option {name} is not supported in this form")

    def _add(self, line: str, folder: str, file: str = "") -> None:
        found, hashes, line = self._found, _HASH.findall(line), _HASH.sub("", line)
        local = local_package(re.sub(r"file:(?://)?(?=\.)", "", line))
        if is_flowctl(line):
            return
        if local is None:
            if hashes:
                found.pin(line, hashes)
            else:
                found.packages.append(found.check(line))
            return
        if not found.applies(local.after.partition(";")[2]):
            return
        path = self._place(local.path, folder, is_requirements_file=bool(file))
        extras = re.search(r"\[(.*?)\]", local.before + local.after)
        names = normal(re.findall(r"[\w.-]+", extras[1])) if extras else ()
        if path and path.lower().endswith(ARCHIVES):
            found.packages.append(found.check(f"./{path}{extras[0] if extras else ''}"))
        elif path:
            self.add_project(path, names)

    def _place(self, path: str, folder: str, *, is_requirements_file: bool) -> str | None:
        """Return where a local package is; pip starts in its working directory, usually the top folder."""
        files = ("pyproject.toml", "setup.py")
        has_package = any(
            self._found.read(posixpath.normpath(f"{folder}/{path}/{name}")) is not None
            for name in files
        )
        return self._found.inside(folder if has_package or not is_requirements_file else ".", path)


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the lines that are not empty, joined at backslashes and without comments, with their numbers."""
    start, joined = 0, ""
    for number, line in enumerate([*text.splitlines(), ""], 1):
        start = start if joined else number
        if line.endswith("\\") and not line.lstrip().startswith("#"):
            joined += line[:-1]
            continue
        yield from ((start, found) for found in packages([joined + re.sub("^#.*", "", line)]))
        joined = ""
