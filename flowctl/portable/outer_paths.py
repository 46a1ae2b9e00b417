"""Finds the settings that name a place outside of the project by its way from there. Part of `discovery`.

A path does not show how it was computed, so the code and the configuration files are searched for its parts.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
from collections.abc import Iterable, Mapping
from contextlib import suppress

from flowctl.portable.path_settings import is_below, own_modules

_ABSOLUTE = re.compile(r"""(?:["'=:]|: )\s*(?:[\w+]+:///?)?(/[^"'\s{}?/][^"'\s{}?]*)""")
_OF_HOME = re.compile(r"""\bhome\(|expanduser|["']HOME["']""")
_MOST_CHARACTERS = 1 << 20


def relative_settings(settings: Mapping[str, str], configuration: Iterable[str]) -> list[str]:
    """Return the names of the settings whose paths leave the working directory, but would move with it."""
    outer = {
        name: path
        for name, path in settings.items()
        if not (is_below(os.path.realpath(path), os.getcwd()) or is_below(path, sys.prefix))
    }
    if not outer:
        return []
    code = [_read(module.__file__) for module in own_modules().values()]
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
    if not os.path.isabs(path) or is_below(path, os.getcwd()):  # with `..`, or through a link
        return True
    if any(is_below(path, folder) for folder in fixed):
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
