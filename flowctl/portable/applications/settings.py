"""Finds the settings of an imported application. Part of `discovery`."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from itertools import islice
from pathlib import PurePath
from typing import Any, Iterator

_URL = re.compile(r"(?:file://|[\w+]*sqlite[\w+]*:///)(?!:memory:)([^?]+).*")
_NAME_OF_PATH = re.compile(r"(?i:root|dir|directory|folder|filename)$|\.location$")
"""Names whose values are paths even if they are relative, and nothing exists there yet."""
_NAME_OF_FILE = re.compile(r"(?i:path|file)$")
_PLAIN = (str, bytes, int, float, bool, type(None))
_STANDARD_LIBRARY = os.path.join(os.path.dirname(os.__file__), "")
_DEPTH = 4
_MOST_ITEMS = 1000
"""A longer list or dictionary holds data, not settings."""
_MOST_VALUES = 2000
"""Of one setting, only so many are read."""


def setting_fields(project: str) -> dict[str, Any]:
    """Return the fields of the report with the values of the settings, and with the paths among them."""
    values: set[tuple[str, str]] = set()
    paths: dict[str, str] = {}
    modules = {
        name: module for name, module in list(sys.modules.items()) if _is_in(module, project)
    }
    for name, value in _settings(modules):
        for inner_name, item in islice(_plain_values(name, value, modules, _DEPTH), _MOST_VALUES):
            values.add((inner_name, repr(item)))
            if path := _path_of(inner_name, item):
                paths.setdefault(inner_name, os.path.realpath(path))
    return {"settings": list(values), "path_settings": paths}


def _settings(modules: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield Django's settings, and then the constants and configurations in the modules of the project."""
    django = getattr(sys.modules.get("django.conf"), "settings", None)
    if django is not None and django.configured:
        names = sorted(filter(str.isupper, dir(django)), key=lambda name: name != "MEDIA_ROOT")
        for name in names:
            with suppress(Exception):  # a setting may be computed when it is read
                yield name, getattr(django, name)
    for _, module in sorted(modules.items()):
        for name, value in list(vars(module).items()):
            if not name.startswith("__"):
                yield from _attributes(value, modules) or [(name, value)]


def _is_in(module: Any, project: str) -> bool:
    file = getattr(module, "__dict__", {}).get("__file__")
    if not isinstance(file, str) or "site-packages" in file or file.startswith(_STANDARD_LIBRARY):
        return False
    return os.path.abspath(file).startswith(os.path.join(project, ""))


def _attributes(value: Any, modules: Collection[str]) -> list[tuple[str, Any]]:
    """Return the settings in a Celery or Flask application, or in a class of the project or its object."""
    # Only `type` is safe with any object: `isinstance` would evaluate a lazy one.
    kind = value if issubclass(type(value), type) else type(value)
    bases = {base.__name__ for base in type(value).__mro__}
    try:
        if "Celery" in bases:
            return list(value.conf.table(with_defaults=False, censored=False).items())
        if "Flask" in bases:
            return list(value.config.items())
        if kind.__module__ in modules:
            return [item for item in vars(value).items() if not item[0].startswith("__")]
    except Exception:  # such as an object with slots
        return []
    return []


def _plain_values(
    name: str, value: Any, modules: Collection[str], depth: int
) -> Iterator[tuple[str, Any]]:
    """Yield the texts, numbers and paths in a setting, with names such as `DATABASES.default.HOST`."""
    kind = type(value)
    if kind in _PLAIN or issubclass(kind, PurePath):
        yield name, value
    elif depth:
        for key, item in _parts(value, modules):
            if type(key) in (str, int):
                yield from _plain_values(f"{name}.{key}", item, modules, depth - 1)


def _parts(value: Any, modules: Collection[str]) -> list[tuple[Any, Any]]:
    """Return the keys and items of a collection or an object; of a long collection, only its length."""
    kind = type(value)
    if kind not in (dict, list, tuple, set, frozenset):
        return _attributes(value, modules)
    if len(value) > _MOST_ITEMS:
        return [("length", len(value))]
    if kind in (set, frozenset):
        return [("item", item) for item in value]
    return list(value.items() if kind is dict else enumerate(value))


def _path_of(name: str, value: Any) -> str:
    if isinstance(value, PurePath):
        return str(value)
    return _path_in(name, value) if isinstance(value, str) else ""


def _path_in(name: str, text: str) -> str:
    """Return the path that a text names; empty if it is something else.

    >>> _path_in("DATABASE_URL", "sqlite:///shop.db?timeout=5"), _path_in("UPLOAD_DIR", "up")
    ('shop.db', 'up')
    >>> _path_in("LANGUAGE", "en"), _path_in("API_ROOT", "https://example.org")
    ('', '')
    """
    if not text.isprintable() or len(text) > 1000:
        return ""
    if url := _URL.fullmatch(text):
        return url[1]
    if ":" in text and not os.path.isabs(text):
        return ""
    is_file = _NAME_OF_FILE.search(name) and ("/" in text or os.path.exists(text))
    return text if os.path.isabs(text) or _NAME_OF_PATH.search(name) or is_file else ""
