import errno
import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from flowctl.base.system import files
from flowctl.base.system.files import open_atomically, write_atomically


def test_a_full_disk_leaves_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "file"
    write_atomically(path, b"old")

    def full(number: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space"):
        write_atomically(path, b"new")
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


class InUseError(PermissionError):
    """What Windows raises while another program has the file open."""

    winerror = 5


@pytest.mark.parametrize(
    ("errors", "content"),
    [([InUseError()] * 2, b"new"), ([InUseError()] * 999, b"old"), ([PermissionError()], b"old")],
    ids=["a brief reader", "a lasting reader", "no permission"],
)
def test_a_file_is_replaced_when_its_reader_has_closed_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, errors: list[OSError], content: bytes
) -> None:
    path = tmp_path / "file"
    write_atomically(path, b"old")
    left = errors.copy()
    replace = os.replace

    def refuse(source: str, target: Path, **options: int | None) -> None:
        if left:
            raise left.pop()
        replace(source, target, **options)

    monkeypatch.setattr(os, "replace", refuse)
    monkeypatch.setattr(files, "_IN_USE_SECONDS", 0.05)
    with nullcontext() if content == b"new" else pytest.raises(PermissionError):
        write_atomically(path, b"new")

    assert (path.read_bytes(), list(tmp_path.iterdir())) == (content, [path])


def test_an_interrupted_writer_leaves_nothing(tmp_path: Path) -> None:
    with pytest.raises(KeyboardInterrupt), open_atomically(tmp_path / "file"):
        raise KeyboardInterrupt
    assert list(tmp_path.iterdir()) == []


def test_two_writers_do_not_mix_and_the_last_to_finish_wins(tmp_path: Path) -> None:
    path = tmp_path / "file"
    with open_atomically(path) as slow:
        slow.write(b"slow")
        slow.flush()
        write_atomically(path, b"fast writer")
        assert path.read_bytes() == b"fast writer"
    assert path.read_bytes() == b"slow"


def test_an_open_folder_is_written_even_after_it_was_moved(tmp_path: Path) -> None:
    (tmp_path / "before").mkdir()
    folder = os.open(tmp_path / "before", os.O_RDONLY)
    (tmp_path / "before").rename(tmp_path / "after")
    with open_atomically(Path("file"), dir_fd=folder) as file:
        file.write(b"text")
    os.close(folder)
    assert (tmp_path / "after/file").read_bytes() == b"text"


def test_only_the_owner_may_read(tmp_path: Path) -> None:
    write_atomically(tmp_path / "file", b"token")
    assert (tmp_path / "file").stat().st_mode & 0o777 == 0o600
