"""Where a package comes from, in a form that does not depend on how a file spells it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

from flowctl.recipe.dependencies.collected import Table, is_outside

PYPI = "https://pypi.org/simple"
ANY_PLACE = "*"
"""A place that only the tool knows, such as one with a variable."""
_PATH_KEYS = ("path", "file", "directory", "editable", "virtual")
_DEFAULT_PORTS = {"http": 80, "https": 443, "ssh": 22}
_SHORT_SSH = re.compile(r"^([\w.-]+@[\w.-]+):/?")
_SIGNATURE = re.compile(r"x-amz-.*|sig", re.IGNORECASE)


class Origin(NamedTuple):
    """An index, a git repository, or an archive or folder."""

    kind: str
    place: str
    """A URL without its login, or a path from the top of the project."""
    ref: str = ""
    subdirectory: str = "."
    has_lfs: bool = False

    def is_locked_as(self, locked: Origin) -> bool:
        """Return whether this origin of pyproject.toml is the one that a lock file records."""
        if self.place == ANY_PLACE:
            return self.kind == locked.kind
        if self.has_lfs and not locked.has_lfs:  # a variable can turn it on, too
            return False
        return (
            self.kind == locked.kind
            and self.ref == locked.ref
            and self.subdirectory == locked.subdirectory
            and _is_same_place(self.place, locked.place)
        )

    def is_locked_in(self, locked: Iterable[Origin]) -> bool:
        """Return whether a lock file records this origin among others."""
        return any(map(self.is_locked_as, locked))


def of_index(address: str, folder: str) -> Origin:
    """Return the origin for the URL of an index, or for its path from `folder`."""
    return Origin("index", _place(address, folder))


def of_url(url: str, folder: str) -> Origin:
    """Return the origin for the URL of a requirement such as `NAME @ URL`."""
    return of_tables([as_table(url)], folder)[0]


def as_table(url: str) -> Table:
    """Return the URL of a requirement as a source."""
    return {"git" if url.startswith("git+") else "url": url}


def of_tables(tables: Iterable[Table], folder: str) -> list[Origin]:
    """Return the origins that sources or locked requirements name; `index` must be an address."""
    origins = []
    for keys in tables:
        paths = [keys[key] for key in _PATH_KEYS if isinstance(keys.get(key), str)]
        if "git" in keys:
            origins.append(_of_git(keys, folder))
        elif "url" in keys:
            options = dict(parse_qsl(urlsplit(keys["url"]).fragment)) | dict(keys)
            subdirectory = posixpath.normpath(options.get("subdirectory", "."))
            origins.append(Origin("direct", _place(keys["url"], folder), "", subdirectory))
        elif paths:
            origins.append(Origin("direct", _place(paths[0], folder)))
        elif "index" in keys:
            origins.append(of_index(keys["index"], folder))
    return origins


def _of_git(keys: Table, folder: str) -> Origin:
    url = urlsplit(_SHORT_SSH.sub(r"ssh://\1/", keys["git"].removeprefix("git+")))
    options = dict(parse_qsl(f"{url.query}&{url.fragment}")) | dict(keys)
    path = url.path
    ref = options.get("rev") or options.get("tag") or options.get("branch") or ""
    if not ref and "@" in path:
        path, _, quoted_ref = path.rpartition("@")
        ref = unquote(quoted_ref)
    place = _place(f"{url.scheme or 'file'}://{url.netloc}{path}", folder)
    return Origin(
        "git",
        place.lower().removesuffix(".git"),
        "" if ref == "HEAD" else ref,
        posixpath.normpath(options.get("subdirectory") or options.get("path") or "."),
        options.get("lfs") in (True, "true"),
    )


def _place(address: str, folder: str) -> str:
    """Return a URL or a path in one spelling.

    >>> _place("https://me:secret@Example.org:443/a/../my%20index/", "."), _place("../b/", "libs/a")
    ('https://example.org/my index', 'libs/b')
    """
    if "{" in address:
        return ANY_PLACE
    url = urlsplit(address)
    if url.scheme == "file" or not url.netloc:
        path = unquote(url.path) if url.scheme == "file" else address.partition("#")[0]
        return posixpath.normpath(posixpath.join(folder, path))
    host = (url.hostname or "").encode("idna").decode()
    port = "" if url.port in (None, _DEFAULT_PORTS.get(url.scheme)) else f":{url.port}"
    path = posixpath.normpath(unquote(url.path) or "/")
    query = [pair for pair in parse_qsl(url.query) if not _SIGNATURE.fullmatch(pair[0])]
    return f"{url.scheme}://{host}{port}{path}?{urlencode(query)}".removesuffix("?")


def _is_same_place(declared: str, locked: str) -> bool:
    """Compare two places; only their ends count if one depends on the location of the project.

    >>> _is_same_place("../shop/libs/a", "libs/a"), _is_same_place("../a", "libs/a")
    (True, False)
    """
    if "://" in declared or "://" in locked:
        return declared == locked
    if posixpath.isabs(locked) and not posixpath.isabs(declared):
        return _ends_with(locked, declared)
    return _ends_with(declared, locked) if is_outside(declared) else declared == locked


def _ends_with(path: str, end: str) -> bool:
    names = [name for name in end.split("/") if name not in ("", ".", "..")]
    return not names or path.split("/")[-len(names) :] == names
