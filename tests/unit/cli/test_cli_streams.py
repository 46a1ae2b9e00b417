"""Talk is heard where it can be, and never in the way."""

import errno
import os
from pathlib import Path

import pytest

from flowctl.cli.frame.streams import is_unwritable, write_stderr


def test_stderr_messages_to_a_full_disk_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    with Path("/dev/full").open("w") as full:
        monkeypatch.setattr("sys.stderr", full)
        write_stderr("one\n")
        write_stderr("two\n")
        assert os.path.samestat(os.fstat(full.fileno()), Path(os.devnull).stat())


def test_only_stream_errors_count_as_output_errors() -> None:
    assert is_unwritable(OSError(errno.ENOSPC, "full"))
    assert not is_unwritable(OSError(errno.ENOSPC, "full", "/a/file"))
    assert not is_unwritable(OSError(errno.ENOENT, "none"))
