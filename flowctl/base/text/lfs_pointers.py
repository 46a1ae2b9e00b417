"""Recognizes the pointers that Git LFS stores in a repository in place of large files."""

import re
from pathlib import Path

MAX_SIZE = 1024
"""By the specification of Git LFS, a larger file is no pointer."""
_POINTER = re.compile(
    rb"version https://(?:git-lfs|hawser)\.github\.com/spec/v1\r?\n"
    rb"(?:ext-.*\n)*oid sha256:([0-9a-f]{64})\r?\nsize [1-9]\d*\s*"
)


def digest_in(content: bytes) -> str:
    """Return the SHA-256 of the file for which a pointer stands; empty for other content."""
    pointer = _POINTER.fullmatch(content) if len(content) <= MAX_SIZE else None
    return pointer[1].decode() if pointer else ""


def digest_in_file(file: Path) -> str:
    """Return `digest_in` of a regular file; empty for a link or a folder."""
    is_small = file.lstat().st_size <= MAX_SIZE
    is_regular = file.is_file() and not file.is_symlink()
    return digest_in(file.read_bytes()) if is_small and is_regular else ""
