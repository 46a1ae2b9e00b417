"""Lets tasks on this machine use a module such as `local_settings.py` that is not uploaded.

Such a module may contain secrets, and its importer usually ignores that it is missing. So the
upload gets a stand-in, which runs the file in the project's folder, and fails on a host without it.
"""

import hashlib
import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

_STAR_IMPORT = re.compile(rb"(?m)^[ \t]*from[ \t]+(\.*)([\w.]+)[ \t]+import[ \t]+\*")
_STAND_IN = """\
# flowctl has not uploaded this file (version {version}), and reads it from the project's folder.
try:
    with open({file!r}, "rb") as __file:
        __code = compile(__file.read(), __file__, "exec")
except OSError as __error:
    raise RuntimeError({problem!r}) from __error
exec(__code)
"""


def stand_ins(root: Path, exclude: Sequence[str], files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return a stand-in for each left-out module from which one of `files` imports all names."""
    found = {}
    for path in {path for importer in files for path in _star_imports(importer, files[importer])}:
        if path not in files and not is_intended(path, exclude):
            with suppress(OSError):  # the module is elsewhere
                found[path] = _stand_in(root / path)
    return found


def is_intended(path: str, exclude: Sequence[str]) -> bool:
    """Return whether the source itself leaves a file out, and not only `.gitignore`."""
    return any(posixpath.basename(path) in pattern for pattern in exclude)


def _star_imports(importer: str, content: bytes) -> Iterator[str]:
    """Yield the files of the project to which each `from MODULE import *` may lead.

    >>> list(_star_imports("a/b.py", b"from .local import *\\nfrom c.d import *"))
    ['a/local.py', 'a/c/d.py', 'c/d.py']
    """
    if not (importer.endswith(".py") and b"import *" in content):
        return

    folders = [folder.as_posix() for folder in Path(importer).parents]
    for dots, module in _STAR_IMPORT.findall(content):
        for folder in folders[len(dots) - 1 : len(dots)] if dots else folders:
            yield posixpath.normpath(f"{folder}/{module.decode().replace('.', '/')}.py")


def _stand_in(file: Path) -> bytes:
    # With the version, an edit of the file is a change for the next `apply`.
    version = hashlib.sha256(file.read_bytes()).hexdigest()[:8]
    problem = f"cannot read {file}, which is not uploaded; apply the app again"
    return _STAND_IN.format(version=version, file=str(file), problem=problem).encode()
