"""Warnings about project settings that would change its packages, but that builds do not use."""

import posixpath
import re
from collections.abc import Iterable, Iterator

from flowctl.base.text.formatting import first_of
from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import Dependencies, Tool, dig

INDEX_VARIABLE = re.compile(r"(PIP|UV)_(EXTRA_)?INDEX_URL|UV_(DEFAULT_)?INDEX")
_LOGIN_VARIABLE = re.compile(r"(UV_INDEX|POETRY_HTTP_BASIC)_\w+_(USERNAME|PASSWORD)")
_TOOL_PREFIXES = ("PIP_", "UV_", "POETRY_")
_OTHER_LOCKS = {
    "pdm.lock": "pdm export -f pylock -o pylock.toml",
    "Pipfile.lock": "pipenv requirements > requirements.txt",
}
"""The lock files of other tools, with the commands that convert them."""
_PIP_PLACES = re.compile(r"^\s*(extra[-_])?index[-_]url|^\s*find[-_]links", re.MULTILINE)
_DEVELOPMENT = re.compile(
    r"dev|test|lint|doc|typ|mypy|format|style|check|cov|bench|debug|build|release|local|tool"
    r"|notebook|quality|commit|^(ci|qa)$"
)
"""The names of groups that tasks do not need."""


def is_build_variable(name: str) -> bool:
    """Return whether builds get a variable of a processor: it names an index or its login."""
    return bool(INDEX_VARIABLE.fullmatch(name) or _LOGIN_VARIABLE.fullmatch(name))


def of_variables(processor: str, names: Iterable[str]) -> Iterator[str]:
    """Yield a warning for the settings of pip, uv and Poetry in `env` that builds do not get."""
    of_tools = [name for name in names if name.startswith(_TOOL_PREFIXES)]
    if unused := [name for name in of_tools if not is_build_variable(name)]:
        yield (
            f"builds of {processor} do not get {first_of(unused)}; write such settings into "
            "pyproject.toml or the requirements file, or set them for each agent"
        )


def of_files(dependencies: Dependencies) -> Iterator[str]:
    """Yield warnings for the files beside the dependencies that no tool of the hosts reads."""
    folder = dependencies.top if dependencies.file else dependencies.home
    is_exported = dependencies.is_locked or dependencies.file.endswith(".txt")
    for name, command in _OTHER_LOCKS.items():
        if not is_exported and dependencies.exists(file := posixpath.normpath(f"{folder}/{name}")):
            yield f"hosts do not use the versions and indexes of {file}; export them: {command}"

    has_own_places = dependencies.addresses or dependencies.is_locked
    file = posixpath.normpath(f"{folder}/pip.conf")
    if (
        dependencies.file
        and not has_own_places
        and _PIP_PLACES.search(dependencies.read(file) or "")
    ):
        yield (
            f"hosts do not read {file}, so they may install public packages in place of yours; "
            "name its indexes in the requirements file, or in the settings of uv"
        )


def of_groups(dependencies: Dependencies) -> Iterator[str]:
    """Yield a warning for the groups that the tool of the project would install by default."""
    if not dependencies.file and not dig(
        dependencies.table(pyproject.file_in(dependencies.home)), "dependency-groups"
    ):
        return

    file = pyproject.file_in(dependencies.project if dependencies.file else dependencies.home)
    names = [
        name
        for name in _default_groups(dependencies, file)
        if not _DEVELOPMENT.search(name.lower())
    ]
    if names:
        yield (
            f"hosts install no group of {file} unless the source names it; "
            f"if tasks need their packages, add `groups: [{', '.join(names)}]`"
        )


def _default_groups(dependencies: Dependencies, file: str) -> list[str]:
    table = dependencies.table(file)
    standard = list(dig(table, "dependency-groups"))
    if dependencies.tool is Tool.POETRY:
        groups = dig(table, "tool", "poetry", "group")
        names = dict.fromkeys([*standard, *groups])
        return [name for name in names if name != "main" and not dig(groups, name, "optional")]
    if dependencies.tool not in (Tool.UV, Tool.ANY):
        return []
    default = dig(table, "tool", "uv", "default-groups")
    if default == "all" or not (
        default or pyproject.is_package(dependencies, posixpath.dirname(file) or ".")
    ):
        return standard
    return list(default)
