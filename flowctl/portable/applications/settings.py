"""Finds the settings of an imported application. Part of `discovery`.

`services/sources/trial_imports.py` imports the application again in a copy of its project, as a
host would, and compares the two reports. So each setting is split into single values, whose names
and texts are the same in every process. Paths are also listed apart, since they may point into the
copy.
"""

from __future__ import annotations

import hashlib
import os
import re
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from enum import Enum
from itertools import islice
from pathlib import PurePath
from types import MappingProxyType
from typing import Any

from flowctl.portable.django.data_paths import is_within, media
from flowctl.portable.django_settings import django_settings
from flowctl.portable.formats.dictionaries import DICTS

_URL = re.compile(r"(?:file://|[\w+]*sqlite[\w+]*:///)(?!:memory:)([^?]+).*")
_NAME_OF_PATH = re.compile(r"(?i:root|dir|directory|folder|filename)$|\.location$")
"""Names whose values are paths even if they are relative, and nothing exists there yet."""
_NAME_OF_FILE = re.compile(r"(?i:path|file)$")
_PLAIN = (str, bytes, int, float, bool, type(None))
STANDARD_LIBRARY = os.path.join(os.path.dirname(os.__file__), "")
_VALUE_MODULES = re.compile(
    r"_?(datetime|decimal|uuid|fractions|ipaddress|re|zoneinfo|pytz|yarl|celery\.schedules"
    r"|pydantic\.networks|pydantic_core)(\..*)?"
)
"""Modules whose objects have a `repr` that shows their value, and does nothing else."""
_RECORDS = frozenset({"SimpleNamespace", "BaseModel"})
_DEPTH = 20
_MOST_LISTED = 2000
"""Of one setting, so many values are reported; a digest stands for the others."""
_MOST_VALUES = 200_000
"""A larger setting holds data. Beyond this, only the lengths of its collections are compared."""


def setting_fields(project: str) -> dict[str, Any]:
    """Return the fields of the report with the settings' values, and the paths among them."""
    values: set[tuple[str, str]] = set()
    paths: dict[str, str] = {}
    modules = {
        name: module for name, module in sys.modules.copy().items() if _is_in(module, project)
    }

    for name, value in _settings(modules):
        inner = _plain_values(name, value, modules, _DEPTH, {})
        for inner_name, inner_value in islice(inner, _MOST_LISTED):
            values.add((inner_name, repr(inner_value)))
            if path := _path_of(inner_name, inner_value):
                paths.setdefault(inner_name, os.path.realpath(path))
        if rest := repr(list(islice(inner, _MOST_VALUES)))[1:-1]:
            portable = rest.replace(project, "").encode(errors="replace")
            values.add((f"{name}.rest", hashlib.sha256(portable).hexdigest()))

    shared = _shared_folders(project)
    paths = {
        name: path
        for name, path in paths.items()
        if not any(is_within(path, top) for top in shared)
    }
    return {"settings": list(values), "path_settings": paths}


def _shared_folders(project: str) -> list[str]:
    """Return Django's folders of media in a project, which executors keep out of its copy."""
    django = django_settings()
    folders = [one.path for one in media(vars(django._wrapped))] if django is not None else []  # noqa: SLF001
    return [top for top in folders if is_within(top, project) and not is_within(os.getcwd(), top)]


def _settings(modules: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield Django's settings, then the constants and configurations in the project's modules."""
    django = django_settings()
    if django is not None:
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
    if not isinstance(file, str) or "site-packages" in file or file.startswith(STANDARD_LIBRARY):
        return False
    return os.path.abspath(file).startswith(os.path.join(project, ""))


def _attributes(value: Any, modules: Collection[str]) -> list[tuple[str, Any]]:
    """Return the settings that a value contains.

    The value is a Celery or Flask application, a class of the project or its object, or a record.
    """
    # Only `type` is safe with any object: `isinstance` would evaluate a lazy one.
    kind = value if issubclass(type(value), type) else type(value)
    bases = {base.__name__ for base in type(value).__mro__}
    try:
        if "Celery" in bases:
            return list(value.conf.table(with_defaults=False, censored=False).items())
        if "Flask" in bases:
            return list(value.config.items())
        is_record = bases & _RECORDS or hasattr(type(value), "__dataclass_fields__")
        if kind.__module__ in modules or is_record:
            return [item for item in vars(value).items() if not item[0].startswith("__")]
    except Exception:  # such as an object with slots
        return []
    return []


def _plain_values(
    name: str, value: Any, modules: Collection[str], depth: int, seen: dict[int, tuple[str, Any]]
) -> Iterator[tuple[str, Any]]:
    """Yield the single values in a setting, with names such as `DATABASES.default.HOST`."""
    kind = type(value)
    if kind in _PLAIN or issubclass(kind, PurePath):
        yield name, value
    elif (text := _text_of(value)) is not None:
        yield name, ("value", text)  # no text, which might be taken for a path
    elif id(value) in seen:
        yield name, ("same as", seen[id(value)][0])
    elif depth and (parts := _parts(value, modules)):
        seen[id(value)] = name, value  # kept, so that no other object gets its ID
        if len(parts) > _MOST_LISTED:
            yield f"{name}.length", len(parts)
        for key, part in parts:
            if label := _label(key):
                yield from _plain_values(f"{name}.{label}", part, modules, depth - 1, seen)


def _text_of(value: Any) -> str | None:
    """Return the text by which a value of a library is compared; None if it is no single value."""
    kind = type(value)
    with suppress(Exception):
        if issubclass(kind, str):
            return str.__str__(value)
        if not issubclass(kind, type) and hasattr(kind, "get_secret_value"):
            return str(value.get_secret_value())
        if _VALUE_MODULES.fullmatch(kind.__module__) and not issubclass(kind, type):
            return None if " at 0x" in repr(value) else repr(value)
    return None


def _parts(value: Any, modules: Collection[str]) -> list[tuple[Any, Any]]:
    """Return the keys and items of a collection or an object."""
    kind = type(value)
    if issubclass(kind, Enum):
        return [("name", value.name), ("value", value.value)]
    if issubclass(kind, dict):  # by the methods of `dict`: a subclass may load its items
        return list(dict.items(value))
    if kind in (*DICTS, MappingProxyType):
        return list(value.items())
    for sequence in (list, tuple):
        if issubclass(kind, sequence):
            return list(enumerate(sequence.__iter__(value)))
    if kind in (set, frozenset):  # sorted: the order of paths differs in a copy
        return [("item", item) for item in sorted(value, key=_label)]
    return _attributes(value, modules)


def _label(key: Any) -> str:
    """Return the text for a dictionary key or a set item; empty if it has no stable one."""
    kind = type(key)
    if kind in _PLAIN or issubclass(kind, (PurePath, Enum)):
        return str(key) or "''"
    return _text_of(key) or ""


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
