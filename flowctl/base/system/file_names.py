"""How the usual file system of this machine treats names and modes."""

import os
import sys
import unicodedata

IGNORES_CASE = sys.platform in ("darwin", "win32")
HAS_MODES = sys.platform != "win32"
"""Whether a file can be marked as executable."""


def key(path: str) -> str:
    """Return a text that is equal for all spellings of a path."""
    # macOS also takes a letter with an accent and its two parts for the same.
    return unicodedata.normalize("NFC", path).casefold() if IGNORES_CASE else path


def slashed(path: str | os.PathLike[str]) -> str:
    """Return a path with slashes, as uploads, recipes and the patterns of git have them."""
    return os.fspath(path).replace(os.sep, "/")
