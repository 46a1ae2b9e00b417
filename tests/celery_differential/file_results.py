"""The result backend of Celery's own worker; it is copied into each project."""

import fcntl
import os
from pathlib import Path
from typing import Any

from celery.backends.filesystem import FilesystemBackend

FOLDER = Path(__file__).parent


class Files(FilesystemBackend):
    """A result backend for Celery's worker that counts the parts of chords, as Redis does."""

    implements_incr = True

    def __init__(self, **options: Any) -> None:
        super().__init__(**{**options, "url": f"file://{FOLDER}"})

    def set(self, key: bytes, value: Any) -> None:
        draft = key + os.urandom(8).hex().encode()
        super().set(draft, value)
        (FOLDER / draft.decode()).rename(FOLDER / key.decode())

    def incr(self, key: bytes) -> int:
        with (FOLDER / key.decode()).open("ab", buffering=0) as counter:
            fcntl.flock(counter, fcntl.LOCK_EX)
            counter.write(b".")
            return counter.tell()
