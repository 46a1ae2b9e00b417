"""Finds the settings of an imported application whose values are paths. Part of `discovery`."""

from __future__ import annotations

import os
import re
import sys
import tempfile
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Any, Iterator

_URL = re.compile(r"(?:file://|[\w+]*sqlite[\w+]*:///)(?!:memory:)([^?]+).*")
_NAME_OF_PATH = re.compile(r"(?i:root|dir|directory|folder|filename)$|\.location$")
"""Names whose values are paths even if they are relative, and nothing exists there yet."""
_NAME_OF_FILE = re.compile(r"(?i:path|file)$")
_ABSOLUTE = re.compile(r"""(?:["'=:]|: )\s*(?:[\w+]+:///?)?(/[^"'\s{}?/][^"'\s{}?]*)""")
_OF_HOME = re.compile(r"""\bhome\(|expanduser|["']HOME["']""")
_MOST_CHARACTERS = 1 << 20
_DEPTH = 4
_MOST_ITEMS = 1000
"""A longer list or dictionary holds data, not settings."""


def path_settings(given: Collection[str]) -> dict[str, str]:
    """Return the path of each setting as it is written, without those in the absolute paths `given` by variables."""
    found: dict[str, str] = {}
    for name, value in _settings():
        for inner_name, text in _paths(name, value, _DEPTH):
            if not any(_is_below(text, path) for path in given):
                found.setdefault(inner_name, text)
    return found


def _is_below(path: str, folder: str) -> bool:
    """Return whether a path is a folder, or inside of it."""
    return f"{path}/".startswith(os.path.join(folder, ""))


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


def _paths(name: str, value: Any, depth: int) -> Iterator[tuple[str, str]]:
    kind = type(value)
    if issubclass(kind, PurePath):
        yield name, str(value)
    elif kind is str:
        if path := _path_in(name, value):
            yield name, path
    elif kind in (dict, list, tuple) and depth and len(value) <= _MOST_ITEMS:
        for key, item in list(value.items() if kind is dict else enumerate(value)):
            if type(key) in (str, int):
                yield from _paths(f"{name}.{key}", item, depth - 1)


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


def relative_settings(settings: Mapping[str, str], configuration: Iterable[str]) -> list[str]:
    """Return the names of the settings whose paths leave the working directory, but would move with it.

    A path does not show how it was computed, so the code and the configuration files are searched for its parts.
    """
    outer = {
        name: path
        for name, path in settings.items()
        if not (_is_below(os.path.realpath(path), os.getcwd()) or _is_below(path, sys.prefix))
    }
    if not outer:
        return []
    code = [_read(module.__file__) for module in _own_modules().values()]
    fixed = _fixed_folders("\n".join([*code, *map(_read, configuration)]))
    return [name for name, path in outer.items() if _is_relative(name, path, code, fixed)]


def _fixed_folders(text: str) -> set[str]:
    """Return the places that a text names independently of the project."""
    folders = set(_ABSOLUTE.findall(text))
    if _OF_HOME.search(text):
        folders.add(os.path.expanduser("~"))
    if "gettempdir" in text:
        folders.add(tempfile.gettempdir())
    return folders


def _is_relative(name: str, path: str, code: list[str], fixed: set[str]) -> bool:
    if not os.path.isabs(path) or _is_below(path, os.getcwd()):  # with `..`, or through a link
        return True
    if any(_is_below(path, folder) for folder in fixed):
        return False
    steps = [step for step in os.path.relpath(path).split("/") if step != ".."]
    if not steps:
        return path != "/"
    # The module that defines the setting joins this name to a folder above the project.
    joined = re.compile(rf"""["'}}](?:/?\.\./)*/?{re.escape(steps[0])}["'/]""")
    return any(name.partition(".")[0] in text and joined.search(text) for text in code)


def _read(file: str) -> str:
    with suppress(OSError), open(file, errors="replace") as stream:
        return stream.read(_MOST_CHARACTERS)
    return ""
