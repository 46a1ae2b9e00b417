"""Records which temporary files belong to the running call, for the case that it is killed.

The record is on disk before the file is, and `temporary_cleanup.py` reads it after the end of the
executor. It is in a private folder of the executor, and has two parts:

- What `tempfile` creates is written to a journal.
- The time at which the call began stands for all other files, such as those of programs.

Nothing changes the temporary folder itself: tasks, their pools and their programs share it with all
other executors, and find each other's locks, caches and inputs there.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from functools import cache, wraps
from time import time  # noqa: TID251 - the times of files
from typing import Any

from .import_hooks import after_import
from .process import lift
from .temporary_cleanup import BEGUN, CREATED, JOURNAL, NO_CALL, SENT, TIME, folder_name

_EVENTS = ("tempfile.mkstemp", "tempfile.mkdtemp")
_MOST_JOURNAL_BYTES = 1 << 16
_CHECK_SECONDS = 1.0
"""If the folder was last checked so long ago, it is checked before the next call."""


def usual_folder(variables: Any) -> str:
    """Return the folder for temporary files that these environment variables select."""
    named = filter(None, map(variables.get, ("TMPDIR", "TEMP", "TMP")))
    return os.path.normpath(next(named, "/tmp"))


class TemporaryFiles:
    """There is one for the process; without `install`, as in local runs, it does nothing."""

    def __init__(self) -> None:
        self._path = ""
        self._folder = self._journal = self._begun = -1
        """The descriptors of the folder and its two files; -1 while nothing is recorded."""
        self._has_entries: Any = None
        """One byte that forked processes share: whether the journal has new entries."""
        self._is_in_call = False
        self._checked_at = 0.0

    def install(self, parent: str, token: str) -> None:
        """Create the folder; call it after the import and the start hooks, whose files stay."""
        import mmap

        self._path = os.path.join(parent, folder_name(token))
        try:
            self._has_entries = mmap.mmap(-1, 1)
            self._open()
        except OSError as error:
            self._give_up(error)
            return

        self._follow_tempfile()

    def begin_call(self, now: float) -> None:
        """Assign new files to a call; `now` is from `perf_counter`."""
        self._is_in_call = True
        if self._journal < 0:
            return

        try:
            # A cleaner of /tmp may have removed the folder.
            if now - self._checked_at > _CHECK_SECONDS:
                self._checked_at = now
                if not os.fstat(self._journal).st_nlink:
                    self._open()
            os.pwrite(self._begun, TIME.pack(time()), 0)
        except OSError as error:
            self._give_up(error)

    def end_call(self) -> None:
        """Keep all files that exist now; call it before the outcome is sent."""
        self._is_in_call = False
        if self._journal < 0:
            return

        try:
            if self._has_entries[0]:
                self._end_journal()
            os.pwrite(self._begun, NO_CALL, 0)
        except OSError as error:
            self._give_up(error)

    def keep_named(self, message: bytes) -> None:
        """Keep the files whose paths are in a message that leaves while its call still runs."""
        if self._journal < 0:
            return

        for parent in {os.path.dirname(self._path), _folder_of_tempfile()} - {""}:
            for path in _paths_in(parent).findall(message):
                if not self._write(SENT, os.fsdecode(path)):
                    self._give_up(OSError("its journal cannot be written"))
                    return

    def _open(self) -> None:
        import fcntl

        for descriptor in {self._folder, self._journal, self._begun} - {-1}:
            os.close(descriptor)
        self._folder = self._journal = self._begun = -1

        with suppress(FileExistsError):
            os.mkdir(self._path, 0o700)
        self._folder = lift(os.open(self._path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW))
        if os.fstat(self._folder).st_uid != os.geteuid():
            raise PermissionError(f"{self._path} belongs to another user")

        try:
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
            self._begun = lift(os.open(BEGUN, flags, 0o600, dir_fd=self._folder))
            self._journal = lift(os.open(JOURNAL, flags | os.O_APPEND, 0o600, dir_fd=self._folder))
        except FileNotFoundError:  # `clean_up` of another executor has removed the empty folder
            self._open()
        with suppress(OSError):  # systemd-tmpfiles spares a locked folder
            fcntl.flock(self._folder, fcntl.LOCK_SH | fcntl.LOCK_NB)

    def _end_journal(self) -> None:
        self._has_entries[0] = 0
        os.write(self._journal, b"\0\0")
        if os.lseek(self._journal, 0, os.SEEK_END) > _MOST_JOURNAL_BYTES:
            os.ftruncate(self._journal, 0)

    def _give_up(self, error: OSError) -> None:
        """Record nothing more, as on a full disk; without the journal, all files stay."""
        sys.stderr.write(f"warning: a killed call will leave its temporary files: {error}\n")
        if self._journal >= 0:
            with suppress(OSError):
                os.unlink(JOURNAL, dir_fd=self._folder)
        self._journal = -1

    def _write(self, kind: str, path: str) -> bool:
        entry = os.fsencode(f"{kind}{path}\0")
        self._has_entries[0] = 1
        try:
            return os.write(self._journal, entry) == len(entry)
        except OSError:
            return False

    def _record(self, path: Any) -> None:
        if self._is_in_call:
            self._write(CREATED, os.path.abspath(os.fsdecode(path)))

    def _follow_tempfile(self) -> None:
        """Record all that `tempfile` creates in its folder, and elsewhere what it would delete."""
        audit = sys.audit

        # Not an audit hook, which would also run for each `id()`.
        @wraps(audit)
        def record_and_audit(event: str, *arguments: Any) -> None:
            if event in _EVENTS and _is_in_folder_of_tempfile(arguments[0]):
                self._record(arguments[0])
            audit(event, *arguments)

        def follow_objects(tempfile: Any) -> None:
            for name in ("TemporaryDirectory", "_TemporaryFileWrapper"):
                if kind := getattr(tempfile, name, None):
                    kind.__init__ = self._recording(kind.__init__)

        sys.audit = record_and_audit
        after_import("tempfile", follow_objects)

    def _recording(self, initialize: Any) -> Any:
        @wraps(initialize)
        def initialize_and_record(temporary: Any, *arguments: Any, **options: Any) -> None:
            initialize(temporary, *arguments, **options)

            state = vars(temporary)
            is_deleted = getattr(state.get("_closer"), "delete", state.get("_delete", True))
            if is_deleted and not _is_in_folder_of_tempfile(temporary.name):
                self._record(temporary.name)

        return initialize_and_record


@cache
def _paths_in(folder: str) -> re.Pattern[bytes]:
    """Return a pattern for the text from a path in a folder, also resolved, to the next path."""
    spellings = sorted({folder, os.path.realpath(folder)}, key=len, reverse=True)
    start = b"(?:%b)/" % b"|".join(re.escape(os.fsencode(name)) for name in spellings)
    return re.compile(rb'%b(?:(?!(?:[ ,;:=\']|\\[nt])%b)[^"\0\n])*' % (start, start))


def _folder_of_tempfile() -> str:
    """Return the default folder of `tempfile`; empty if it has not been used yet."""
    return os.fsdecode(getattr(sys.modules.get("tempfile"), "tempdir", None) or "")


def _is_in_folder_of_tempfile(path: Any) -> bool:
    folder = _folder_of_tempfile() or usual_folder(os.environ)
    return os.fsdecode(path).startswith(folder.rstrip("/") + "/")


temporary_files = TemporaryFiles()
