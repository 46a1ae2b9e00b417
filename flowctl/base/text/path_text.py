"""Paths in recipes and stored networks, which a machine with another system may have written."""

import ntpath
import posixpath
from types import ModuleType


def is_absolute(path: str) -> bool:
    r"""Return whether a path is absolute on Linux or on Windows.

    >>> is_absolute("/srv"), is_absolute(r"C:\shop"), is_absolute("c:shop"), is_absolute("shop")
    (True, True, False, False)
    """
    return path.startswith("/") or _is_of_windows(path)


def join(folder: str, path: str) -> str:
    r"""Return the normalized form of a path that starts in `folder` unless it is absolute.

    >>> join("/shop/live", "../.env"), join(r"C:\shop\live", "../.env"), join(r"C:\shop", "/srv")
    ('/shop/.env', 'C:\\shop\\.env', '/srv')
    """
    rules = _rules_of(path if is_absolute(path) else folder)
    return str(rules.normpath(path if is_absolute(path) else rules.join(folder, path)))


def relative(path: str, start: str) -> str:
    r"""Return a path as seen from the folder `start`, with slashes; unchanged on another drive.

    >>> relative(r"C:\shop\live\.env", r"C:\shop"), relative(r"D:\.env", r"C:\shop")
    ('live/.env', 'D:\\.env')
    """
    rules = _rules_of(start)
    try:
        return str(rules.relpath(path, start).replace(rules.sep, "/"))
    except ValueError:
        return path


def split(path: str) -> tuple[str, str]:
    r"""Return the folder and the last name of a path.

    >>> split("/shop/tasks.py"), split(r"C:\shop\tasks.py")
    (('/shop', 'tasks.py'), ('C:\\shop', 'tasks.py'))
    """
    folder, name = _rules_of(path).split(path)
    return folder, name


def slashed(path: str) -> str:
    """Return a path with slashes as its separators."""
    return path.replace(_rules_of(path).sep, "/")


def _is_of_windows(path: str) -> bool:
    return path.startswith("\\\\") or (path[:1].isalpha() and path[1:3] in (":\\", ":/"))


def _rules_of(path: str) -> ModuleType:
    return ntpath if _is_of_windows(path) else posixpath
