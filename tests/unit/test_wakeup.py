"""Bells that hang together: all are rung, the dead are cleared away, and nobody is in the way."""

import os
import select
from pathlib import Path

from flowctl.base.system import wakeup


def _is_rung(number: int) -> bool:
    return bool(select.select([number], [], [], 0)[0])


def test_all_listeners_are_woken_and_dead_pipes_are_removed(tmp_path: Path) -> None:
    folder = tmp_path / "bells"
    (_, first), (path, second) = (wakeup.open_pipe_in(folder, name) for name in "ab")
    wakeup.notify_all(folder)
    assert [_is_rung(first), _is_rung(second)] == [True, True]
    wakeup.drain(first)
    assert not _is_rung(first)
    os.close(second)
    wakeup.notify_all(folder)
    assert _is_rung(first)
    assert not path.exists()
    os.close(first)


def test_unread_pipe_blocks_no_sender(tmp_path: Path) -> None:
    path, number = wakeup.open_pipe_in(tmp_path, "a")
    with path.open("wb", buffering=0) as full:
        os.set_blocking(full.fileno(), False)
        while full.write(b"." * 4096):
            pass
    wakeup.notify_all(tmp_path)
    assert path.exists()
    os.close(number)


def test_wakeup_without_listeners_does_nothing(tmp_path: Path) -> None:
    wakeup.notify_all(tmp_path / "gone")
    assert list(tmp_path.iterdir()) == []
