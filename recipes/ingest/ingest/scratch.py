"""The fetched files of open batches. Several hosts need a shared folder for them."""

import os
import shutil
import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from ingest.models import File


def folder() -> Path:
    return Path(os.environ["INGEST_DATA"], "scratch")


def save(file: File, text: str) -> None:
    path = folder() / file.batch / file.name
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f".{file.name}.{os.getpid()}")
    partial.write_text(text)
    partial.replace(path)  # a repeated fetch must not show half a file to a later step


def pages(file: File) -> list[str]:
    return (folder() / file.batch / file.name).read_text().split("\f")


def remove(batch_id: str) -> None:
    with suppress(FileNotFoundError):  # nothing was fetched, or this is a repeat
        shutil.rmtree(folder() / batch_id)


def remove_older_than(age: timedelta) -> int:
    oldest = time.time() - age.total_seconds()
    old = [path for path in folder().glob("*") if path.stat().st_mtime < oldest]
    for path in old:
        remove(path.name)
    return len(old)
