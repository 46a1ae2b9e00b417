"""The versions of uv and Poetry with which hosts install a project."""

from __future__ import annotations

import re

from packaging.specifiers import SpecifierSet

from flowctl.recipe.dependencies import project_indexes, pyproject
from flowctl.recipe.dependencies.collected import Dependencies, Tool, dig

SUPPORTED = {"uv": ">=0.13", "poetry": ">=2.1,<3", "pip": ">=22.3"}
"""The versions that have the options which builds use."""
_RELEASE = re.compile(r"(\d+)(?:\.(\d+))?(?:\.(\d+))?")


def add(found: Dependencies) -> None:
    """Add the versions that the project requires of its tool; warn if flowctl supports none of them."""
    if found.tool is Tool.POETRY:
        table = found.table(pyproject.file_in(found.top))
        _add(found, "poetry", "requires-poetry", dig(table, "tool", "poetry", "requires-poetry"))
    elif found.tool not in (Tool.PIP, Tool.ANY) or found.uv_folder:
        settings = project_indexes.uv_settings(found, found.uv_folder or found.top)
        _add(found, "uv", "required-version", settings.get("required-version", ""))


def _add(found: Dependencies, tool: str, key: str, required: str) -> None:
    if not required:
        return
    both = ",".join(filter(None, [SUPPORTED[tool], pyproject.specifiers(required)]))
    if _is_satisfiable(both):
        found.tool_versions[tool] = both
    else:
        found.warnings.append(
            f"`{key}` of {tool} is {required}, but hosts install with {tool}{SUPPORTED[tool]}; "
            "allow such a version"
        )


def _is_satisfiable(specifiers: str) -> bool:
    """Return whether a range has a version: one that it names, or one of the next after it.

    >>> _is_satisfiable(">=0.13,>0.13.2,<0.14"), _is_satisfiable(">=0.13,==0.9.*")
    (True, False)
    """
    versions = []
    for parts in _RELEASE.findall(specifiers):
        major, minor, patch = (int(part or 0) for part in parts)
        versions += [f"{major}.{minor}.{patch}", f"{major}.{minor}.{patch + 1}"]
        versions.append(f"{major}.{minor + 1}")
    return any(map(SpecifierSet(specifiers).contains, versions))
