"""What the build of a local package may leave in its folder. Pure."""

import re

BUILD_FOLDERS = ("build", "target", "__pycache__")
_BUILT_FILE = re.compile(r".*\.(?:so|o|c|cpp)|_?version\.py")


def may_be_built(path: str) -> bool:
    """Return whether a build may have written a file.

    >>> may_be_built("lib/build/a.py"), may_be_built("shop/_version.py"), may_be_built("shop/build")
    (True, True, False)
    """
    *folders, name = path.split("/")
    return any(folder in BUILD_FOLDERS for folder in folders) or bool(_BUILT_FILE.fullmatch(name))
