"""A process keeps its log small, and writes to the file that has its name."""

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from flowctl.base.daemons.log import MAX_LOG_SIZE, LogFile

Write = Callable[[bytes], None]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "logs").mkdir()
    return tmp_path / "logs" / "w.log"


@pytest.fixture
def write(path: Path) -> Iterator[Write]:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    file = LogFile(path, [descriptor])

    def follow_and_write(text: bytes) -> None:
        file.follow()
        os.write(descriptor, text)

    yield follow_and_write
    os.close(descriptor)


def rename(path: Path) -> None:
    path.rename(f"{path}-old")


def rename_and_create(path: Path) -> None:
    rename(path)
    path.touch(0o600)


def truncate(path: Path) -> None:
    os.truncate(path, 0)


def remove_folder(path: Path) -> None:
    shutil.rmtree(path.parent)


@pytest.mark.parametrize(
    "rotate", [rename, rename_and_create, truncate, Path.unlink, remove_folder]
)
def test_later_lines_reach_the_name(
    path: Path, write: Write, rotate: Callable[[Path], None]
) -> None:
    write(b"before")
    rotate(path)
    write(b"later")
    assert path.read_bytes() == b"later"
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_large_log_is_rotated(path: Path, write: Write) -> None:
    write(b"x" * MAX_LOG_SIZE + b"end")
    write(b"later")
    assert path.read_bytes() == b"later"
    assert Path(f"{path}.1").read_bytes().endswith(b"xend")


def test_a_log_that_cannot_be_opened_again_stays_small(path: Path, write: Write) -> None:
    rename(path)
    path.mkdir()
    write(b"x" * MAX_LOG_SIZE + b"end")
    write(b"later")
    assert Path(f"{path}-old").read_bytes() == b"later"
