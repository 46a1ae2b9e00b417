"""Lines of `requirements`, read as pip reads them. Recipes and builds use the same checks."""

import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from flowctl.model.networks.source import SourceKind
lazy from flowctl.base.text import path_text

ARCHIVES = (".whl", ".zip", ".tar", ".tgz", ".gz", ".bz2", ".xz", ".tbz", ".txz", ".tlz", ".lzma")
"""Endings by which pip recognises the file of a package."""
_COMMENT = re.compile(r"(?:^|\s)#.*")
_HASH = re.compile(r"\s--hash=\S+")
_STRONG_HASH = re.compile(r"\s--hash=sha(?:256|384|512):")
_NAME = r"[A-Za-z0-9](?:[\w.-]*[A-Za-z0-9])?\s*(?:\[[\w\s,.-]*\]\s*)?"
_CLAUSE = r"(?:===\s*[^\s,]+|(?:[<>=!~]=|[<>])\s*v?\d[\w.*+!-]*)\s*"
_CLAUSES = rf"{_CLAUSE}(?:,\s*{_CLAUSE})*(?:,\s*)?"
_FROM_INDEX = re.compile(rf"{_NAME}(?:{_CLAUSES}|\(\s*{_CLAUSES}\))?", re.ASCII)
_NAMED = re.compile(rf"{_NAME}@\s*", re.ASCII)
_URL = re.compile(r"[A-Za-z][\w+.-]*:/\S+|\$\{\w+\}\S*")
_AFTER_PATH = re.compile(r"(?:\[[\w\s,.-]*\])?(?:\s*;.*|\s+--hash=.*)?$")
_VALUE = r"""(?:'[^']*'|"[^"]*"|(?:python|os|sys|platform|implementation)[_.]\w+|extra)"""
_COMPARISON = rf"[\s(]*{_VALUE}\s*(?:===|[<>=!~]=|[<>]|in|not\s+in)\s*{_VALUE}[\s)]*"
_MARKER = re.compile(rf"{_COMPARISON}(?:(?:and|or){_COMPARISON})*")
_LONGEST = 20_000
"""Characters of a line; it may contain the hashes of all wheels of a version."""


class LocalPackage(NamedTuple):
    """A requirement that names a folder or file, split around its path."""

    before: str
    path: str
    after: str


def packages(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the lines that name a package, without comments.

    >>> packages(["six==1.16.0  # via -r base.in", "", "# tools"])
    ('six==1.16.0',)
    """
    texts = (_COMMENT.sub("", line).strip().removesuffix("\\").rstrip() for line in lines)
    return tuple(filter(None, texts))


def line_problem(line: str) -> str:
    """Return the reason why installers refuse a line, or an empty text.

    >>> line_problem("httpx=0.27")
    '"httpx=0.27" is not a package; write NAME, NAME==VERSION, NAME @ URL or ./FOLDER'
    """
    if len(line) > _LONGEST:
        return f"a requirement has at most {_LONGEST:,} characters"
    if len(line.splitlines()) > 1:
        return "a requirement is one line that names a package"
    for text in packages([line]):
        bare = _HASH.sub("", text)
        if not all(map(_STRONG_HASH.match, _HASH.findall(text))):
            return "a hash is written --hash=sha256:DIGEST, or with sha384 or sha512"
        if any(word.startswith("-") for word in bare.split()):
            return "a requirement names a package; of the options of pip only --hash= is allowed"
        if not text.isprintable() or not _is_package(bare):
            shown = ascii(text[:200])[1:-1]
            return f'"{shown}" is not a package; write NAME, NAME==VERSION, NAME @ URL or ./FOLDER'
    return ""


def _is_package(text: str) -> bool:
    # In an address, a semicolon begins a marker only beside a space.
    package, *marker = re.split(r"\s;|;\s" if ":/" in text else ";", text, maxsplit=1)
    if marker and not _MARKER.fullmatch(marker[0]):
        return False
    named = _NAMED.match(package := package.strip())
    return bool(
        _URL.fullmatch(package[named.end() if named else 0 :])
        or local_package(package)
        or _FROM_INDEX.fullmatch(re.sub(r"\$\{\w+\}", "0", package))  # pip inserts variables
    )


def problems(lines: Sequence[str], kind: SourceKind) -> Iterator[str]:
    """Yield why the requirements of a processor with this kind of source cannot be installed."""
    yield from filter(None, map(line_problem, lines))
    texts = packages(lines)
    for path in filter(None, map(relative_path, texts)):
        if kind not in (SourceKind.GIT, SourceKind.PROJECT):
            yield f'the path "{path}" is relative; write its whole path'
        elif posixpath.normpath(path).split("/")[0] == "..":
            container = "repository" if kind is SourceKind.GIT else kind
            yield f'the path "{path}" is outside of the {container}'
    unhashed = [text for text in texts if not _HASH.search(text)]
    if 0 < len(unhashed) < len(texts):
        yield f'"{unhashed[0]}" has no --hash=; if one requirement has a hash, all need one'


def local_package(text: str) -> LocalPackage | None:
    """Return the parts of a requirement that names a folder or file; None for others.

    >>> local_package("./libs/common[cli]"), local_package("common @ file:///srv/common").path
    (LocalPackage(before='', path='./libs/common', after='[cli]'), '/srv/common')
    """
    before = named[0] if (named := _NAMED.match(text)) else ""
    rest = text[len(before) :]

    if rest.startswith("file:"):
        url, space, after = rest.partition(" ")
        path, mark, fragment = url.removesuffix(";").partition("#")
        try:
            path = unquote(urlsplit(path).path)
        except ValueError:
            return None
        semicolon = ";" if url.endswith(";") else ""
        return LocalPackage(before, path, mark + fragment + semicolon + space + after)

    end = _AFTER_PATH.search(rest)
    assert end is not None
    path = rest[: end.start()]
    is_path = "/" in path or path.startswith(".") or path.lower().endswith(ARCHIVES)
    if not is_path or re.search(r"[:<>=]|^[~$]", path):
        return None
    return LocalPackage(before, path, end[0])


def relative_path(text: str) -> str:
    """Return the path that a requirement names if it is relative, else an empty text."""
    local = local_package(text)
    return local.path if local and not local.path.startswith("/") else ""


def resolve_relative(folder: str, line: str) -> str:
    """Return a requirement whose relative path starts in `folder`; others are unchanged.

    >>> resolve_relative("/srv/my shop", "./libs/common[cli]")
    '/srv/my shop/libs/common[cli]'
    >>> resolve_relative("/srv", "common @ libs/a")
    'common @ file:///srv/libs/a'
    """
    local = next(map(local_package, packages([line])), None)
    if local is None or local.path.startswith("/") or not folder:
        return line
    path = path_text.join(folder, local.path)
    if local.before or local.after.startswith("#"):
        return f"{local.before}file://{quote(path)}{local.after.replace(';', ' ;', 1)}"
    return path + local.after
