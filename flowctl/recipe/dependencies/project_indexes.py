"""Find the settings of uv and Poetry that say where packages are, for lists that these tools do not read themselves.

These lists are requirements files, and the `requirements` of a processor. Without the indexes of their
project, they would get a public package in place of a private one with the same name.
"""

from __future__ import annotations

import posixpath

from flowctl.recipe.dependencies import pyproject, unlocked
from flowctl.recipe.dependencies.collected import Dependencies, Table, Tool, dig

_PLACES = ("index", "index-url", "extra-index-url", "find-links", "no-index")


def add(found: Dependencies) -> None:
    """Add the folder whose settings of uv name places of packages, or else the primary sources of Poetry."""
    if found.tool is Tool.POETRY:
        sources = dig(found.table(pyproject.file_in(found.top)), "tool", "poetry", "source")
        primary = (item for item in sources if item.get("priority", "primary") == "primary")
        found.extra_indexes += [item["url"] for item in primary if "url" in item]
        return
    for folder in dict.fromkeys((found.top, ".")):
        if places := uv_places(found, folder):
            found.uv_folder = folder
            found.settings["uv pip"] = _uv_settings(found, folder)
            found.addresses += sorted(set(unlocked.addresses(places)) - set(found.addresses))
            if found.file and found.tool in (Tool.PIP, Tool.ANY):
                found.tool = Tool.UV_PIP
            return


def uv_places(found: Dependencies, folder: str) -> Table:
    """Return the settings by which `uv pip` finds packages in a folder; an explicit index can only turn PyPI off."""
    settings = _uv_settings(found, folder)
    merged = {**settings, **dig(settings, "pip")}
    indexes = merged.get("index", ())
    merged["index"] = [item for item in indexes if item.get("default") or not item.get("explicit")]
    return {key: merged[key] for key in _PLACES if merged.get(key)}


def _uv_settings(found: Dependencies, folder: str) -> Table:
    own = found.table(posixpath.normpath(f"{folder}/uv.toml"))
    return own or dig(found.table(pyproject.file_in(folder)), "tool", "uv")
