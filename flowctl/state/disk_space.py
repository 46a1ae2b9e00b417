"""The space that the database uses and has left, and the return of unused space to the disk.

Only a SQLite file needs the latter. Otherwise it keeps its size, and later records use the space.
"""

import shutil
from contextlib import suppress
from pathlib import Path

from flowctl.base.system import processes
from flowctl.base.text.formatting import size
from flowctl.errors import Refused
from flowctl.state.db.database import Repository, reading, snapshot, telemetry_writing
from flowctl.state.fleet.fleet import Fleets
from flowctl.state.schema import Schema

STEP = 2000
"""Pages that one transaction returns; other writers wait for it."""
REWRITTEN_IN_USE = 100 * 1024**2
"""Bytes of records up to which a file is rewritten while daemons wait for it."""
_READERS_MS = 1000
"""Time for which writers wait until the readers of the write-ahead log have ended."""
_SERVER = """SELECT setting, pg_backend_pid(), current_database(), inet_client_port()
FROM pg_settings, pg_database JOIN pg_tablespace ON pg_tablespace.oid = dattablespace
WHERE name = 'data_directory' AND datname = current_database() AND spcname = 'pg_default'"""
"""Has no row for a role that may not read that setting, or a database in another tablespace."""


class DiskSpace(Repository):
    """The space of the database."""

    @reading
    def used(self) -> int:
        """Return the bytes of the database; on Postgres they include space that it can reuse."""
        if self.database.driver.shared:
            query = "SELECT pg_database_size(current_database())"
            return int(self.database.execute(query).fetchone()[0])
        pages = self._pragma("page_count") - self._pragma("freelist_count")
        return pages * self._pragma("page_size")

    def room(self) -> int | None:
        """Return the bytes by which `used` can grow; None if its disk is not known to be here."""
        if not self.database.driver.shared:
            unused = self._pragma("freelist_count") * self._pragma("page_size")
            return unused + shutil.disk_usage(Path(self.database.driver.location).parent).free
        if folder := self._local_folder():
            with suppress(OSError):
                return shutil.disk_usage(folder).free
        return None

    @snapshot  # behind a pooler, the process serves this connection only during a transaction
    def _local_folder(self) -> str:
        """Return the folder of Postgres if a process that this one can see serves its connection.

        The address does not show that: a tunnel, a container or a pooler may listen on this host.
        """
        for folder, pid, name, port in self.database.execute(_SERVER).fetchall():
            title = " ".join(processes.arguments(pid))
            client = f"({port})" if port else "[local]"
            if title.startswith("postgres:") and f" {name} " in title and client in title:
                return str(folder)
        return ""

    def release(self) -> int:
        """Shrink the file and its write-ahead log; return the number of bytes by which they shrank.

        Raises:
            Refused: the file of an earlier version must be rewritten once, which is not possible
                now.
        """
        if self.database.driver.shared:
            return 0
        before = self._size()
        unused = self._pragma("freelist_count")
        if self._pragma("auto_vacuum"):
            for _ in range(0, unused, STEP):
                self._release_step()
        elif unused > self._pragma("page_count") // 10:
            self._check_rewrite()
            self._rewrite()
        self._truncate_log()
        return max(0, before - self._size())

    def _size(self) -> int:
        files = (Path(f"{self.database.driver.location}{ending}") for ending in ("", "-wal"))
        return sum(file.stat().st_size for file in files if file.exists())

    @reading
    def _pragma(self, name: str) -> int:
        return int(self.database.execute(f"PRAGMA {name}").fetchone()[0])

    @telemetry_writing
    def _release_step(self) -> None:
        # Repeated, because sqlite3 stops after the first page, which returns no row.
        for _ in range(min(STEP, self._pragma("freelist_count"))):
            self.database.execute("PRAGMA incremental_vacuum(1)")

    def _check_rewrite(self) -> None:
        page = self._pragma("page_size")
        unused = self._pragma("freelist_count")
        used = page * (self._pragma("page_count") - unused)

        location = self.database.driver.location
        cause = (
            f"{size(page * unused)} of {location} are unused; "
            "it shrinks only if it is rewritten once"
        )

        if Schema(self.database).is_shared():
            remedy = (
                f"it has tables of other applications; if they allow it: sqlite3 {location} VACUUM"
            )
            raise Refused(cause, remedy=remedy)
        # SQLite writes a copy, and then the same again into the write-ahead log.
        if shutil.disk_usage(Path(location).parent).free < 2 * used:
            raise Refused(
                cause, remedy=f"free {size(2 * used)} of disk space, and repeat `flowctl gc`"
            )
        if used > REWRITTEN_IN_USE and Fleets(self.database).running_daemons():
            raise Refused(cause, remedy="flowctl down && flowctl gc && flowctl up -d")

    @reading
    def _rewrite(self) -> None:
        self.database.execute("PRAGMA auto_vacuum = INCREMENTAL")
        self.database.execute("VACUUM")

    @reading
    def _truncate_log(self) -> None:
        """If a reader takes longer, the file shrinks at a later checkpoint."""
        usual = self._pragma("busy_timeout")
        self.database.execute(f"PRAGMA busy_timeout = {_READERS_MS}")
        try:
            self.database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        finally:
            self.database.execute(f"PRAGMA busy_timeout = {usual}")
