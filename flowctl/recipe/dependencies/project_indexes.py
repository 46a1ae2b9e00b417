"""Find the indexes in the settings of uv and Poetry, for the lists of packages that do not name any themselves.

These lists are requirements files, and the `requirements` of a processor. Without the indexes of their
project, they would get a public package in place of a private one with the same name.
"""

from __future__ import annotations

import posixpath

from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import Dependencies, Table, Tool, dig


def add(found: Dependencies) -> None:
    """Add the indexes of the project, unless its requirements files replace PyPI."""
    if found.index:
        return
    for folder in dict.fromkeys((found.top, ".")):
        table = found.table(pyproject.file_in(folder))
        settings = found.table(posixpath.normpath(f"{folder}/uv.toml")) or dig(table, "tool", "uv")
        index, extras = _of_uv(settings)
        extras += _of_poetry(table) if found.tool is Tool.POETRY else []
        if index or extras:
            _use(found, index, extras)
            return


def _use(found: Dependencies, index: str, extras: list[str]) -> None:
    found.index = index
    found.extra_indexes += extras
    if found.tool in (Tool.PIP, Tool.UV_PIP, Tool.ANY):
        found.tool = Tool.UV_PIP if found.file else found.tool
        found.settings["indexes"] = (index, extras)
        found.addresses += [_without_name(item) for item in (index, *extras) if item]


def _of_uv(settings: Table) -> tuple[str, list[str]]:
    """Return the default index and the further ones, as `NAME=URL` if they have a name for their login."""
    pip = dig(settings, "pip")
    listed = [
        item
        for item in settings.get("index", ())
        if "://" in item["url"] and not item.get("explicit")
    ]
    defaults = [_named(item) for item in listed if item.get("default")]
    defaults += [table["index-url"] for table in (pip, settings) if "index-url" in table]
    extras = [_named(item) for item in listed if not item.get("default")]
    extras += [url for table in (pip, settings) for url in table.get("extra-index-url", ())]
    return next(iter(defaults), ""), extras


def _of_poetry(table: Table) -> list[str]:
    sources = dig(table, "tool", "poetry", "source")
    primary = (item for item in sources if item.get("priority", "primary") == "primary")
    return [item["url"] for item in primary if "url" in item]


def _named(item: Table) -> str:
    return f"{item['name']}={item['url']}" if "name" in item else str(item["url"])


def _without_name(index: str) -> str:
    name, separator, url = index.partition("=")
    return url if separator and "://" not in name else index
