"""Write files so that no reader sees half of one, whenever the writer ends."""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path


def write_atomically(path: Path, content: bytes, *, is_durable: bool = True) -> None:
    """Write a private file, completely or not at all; if `is_durable`, it survives a power cut.

    Raises:
        OSError: it cannot be written; the old file is unchanged.
    """
    # Several threads, and agents that share a cache, may write the same file.
    aside = path.with_name(f"{path.name}.{os.getpid()}-{threading.get_ident()}")
    try:
        number = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(number, "wb") as file:
            file.write(content)
            if is_durable:
                file.flush()
                os.fsync(number)
        aside.replace(path)
    except OSError:
        with suppress(OSError):
            aside.unlink(missing_ok=True)
        raise
    if is_durable:
        sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Sync a folder, so that a rename in it is durable."""
    number = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(number)
    finally:
        os.close(number)
