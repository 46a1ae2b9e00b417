"""Finds the secrets to mask in files of variables that code may load itself, such as `.env`.

The worker reads these files. Libraries such as pydantic-settings keep their values out of
`os.environ`, and the values must be known before the import, which may fail with one of them.
"""

import os
import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from flowctl.base.text import dotenv_files
from flowctl.base.text.secret_variables import secret_parts
from flowctl.model.networks.source import Source

_DEPTH = 3
"""Levels of subfolders that are searched, as for `src/shop/settings/.env`."""
_MOST_ENTRIES = 5000
_MOST_IN_FOLDER = 500
"""A subfolder with more entries holds data."""
_MAX_SIZE = 1 << 20
_OF_DECOUPLE = "settings.ini"
_SAMPLE = re.compile("example|sample|template|dist$")
"""Such files have words like `password` as values."""
_PUBLIC_DEFAULTS = re.compile(
    "admin|change[-_]?(me|this)|default|dev(elopment)?|django|dummy|example|guest|local|mariadb"
    "|mongo|mysql|pass(word)?|postgres(ql)?|rabbit(mq)?|redis|root|secret|test(ing)?|token|user",
    re.IGNORECASE,
)
_OF_ACCOUNT = re.compile(r"(?:^|_)(?:user|username|db|database|name)$", re.IGNORECASE)
_SKIPPED_FOLDERS = frozenset({".git", "__pycache__", "node_modules", "site-packages", "lib64"})
_SETTINGS_SUFFIXES = frozenset({"", ".cfg", ".conf", ".ini", ".properties", ".toml", ".txt"})


def secrets_in_files(folder: str, source: Source) -> list[str]:
    """Return the secret values in the files of variables of code that runs in a folder."""
    if not folder:
        return []
    top = Path(folder)
    # Libraries search the folders above the code, too.
    above = [parent / name for parent in top.parents for name in (".env", _OF_DECOUPLE)]
    watched = [top / path for path in source.watch if _may_have_variables(Path(path))]
    files = dict.fromkeys([*_files_below(top), *above, *watched])
    return [secret for file in files for secret in _secrets(_variables(file))]


def _secrets(variables: list[tuple[str, str]]) -> Iterator[str]:
    """Yield the secrets of a file, except defaults and account names, which ordinary output has."""
    names = {value for name, value in variables if _OF_ACCOUNT.search(name)}
    for name, value in variables:  # one by one: a name may have several values
        for secret in secret_parts({name: value}):
            is_name = secret.isalpha() and (secret in names or f"//{secret}:{secret}@" in value)
            if not (is_name or _PUBLIC_DEFAULTS.fullmatch(secret)):
                yield secret


def _may_have_variables(file: Path) -> bool:
    return file.suffix in _SETTINGS_SUFFIXES or dotenv_files.is_dotenv(file.name)


def _files_below(top: Path) -> Iterator[Path]:
    """Yield the files with the usual names, those near the top first."""
    pending = deque([(str(top), 0)])
    remaining = _MOST_ENTRIES
    while pending and remaining > 0:
        folder, depth = pending.popleft()
        entries = _entries(folder, _MOST_IN_FOLDER if depth else _MOST_ENTRIES)
        remaining -= len(entries)

        yield Path(folder, ".env")  # also beyond the limit of entries
        for entry in entries:
            name = entry.name
            if entry.is_dir(follow_symlinks=False):
                if depth < _DEPTH and name not in _SKIPPED_FOLDERS:
                    pending.append((entry.path, depth + 1))
            elif name == _OF_DECOUPLE or (
                dotenv_files.is_dotenv(name) and not _SAMPLE.search(name)
            ):
                yield Path(entry.path)


def _entries(folder: str, most: int) -> list[os.DirEntry[str]]:
    with suppress(OSError), os.scandir(folder) as listing:
        return list(islice(listing, most))
    return []


def _variables(file: Path) -> list[tuple[str, str]]:
    """Return the variables in a file; a task may replace it at any time."""
    with suppress(OSError):
        if not file.is_file():
            return []

        with open(file, "rb", opener=_open_at_once) as opened:
            # Pipes have no size, and neither have the variables of this process in /proc.
            size = os.fstat(opened.fileno()).st_size
            content = opened.read(size) if 0 < size <= _MAX_SIZE else b""

        text = content.decode("utf-8-sig", errors="replace")
        return dotenv_files.written_values(text.replace("\r\n", "\n"))
    return []


def _open_at_once(path: str, flags: int) -> int:
    return os.open(path, flags | getattr(os, "O_NONBLOCK", 0))  # Windows has no such pipes
