"""Finds the settings of Django that name media or SQLite files; this never imports Django.

Tasks share these files with the web process, so they must not use those of a copy of the project.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import PurePath
from typing import Any, NamedTuple


class DataPath(NamedTuple):
    """A path in the settings."""

    owner: dict[str, Any]
    key: str

    @property
    def path(self) -> str:
        """The absolute path, without links."""
        return os.path.realpath(str(self.owner[self.key]))

    def replace(self, path: str) -> None:
        """Store another path with the type of the present one."""
        self.owner[self.key] = type(self.owner[self.key])(path)


def databases(settings: dict[str, Any]) -> Iterator[DataPath]:
    """Yield the files of SQLite; a URI, which can be read-only, does not count."""
    for options in (settings.get("DATABASES") or {}).values():
        name = str(options.get("NAME") or ":memory:")
        is_sqlite = str(options.get("ENGINE")).endswith(("sqlite3", "spatialite"))
        if is_sqlite and not name.startswith((":memory:", "file:")):
            yield DataPath(options, "NAME")


def media(settings: dict[str, Any]) -> list[DataPath]:
    """Return MEDIA_ROOT, the locations of storages, and the settings with paths inside these."""
    roots = [DataPath(settings, "MEDIA_ROOT")] if _is_path(settings.get("MEDIA_ROOT")) else []
    for name, storage in (settings.get("STORAGES") or {}).items():
        options = storage.get("OPTIONS") or {}
        is_local = str(storage.get("BACKEND")).endswith("FileSystemStorage")
        if is_local and name != "staticfiles" and _is_path(options.get("location")):
            roots.append(DataPath(options, "location"))

    # By default, MEDIA_ROOT is the working directory, which also has the code.
    folders = [root.path for root in roots if not is_within(os.getcwd(), root.path)]
    absolute = (
        DataPath(settings, name)
        for name, value in settings.items()
        if name.isupper() and name != "MEDIA_ROOT" and _is_path(value) and os.path.isabs(value)
    )
    return roots + [one for one in absolute if any(is_within(one.path, top) for top in folders)]


def is_within(path: str, folder: str) -> bool:
    """Return whether a path is a folder, or is inside it.

    >>> is_within("/shop/media", "/shop"), is_within("/shop", "/shop"), is_within("/shop2", "/shop")
    (True, True, False)
    """
    return PurePath(path).is_relative_to(folder)


def _is_path(value: object) -> bool:
    # Only `type` is safe with any object: `isinstance` would evaluate a lazy one.
    return issubclass(type(value), (str, PurePath)) and "\0" not in str(value)
