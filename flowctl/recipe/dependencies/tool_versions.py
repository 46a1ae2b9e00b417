"""The versions of uv and Poetry with which hosts install a project."""

import re

from packaging.specifiers import SpecifierSet

from flowctl.recipe.dependencies import project_indexes, pyproject
from flowctl.recipe.dependencies.collected import Dependencies, Tool, dig

SUPPORTED = {"uv": ">=0.13", "poetry": ">=2.1,<3", "pip": ">=22.3"}
"""The versions that have the options which builds use."""
_RELEASE = re.compile(r"(\d+)(?:\.(\d+))?(?:\.(\d+))?")


def add(dependencies: Dependencies) -> None:
    """Add the versions that the project requires of its tool; warn if flowctl supports none."""
    if dependencies.tool is Tool.POETRY:
        table = dependencies.table(pyproject.file_in(dependencies.top))
        _add(
            dependencies,
            "poetry",
            "requires-poetry",
            dig(table, "tool", "poetry", "requires-poetry"),
        )
    elif dependencies.tool not in (Tool.PIP, Tool.ANY) or dependencies.uv_folder:
        settings = project_indexes.uv_settings(
            dependencies, dependencies.uv_folder or dependencies.top
        )
        _add(dependencies, "uv", "required-version", settings.get("required-version", ""))


def _add(dependencies: Dependencies, tool: str, key: str, required: str) -> None:
    if not required:
        return
    both = ",".join(filter(None, [SUPPORTED[tool], pyproject.specifiers(required)]))
    if _is_satisfiable(both):
        dependencies.tool_versions[tool] = both
    else:
        dependencies.warnings.append(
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
