"""Find the settings of uv and Poetry that choose packages, for lists that they do not read.

These lists are requirements files, and the `requirements` of a processor. Without the indexes of
their project, they would get a public package in place of a private one with the same name.
"""

import posixpath
import re

from flowctl.recipe.dependencies import pyproject, unlocked
from flowctl.recipe.dependencies.collected import Dependencies, Table, Tool, dig

_PLACES = ("index", "index-url", "extra-index-url", "find-links", "no-index")
"""The settings of uv that decide where packages come from."""
_CHOICES = re.compile(
    r"(override|constraint|build-constraint|exclude)-dependencies|dependency-metadata|prerelease"
    r"|resolution|require-hashes|no-deps|torch-backend|only-binary"
    r"|(exclude-newer|no-build|no-binary|config-settings|extra-build).*"
)
"""The settings of uv that decide which versions are installed, or how they are built."""


def add(dependencies: Dependencies) -> None:
    """Add the folder whose uv settings choose packages, or else the primary sources of Poetry."""
    if dependencies.tool is Tool.POETRY:
        sources = dig(
            dependencies.table(pyproject.file_in(dependencies.top)), "tool", "poetry", "source"
        )
        primary = (source for source in sources if source.get("priority", "primary") == "primary")
        dependencies.extra_indexes += [source["url"] for source in primary if "url" in source]
        return

    folders = (dependencies.top, ".")
    with_places = [folder for folder in folders if uv_index_settings(dependencies, folder)]
    with_choices = [folder for folder in folders if _uv_choices(dependencies, folder)]
    if not (with_places or with_choices):
        return

    folder = dependencies.uv_folder = (with_places or with_choices)[0]
    if (
        with_places or dependencies.tool is not Tool.UV
    ):  # those of a project of uv are recorded anyway
        dependencies.settings["uv pip"] = uv_settings(dependencies, folder)
        named = [uv_index_settings(dependencies, folder), _uv_choices(dependencies, folder)]
        dependencies.addresses += sorted(
            set(unlocked.addresses(named)) - set(dependencies.addresses)
        )

    if dependencies.file and dependencies.tool in (Tool.PIP, Tool.ANY):
        dependencies.tool = Tool.UV_PIP


def _uv_choices(dependencies: Dependencies, folder: str) -> Table:
    # Unlike the others, settings such as `override-dependencies` stay in effect beside a uv.toml.
    settings = {
        **dig(dependencies.table(pyproject.file_in(folder)), "tool", "uv"),
        **uv_settings(dependencies, folder),
    }
    merged = {**settings, **dig(settings, "pip")}
    return {key: value for key, value in merged.items() if value and _CHOICES.fullmatch(key)}


def uv_index_settings(dependencies: Dependencies, folder: str) -> Table:
    """Return the settings by which `uv pip` finds packages in a folder.

    An explicit index counts only if it is the default one, which turns PyPI off.
    """
    settings = uv_settings(dependencies, folder)
    merged = {**settings, **dig(settings, "pip")}
    indexes = merged.get("index", ())
    merged["index"] = [
        index for index in indexes if index.get("default") or not index.get("explicit")
    ]
    return {key: merged[key] for key in _PLACES if merged.get(key)}


def uv_settings(dependencies: Dependencies, folder: str) -> Table:
    """Return the uv.toml of a folder, or else the table of uv in its pyproject.toml."""
    uv_toml = dependencies.table(posixpath.normpath(f"{folder}/uv.toml"))
    return uv_toml or dig(dependencies.table(pyproject.file_in(folder)), "tool", "uv")
