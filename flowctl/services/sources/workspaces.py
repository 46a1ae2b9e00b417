"""Uploads the whole uv workspace for code in one of its members.

The workspace has the lock file and the other members.
"""

from contextlib import suppress
from pathlib import Path
from typing import Any

from flowctl.errors import FlowError
from flowctl.recipe.syntax.requirements import relative_path
lazy from flowctl.base.text import texts
lazy from flowctl.recipe.dependencies.detect import is_workspace_of


def upload_workspace(processor: dict[str, Any], project: Path) -> None:
    """Change the source in the keys of a processor to the workspace.

    It stays unchanged if the keys have paths that start in `project`.
    """
    source = processor.get("source", {})
    has_paths = source.keys() & {"exclude", "dependencies"} or any(
        map(relative_path, map(str, processor.get("requirements", ())))
    )
    is_default = source.get("project") == str(project) and not has_paths
    if is_default and (top := _workspace_around(project)) != project:
        source["project"] = str(top)
        source["path"] = (project.relative_to(top) / source.get("path", "")).as_posix()


def _workspace_around(project: Path) -> Path:
    """Return the top of the workspace of which a project is a member; else the project."""
    if not (project / "pyproject.toml").exists():
        return project
    for top in project.parents:
        with suppress(OSError, FlowError):
            if (file := top / "pyproject.toml").is_file():
                is_member = is_workspace_of(texts.read(file), project.relative_to(top).as_posix())
                return top if is_member else project
    return project
