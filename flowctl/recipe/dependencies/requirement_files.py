"""Prepare requirements files for pip; only the lines of flowctl and local packages change.

flowctl is left out, because executors get it from their agent. If a package inside the project
needs no build, it is imported from its folder: its line becomes its name, and `_describe` records
what it requires. Otherwise its line becomes `./PATH`, which the installer builds.
"""

import argparse
import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from typing import NoReturn
from urllib.parse import quote

from packaging.requirements import Requirement

from flowctl.errors import InvalidInput
from flowctl.recipe.dependencies import pyproject, unlocked
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Line,
    Table,
    Tool,
    dig,
    is_flowctl,
    is_outside,
    normal,
)
from flowctl.recipe.syntax.requirements import ARCHIVES, line_problem, local_package, packages

GENERATED = "flowctl-requirements.txt"
"""The requirements file of a project that has only standard metadata."""
PROJECT_URL = "file:///flowctl-project"
"""Stands for the folder in which the installer finds the code."""
_OPTIONS_OF_PACKAGE = re.compile(r"\s+-(?:-[a-z]|C).*")


class _SourceOptions(argparse.ArgumentParser):
    """Finds the options that name files and indexes; the others are left to pip."""

    def __init__(self) -> None:
        super().__init__(add_help=False)
        for names in (("-r", "--requirement"), ("-c", "--constraint"), ("-f", "--find-links")):
            self.add_argument(*names, action="append", default=[])
        self.add_argument("-i", "--index-url", "--pypi-url", action="append", default=[])
        self.add_argument("--extra-index-url", action="append", default=[])
        self.add_argument("--trusted-host", action="append", default=[])
        self.add_argument("-e", "--editable")

    def error(self, message: str) -> NoReturn:
        raise ValueError(message)


class RequirementFiles:
    """Adds requirements files to `dependencies`; reads each file and folder once, so cycles end."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._found = dependencies
        self._open_files: list[str] = []
        self._described: set[str] = set()

    def add_project(self, folder: str, extras: Sequence[str], groups: Sequence[str]) -> None:
        """Add a file that requires what a pyproject.toml or setup.py does."""
        table = self._found.table(pyproject.file_in(folder))
        if pyproject.is_static(table) or not pyproject.is_package(self._found, folder):
            pyproject.add_folder(self._found, folder)
            needed = pyproject.requirements(self._found, table, extras, groups)
            texts = [self._dependency(requirement, folder) for requirement in needed]
        else:
            needed = pyproject.requirements(self._found, table, (), groups)
            texts = [self._dependency(requirement, folder) for requirement in needed]
            texts.append(self._local(folder, extras))
        self._found.lines[GENERATED] = [
            Line(number, text, is_requirement=True)
            for number, text in enumerate(filter(None, texts), 1)
        ]

    def add_file(self, file: str, *, is_constraint: bool = False) -> None:
        """Add a requirements file, and those that it includes."""
        text = self._found.read(file)
        if text is None:
            raise ValueError(f'there is no file "{file}", or it is not uploaded')
        if file in self._found.lines and is_constraint:
            return
        self._open_files.append(file)
        lines = []
        for number, line in _logical_lines(text):
            try:
                lines.append(self._line(number, line, file, is_constraint))
            except ValueError as error:
                raise InvalidInput(f"{file}:{number}: {error}") from error
        self._found.lines[self._open_files.pop()] = [line for line in lines if line.text]

    def _line(self, number: int, text: str, file: str, is_constraint: bool) -> Line:
        if text.startswith("-"):
            options, others = _SourceOptions().parse_known_args(shlex.split(text))
            if not options.editable:
                return self._option_line(Line(number, text), options, posixpath.dirname(file))
            # An editable installation would point into the folder of the build.
            place = options.editable
            text = " ".join([place if re.search(r"[/:]|^\.", place) else f"./{place}", *others])
        if is_flowctl(text):
            return Line(number, "")
        if is_constraint:
            self._found.constraints.append(_OPTIONS_OF_PACKAGE.sub("", text))
            return Line(number, text)
        return Line(number, self._requirement(text), is_requirement=True)

    def _option_line(self, line: Line, options: argparse.Namespace, folder: str) -> Line:
        dependencies = self._found
        dependencies.addresses += [
            *options.index_url,
            *options.extra_index_url,
            *options.trusted_host,
        ]
        dependencies.extra_indexes += options.extra_index_url
        if options.index_url:
            dependencies.index = options.index_url[-1]

        for place in options.find_links:
            if _is_remote(place) or is_outside(posixpath.join(folder, place)):
                dependencies.addresses.append(place)

        for place in (*options.requirement, *options.constraint):
            if _is_remote(place):
                dependencies.addresses.append(place)
            elif (path := dependencies.inside(folder, place)) and path not in self._open_files:
                self.add_file(path, is_constraint=place in options.constraint)
            else:
                return line._replace(text="")
        return line._replace(is_requirement=any(map(_is_remote, options.requirement)))

    def _requirement(self, text: str) -> str:
        """Return a line as pip gets it; empty if it is skipped."""
        bare = _OPTIONS_OF_PACKAGE.sub("", text)
        local = local_package(re.sub(r"file:(?://)?(?=\.)", "", bare))
        if local is None:
            if not re.search(r"[/$]", bare) and (problem := line_problem(bare)):
                raise ValueError(problem)
            self._found.requirements.append(bare)
            return text
        is_needed = self._found.applies(local.after.partition(";")[2])
        if not (is_needed and (path := self._local_package_path(local.path))):
            return ""
        extras = re.search(r"\[(.*?)\]", local.before + local.after)
        line = self._local(path, normal(re.findall(r"[\w.-]+", extras[1])) if extras else ())
        return line + text[len(bare) :] if line.startswith("./") else line

    def _local_package_path(self, path: str) -> str | None:
        """Return where a local package is; its path starts in the folder in which pip is run."""
        dependencies = self._found
        for folder in (posixpath.dirname(dependencies.file), dependencies.home):
            place = posixpath.join(folder, path)
            files = (place, f"{place}/pyproject.toml", f"{place}/setup.py")
            if not place.startswith(("/", "..")) and any(map(dependencies.exists, files)):
                return dependencies.inside(folder, path)
        return dependencies.inside(".", path)

    def _local(self, path: str, extras: Sequence[str]) -> str:
        """Return the requirement for a folder or an archive: its name if it needs no build."""
        dependencies = self._found
        selected = f"[{','.join(extras)}]" if extras else ""
        if path.lower().endswith(ARCHIVES):
            dependencies.installed.add(path)
            return f"./{path}{selected}"

        table = dependencies.table(pyproject.file_in(path))
        if not (table or dependencies.exists(f"{path}/setup.py")):
            raise ValueError(f'"{path}" has no pyproject.toml or setup.py, or is not uploaded')

        name = pyproject.own_name(table)
        is_imported = pyproject.add_folder(dependencies, path) and name in dependencies.imported
        if dig(table, "tool", "uv", "sources"):
            dependencies.tool = Tool.UV_PIP
            unlocked.add_sources(dependencies, path, extras)
        elif is_imported and pyproject.is_static(table) and not any(pyproject.poetry_lists(table)):
            self._describe(path, table, extras)
            return name

        dependencies.installed.add(path)
        return f"./{path}{selected}"

    def _describe(self, folder: str, table: Table, extras: Sequence[str]) -> None:
        """Give the installer the dependencies of a package that is imported from its folder."""
        key = f"{folder}{sorted(extras)}"
        if key in self._described:
            return
        self._described.add(key)
        package = self._found.imported[pyproject.own_name(table)]
        package.is_required = True
        for requirement in pyproject.requirements(self._found, table, extras, ()):
            if text := self._dependency(requirement, folder):
                package.requires.append(text)

    def _dependency(self, requirement: Requirement, folder: str) -> str:
        """Return a requirement of pyproject.toml as the installer gets it; empty if skipped."""
        if is_flowctl(requirement.name):
            return ""
        if not (path := unlocked.local_path(str(requirement))):
            self._found.requirements.append(str(requirement))
            return str(requirement)
        if not (place := self._found.inside(folder, path, requirement.name)):
            return ""
        line = self._local(place, normal(requirement.extras))
        if not line.startswith("./"):
            return line
        requirement.url = f"{PROJECT_URL}/{quote(place)}"
        return str(requirement)


def _is_remote(place: str) -> bool:
    return "://" in place or place.startswith(("${", "file:"))


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the numbered lines that are not empty, joined at backslashes and without comments."""
    start = 0
    joined = ""
    for number, line in enumerate([*text.splitlines(), ""], 1):
        start = start if joined else number
        if line.endswith("\\") and not line.lstrip().startswith("#"):
            joined += line[:-1]
            continue
        yield from (
            (start, requirement) for requirement in packages([joined + re.sub("^#.*", "", line)])
        )
        joined = ""
