"""Find the settings of uv and Poetry that choose packages, for lists that these tools do not read themselves.

These lists are requirements files, and the `requirements` of a processor. Without the indexes of
their project, they would get a public package in place of a private one with the same name.
"""

from __future__ import annotations

import posixpath
import re

from flowctl.recipe.dependencies import pyproject, unlocked
from flowctl.recipe.dependencies.collected import Dependencies, Table, Tool, dig

_PLACES = ("index", "index-url", "extra-index-url", "find-links", "no-index")
_CHOICES = re.compile(
    r"(override|constraint|build-constraint|exclude)-dependencies|dependency-metadata|prerelease"
    r"|resolution|require-hashes|no-deps|torch-backend|only-binary"
    r"|(exclude-newer|no-build|no-binary|config-settings|extra-build).*"
)
"""The settings of uv that decide which versions are installed, or how they are built."""


def add(found: Dependencies) -> None:
    """Add the folder whose settings of uv choose packages, or else the primary sources of Poetry."""
    if found.tool is Tool.POETRY:
        sources = dig(found.table(pyproject.file_in(found.top)), "tool", "poetry", "source")
        primary = (item for item in sources if item.get("priority", "primary") == "primary")
        found.extra_indexes += [item["url"] for item in primary if "url" in item]
        return
    folders = (found.top, ".")
    with_places = [folder for folder in folders if uv_places(found, folder)]
    with_choices = [folder for folder in folders if _uv_choices(found, folder)]
    if not (with_places or with_choices):
        return
    folder = found.uv_folder = (with_places or with_choices)[0]
    if with_places or found.tool is not Tool.UV:  # those of a project of uv are recorded anyway
        found.settings["uv pip"] = uv_settings(found, folder)
        named = [uv_places(found, folder), _uv_choices(found, folder)]
        found.addresses += sorted(set(unlocked.addresses(named)) - set(found.addresses))
    if found.file and found.tool in (Tool.PIP, Tool.ANY):
        found.tool = Tool.UV_PIP


def _uv_choices(found: Dependencies, folder: str) -> Table:
    # Unlike the others, settings such as `override-dependencies` stay in effect beside a uv.toml.
    settings = {
        **dig(found.table(pyproject.file_in(folder)), "tool", "uv"),
        **uv_settings(found, folder),
    }
    merged = {**settings, **dig(settings, "pip")}
    return {key: value for key, value in merged.items() if value and _CHOICES.fullmatch(key)}


def uv_places(found: Dependencies, folder: str) -> Table:
    """Return the settings by which `uv pip` finds packages in a folder; an explicit index can only turn PyPI off."""
    settings = uv_settings(found, folder)
    merged = {**settings, **dig(settings, "pip")}
    indexes = merged.get("index", ())
    merged["index"] = [item for item in indexes if item.get("default") or not item.get("explicit")]
    return {key: merged[key] for key in _PLACES if merged.get(key)}


def uv_settings(found: Dependencies, folder: str) -> Table:
    """Return the uv.toml of a folder, or else the table of uv in its pyproject.toml."""
    own = found.table(posixpath.normpath(f"{folder}/uv.toml"))
    return own or dig(found.table(pyproject.file_in(folder)), "tool", "uv")
