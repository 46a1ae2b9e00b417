"""Locks on open files, which the system releases when the file is closed or its process ends.

On Linux and macOS they are those of `flock`, so they exclude the processes of every release.
Windows locks ranges of bytes, against reading too. There the lock is one byte far beyond the end of
the file, and is never shared.
"""

import os
import sys
from pathlib import Path

if sys.platform == "win32":
    import errno
    import msvcrt

    from flowctl.base.system.backoff import Backoff
    from flowctl.base.system.polling import poll

    _LOCKED_BYTE = 1 << 30

    def try_lock(descriptor: int, *, is_shared: bool = False) -> bool:
        """Lock a file; return False if another holder prevents it."""
        return _change(descriptor, msvcrt.LK_NBLCK)

    def lock(descriptor: int, *, is_shared: bool = False) -> None:
        """Lock a file, as soon as no other holder prevents it."""
        # `LK_LOCK` tries only once a second, and gives up after ten.
        for _ in poll(Backoff(0.001, 0.02)):
            if try_lock(descriptor):
                return

    def unlock(descriptor: int) -> None:
        """Release the lock of a file, if this descriptor has it."""
        _change(descriptor, msvcrt.LK_UNLCK)

    def _change(descriptor: int, mode: int) -> bool:
        """Lock or unlock; return False if another holder has the lock, or this one lacks it."""
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, _LOCKED_BYTE, os.SEEK_SET)
        try:
            msvcrt.locking(descriptor, mode, 1)
        except OSError as error:
            if error.errno not in (errno.EACCES, 0):  # Wine sets no number
                raise
            return False
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)
        return True

else:
    import fcntl

    def try_lock(descriptor: int, *, is_shared: bool = False) -> bool:
        """Lock a file; return False if another holder prevents it."""
        try:
            fcntl.flock(descriptor, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def lock(descriptor: int, *, is_shared: bool = False) -> None:
        """Lock a file, as soon as no other holder prevents it."""
        fcntl.flock(descriptor, fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX)

    def unlock(descriptor: int) -> None:
        """Release the lock of a file, if this descriptor has it."""
        fcntl.flock(descriptor, fcntl.LOCK_UN)


def is_held(file: Path) -> bool:
    """Return whether a process holds the exclusive lock of a file; raises OSError."""
    with file.open("rb") as stream:
        return not try_lock(stream.fileno(), is_shared=True)
