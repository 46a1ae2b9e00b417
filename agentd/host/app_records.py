"""What a host remembers of each app that has run there: the number of its user.

`apps/ID.json` in the data folder is the record, and `apps/ID` the folder of the app. A rename keeps
the ID, and a new app with an old name has another one. A number is used again only when all are
taken, and after the processes and the files of its deleted app are gone.
"""

import os
import random
import shutil
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from agentd.execution import ownership
from agentd.host import processes, user_numbers
from agentd.provisioning.builds import build_lock
from agentd.runtime.temporary_cleanup import UNUSED_SECONDS
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.config.paths import Paths
from flowctl.base.system.files import write_atomically
from flowctl.errors import Denied
from flowctl.portable.tasks.lasting_folder import IN_DATA

FOLDER = "apps"
_SHARED_FOLDERS = ("/tmp", "/var/tmp", "/dev/shm")


class AppRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The record of an app."""

    uid: int = 0
    """The number of its user and its group; 0 if it has needed none."""
    checkouts: tuple[str, ...] = ()
    """The checkouts into which its tasks had written before it got this record."""


class AppRecords:
    """The records in one data folder, which several agents may share."""

    def __init__(self, paths: Paths, clock: Clock) -> None:
        self._paths = paths
        self._clock = clock
        self.folder = paths.data.resolve() / FOLDER

    def provide(
        self,
        app: str,
        numbers: range,
        *,
        find_checkouts: Callable[[], tuple[str, ...]],
        find_apps: Callable[[], Collection[str]],
    ) -> AppRecord:
        """Return the record of an app; it gets one of `numbers` if it has none and there are any.

        `find_apps` returns the IDs of the apps that exist.

        Raises:
            Denied: all numbers are taken.
        """
        with build_lock(self.folder / "records", clock=self._clock):
            known = self._read(app)
            record = known or AppRecord(checkouts=find_checkouts())
            if numbers and not record.uid:
                uid = self._unused(numbers) or self._reclaim(numbers, find_apps())
                record = msgspec.structs.replace(record, uid=uid)

            if record != known:
                write_atomically(self._file(app), msgspec.json.encode(record))
        return record

    def hand_back(self, uid: int, gid: int, owners: Collection[int] = ()) -> None:
        """Give the user of the agent the code and the files of these `owners`, or of all apps."""
        paths = self._paths
        parents = (paths.data / IN_DATA, paths.cache / "checkouts", paths.cache / "venvs")
        folders = [folder for parent in parents for folder in parent.glob("[!.]*")]
        folders += [*(paths.cache / "downloads").glob("*"), *paths.cache.glob("venvs/*/env")]
        folders += self.folder.glob("*/*")

        for folder in folders:
            is_chosen = not owners or ownership.owner_of(folder) in owners
            if is_chosen and folder.is_dir(follow_symlinks=False):
                ownership.give(folder, uid, gid)

    def delete_old_temporary_files(self) -> None:
        """Delete the temporary files of apps that systemd would have deleted from /tmp."""
        before = self._clock.now().timestamp() - UNUSED_SECONDS
        for top in self.folder.glob("*/tmp"):
            for _, folders, files, parent in os.fwalk(top, topdown=False):
                for name in (*files, *folders):
                    with suppress(OSError):  # a folder is not empty, or a task was faster
                        _delete_if_unused(parent, name, before)

    def _unused(self, numbers: range) -> int:
        """Return a number without a record; a random one, as other clusters may share the host."""
        taken = {record.uid for _, record in self._all()}
        free = [number for number in numbers if number not in taken]
        random.shuffle(free)
        return next(filter(user_numbers.is_free, free), 0)

    def _reclaim(self, numbers: range, apps: Collection[str]) -> int:
        """Take the number of the oldest deleted app that has no process."""
        running = processes.running_users()
        for app, record in self._all():
            if app not in apps and record.uid in numbers and record.uid not in running:
                shutil.rmtree(self.folder / app, ignore_errors=True)
                self.hand_back(os.geteuid(), os.getegid(), [record.uid])
                _delete_shared_files(record.uid)
                self._file(app).unlink()
                return record.uid

        raise Denied(
            f"all {len(numbers)} users for apps are taken on this host",
            remedy="delete environments or apps that are no longer needed",
        )

    def _all(self) -> Iterator[tuple[str, AppRecord]]:
        """Yield the IDs of all apps with their records, the oldest first."""
        for file in sorted(self.folder.glob("*.json"), key=lambda file: file.stat().st_mtime):
            if record := self._read(file.stem):
                yield file.stem, record

    def _read(self, app: str) -> AppRecord | None:
        try:
            return decoding.decode(self._file(app).read_bytes(), AppRecord)
        except FileNotFoundError, msgspec.MsgspecError:
            return None

    def _file(self, app: str) -> Path:
        return self.folder / f"{app}.json"


def _delete_if_unused(parent: int, name: str, before: float) -> None:
    status = os.lstat(name, dir_fd=parent)
    if stat.S_ISDIR(status.st_mode):
        if status.st_mtime < before:
            os.rmdir(name, dir_fd=parent)
    elif max(status.st_atime, status.st_mtime, status.st_ctime) < before:
        os.unlink(name, dir_fd=parent)


def _delete_shared_files(uid: int) -> None:
    for folder in _SHARED_FOLDERS:
        for path in Path(folder).glob("*"):
            if ownership.owner_of(path) != uid:
                continue
            if path.is_dir(follow_symlinks=False):
                shutil.rmtree(path, ignore_errors=True)
            else:
                path.unlink(missing_ok=True)
