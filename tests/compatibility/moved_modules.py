"""Lets the tests of a release import internal modules that have moved since.

The manual and the recipes stay as they are, and `tests/surface` guards the public modules.
"""

import re
from collections.abc import Mapping
from pathlib import Path

from tests.compatibility.tree import git

_PACKAGES = ("flowctl", "agentd", "schedulerd")
_MODULE = rf"(?:{'|'.join(_PACKAGES)})(?:\.\w+)*"
_IMPORT = re.compile(rf"^( *)from ({_MODULE}) import ([\w, ]+)$", re.MULTILINE)


def since(repository: Path, commit: str) -> dict[str, str]:
    """Return the present names of moved modules, by their names at a commit."""
    options = ("--find-renames", "-l0", "--diff-filter=R", "--name-status")
    lines = git(repository, "diff", *options, commit, "--", *_PACKAGES).splitlines()
    return {
        _module_of(old): _module_of(new)
        for _, old, new in map(str.split, lines)
        if old.endswith(".py") and not old.endswith("__init__.py")
    }


def follow(folder: Path, moves: Mapping[str, str]) -> None:
    """Replace the names of moved modules in the Python files of a folder."""

    def split_import(statement: re.Match[str]) -> str:
        indent, package, names = statement.groups()
        imports = [(item.split()[0], item.split()[-1]) for item in names.split(",")]
        if not any(f"{package}.{name}" in moves for name, _ in imports):
            return statement[0]

        lines = []
        for name, alias in imports:
            former = f"{package}.{name}"
            parent, _, module = moves.get(former, former).rpartition(".")
            lines.append(f"{indent}from {parent} import {module} as {alias}")
        return "\n".join(lines)

    def rename(dotted: re.Match[str]) -> str:
        name = dotted[0]
        module = next((old for old in moves if f"{name}.".startswith(f"{old}.")), None)
        return name.replace(module, moves[module], 1) if module else name

    for file in folder.rglob("*.py"):
        text = re.sub(rf"\b{_MODULE}", rename, file.read_text())
        file.write_text(_IMPORT.sub(split_import, text))


def _module_of(file: str) -> str:
    return file.removesuffix(".py").replace("/", ".")
