"""A call appends its lines once, wherever its process is killed."""

import errno
import os
from pathlib import Path

import pytest

from flowctl.portable.formats import appending


class Killed(BaseException):
    """Ends a write without its cleanup."""


def append(file: Path, key: str) -> None:
    appending.append(str(file), key, lambda _lines: "same\n")


def interrupt(file: Path, key: str, written: int) -> None:
    def write(number: int, content: bytes) -> None:
        os.write(number, content[:written])
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(appending, "_write", write)
        with pytest.raises(Killed):
            append(file, key)


@pytest.mark.parametrize("written", [0, 2, 5])
@pytest.mark.parametrize("order", ["ab", "ba"])
def test_an_interrupted_write_is_completed_once(tmp_path: Path, written: int, order: str) -> None:
    file = tmp_path / "rows"
    append(file, "first")
    interrupt(file, "a", written)
    for key in order * 2:
        append(file, key)
    assert file.read_text() == "same\n" * 3


def test_a_file_that_was_replaced_gets_the_lines_again(tmp_path: Path) -> None:
    file = tmp_path / "rows"
    append(file, "a")
    interrupt(file, "b", 2)
    file.write_text("edited by hand\n")
    append(file, "a")
    assert file.read_text() == "edited by hand\nsame\n"


def test_a_failed_write_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_number: int) -> None:
        raise OSError(errno.ENOSPC, "full")

    file = tmp_path / "rows"
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail)
        with pytest.raises(OSError, match="full"):
            append(file, "a")
    assert file.read_text() == ""
    append(file, "a")
    assert file.read_text() == "same\n"
