"""Identifies the folders of the cache by their inodes: a deleted one may have been built again."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def of_paths(cache: Path, paths: Iterable[str]) -> dict[str, int]:
    """Return the inodes of the folders of the cache that contain these paths."""
    folders = set()
    for path in map(Path, paths):
        for root in (cache, cache.resolve()):
            if path.is_relative_to(root):
                folders.add("/".join(path.relative_to(root).parts[:2]))
    return {folder: of_folder(cache, folder) for folder in sorted(folders)}


def of_folder(cache: Path, folder: str) -> int:
    """Return the inode of a folder of the cache; 0 if it is missing."""
    with suppress(FileNotFoundError, NotADirectoryError):
        return os.stat(f"{cache}/{folder}").st_ino  # noqa: PTH116
    return 0
