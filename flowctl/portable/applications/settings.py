"""Finds the settings of an imported application. Part of `discovery`."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import PurePath
from typing import Any, Iterator

_URL = re.compile(r"(?:file://|[\w+]*sqlite[\w+]*:///)(?!:memory:)([^?]+).*")
_NAME_OF_PATH = re.compile(r"(?i:root|dir|directory|folder|filename)$|\.location$")
"""Names whose values are paths even if they are relative, and nothing exists there yet."""
_NAME_OF_FILE = re.compile(r"(?i:path|file)$")
_PLAIN = (str, bytes, int, float, bool, type(None))
_DEPTH = 4
_MOST_ITEMS = 1000
"""A longer list or dictionary holds data, not settings."""


def setting_fields() -> dict[str, Any]:
    """Return the fields of the report with the values of the settings, and with the paths among them."""
    values: dict[str, list[str]] = {}
    paths: dict[str, str] = {}
    for name, value in _settings():
        for inner_name, item in _plain_values(name, value, _DEPTH):
            values.setdefault(name, []).append(f"{inner_name}={item!r}")
            if path := _path_of(inner_name, item):
                paths.setdefault(inner_name, os.path.realpath(path))
    return {"settings": values, "path_settings": paths}


def _own_modules() -> dict[str, Any]:
    """Return the imported modules of the project by name."""
    return {name: module for name, module in list(sys.modules.items()) if _is_own(module)}


def _settings() -> Iterator[tuple[str, Any]]:
    """Yield Django's settings, and then the constants and configurations in the modules of the project."""
    django = getattr(sys.modules.get("django.conf"), "settings", None)
    if django is not None and django.configured:
        names = sorted(filter(str.isupper, dir(django)), key=lambda name: name != "MEDIA_ROOT")
        for name in names:
            with suppress(Exception):  # a setting may be computed when it is read
                yield name, getattr(django, name)
    modules = _own_modules()
    for _, module in sorted(modules.items()):
        for name, value in list(vars(module).items()):
            if not name.startswith("__"):
                yield name, value
                yield from _attributes(value, modules)


def _is_own(module: Any) -> bool:
    file = getattr(module, "__dict__", {}).get("__file__")
    if not isinstance(file, str):
        return False
    return file.startswith(os.path.join(os.getcwd(), "")) and "site-packages" not in file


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


def _plain_values(name: str, value: Any, depth: int) -> Iterator[tuple[str, Any]]:
    """Yield the texts, numbers and paths in a setting; of a long collection, only its length."""
    kind = type(value)
    if kind in _PLAIN or issubclass(kind, PurePath):
        yield name, value
    elif kind in (dict, list, tuple, set, frozenset) and depth:
        if len(value) > _MOST_ITEMS:
            yield name, len(value)
            return
        for key, item in list(value.items() if kind is dict else enumerate(value)):
            if type(key) in (str, int):
                yield from _plain_values(f"{name}.{key}", item, depth - 1)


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
