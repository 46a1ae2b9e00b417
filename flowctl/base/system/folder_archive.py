"""Packs and unpacks a folder that is in use, as a program on Linux.

    folder_archive.py pack FOLDER STAMP LIMIT   writes a line with the folder's stamp, then tar.gz
    folder_archive.py unpack FOLDER             reads tar.gz, and fills the folder if it is whole

No archive follows if the stamp is the given one, or is empty, as for an empty folder. Each line of
stderr names something that the archive lacks.

It is a program so that it can run as the owner of the folder. It imports nothing from flowctl.
"""

import gzip
import hashlib
import os
import shutil
import sqlite3
import stat
import sys
import tarfile
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, SpooledTemporaryFile
from time import monotonic
from typing import IO
lazy import fcntl

CACHE_TAG = "CACHEDIR.TAG"
_DATABASE_HEADER = b"SQLite format 3\0"
_DATABASE_PARTS = ("-wal", "-shm", "-journal")
_LOCK_SECONDS = 60.0
_READINGS = 5
_IN_MEMORY = 1 << 23

type Entries = dict[Path, os.stat_result]


def pack(folder: Path, known_stamp: str, limit: int) -> None:
    """Write the stamp and the archive of a folder, with at most `limit` bytes of files."""
    entries = _within(limit, dict(_list(folder)), folder)
    stamp = _stamp(entries) if entries else ""
    sys.stdout.buffer.write(f"{stamp}\n".encode())
    if stamp in ("", known_stamp):
        return

    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|gz", compresslevel=1) as archive:
        for path, status in entries.items():
            with suppress(FileNotFoundError):  # a task has deleted it
                _add(archive, path, status, str(path.relative_to(folder)))


def unpack(folder: Path) -> None:
    """Fill a missing or empty folder from an archive, and write a line if that was done."""
    folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    draft = folder.with_name(f".unpacking-{folder.name}")

    # The builds of several processors may ask at once. The lock ends with this process.
    fcntl.flock(os.open(folder.parent, os.O_RDONLY), fcntl.LOCK_EX)
    if has_content(folder):
        return

    shutil.rmtree(draft, ignore_errors=True)  # of a process that was killed
    try:
        _extract(draft)
        if not os.path.lexists(folder):
            draft.rename(folder)
        elif has_content(folder):
            return
        else:  # containers may have mounted the folder, so it is not replaced
            for entry in list(draft.iterdir()):
                shutil.move(entry, folder)
    finally:
        shutil.rmtree(draft, ignore_errors=True)
    sys.stdout.write("unpacked\n")


def has_content(folder: Path) -> bool:
    """Return whether a path is neither missing nor an empty folder."""
    try:
        with os.scandir(folder) as entries:
            return any(entries)
    except OSError:
        return os.path.lexists(folder)


def _extract(draft: Path) -> None:
    def check(member: tarfile.TarInfo, target: str) -> tarfile.TarInfo:
        return tarfile.tar_filter(member, target).replace(mode=member.mode & 0o777, deep=False)

    draft.mkdir()
    # `tarfile` alone accepts an archive that is cut off between two files.
    with gzip.open(sys.stdin.buffer) as plain:
        with tarfile.open(fileobj=plain, mode="r|") as archive:
            archive.extractall(draft, numeric_owner=True, filter=check)
        plain.read()
    os.sync()  # after a power cut, empty files would count as newer than the archive


def _list(folder: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the files, links and folders below a folder, each folder before its content."""
    for parent, folders, files in folder.walk(on_error=_report_unreadable):
        if CACHE_TAG in files:
            folders.clear()
            files[:] = [CACHE_TAG]

        for path in sorted(parent / name for name in (*folders, *files)):
            with suppress(FileNotFoundError):
                status = path.lstat()
                is_file = stat.S_ISREG(status.st_mode)
                if is_file and not os.access(path, os.R_OK):
                    _report(f"{path} cannot be read")
                elif is_file or stat.S_ISDIR(status.st_mode) or stat.S_ISLNK(status.st_mode):
                    yield path, status


def _within(limit: int, entries: Entries, folder: Path) -> Entries:
    """Omit the largest files until the others fit."""
    files = [path for path, status in entries.items() if stat.S_ISREG(status.st_mode)]
    files.sort(key=lambda path: entries[path].st_size)
    total = sum(entries[path].st_size for path in files)

    omitted = []
    while total > limit:
        omitted.append(files.pop())
        total -= entries.pop(omitted[-1]).st_size

    if omitted:
        others = f" and {len(omitted) - 1} more" if len(omitted) > 1 else ""
        _report(f"{folder} is too large, so {omitted[0].relative_to(folder)}{others} did not fit")
    return entries


def _stamp(entries: Entries) -> str:
    """Return a digest that changes with any file."""
    digest = hashlib.blake2b(digest_size=16)
    for path, status in entries.items():
        # Reading a database creates and deletes files beside it, which changes their folder.
        changed = 0 if stat.S_ISDIR(status.st_mode) else status.st_ctime_ns
        digest.update(repr((str(path), status.st_mode, status.st_size, changed)).encode())
    return digest.hexdigest()


def _add(archive: tarfile.TarFile, path: Path, status: os.stat_result, name: str) -> None:
    member = tarfile.TarInfo(name)
    member.mode, member.mtime = stat.S_IMODE(status.st_mode), status.st_mtime
    member.uid, member.gid = status.st_uid, status.st_gid

    if stat.S_ISDIR(status.st_mode):
        member.type = tarfile.DIRTYPE
        archive.addfile(member)
    elif stat.S_ISLNK(status.st_mode):
        member.type, member.linkname = tarfile.SYMTYPE, os.readlink(path)  # noqa: PTH115 - as written
        archive.addfile(member)
    elif not _is_part_of_database(path):
        with _copy_of_database(path) if _is_database(path) else _copy_of_file(path) as copy:
            member.size = copy.seek(0, os.SEEK_END)
            copy.seek(0)
            archive.addfile(member, copy)


def _is_part_of_database(path: Path) -> bool:
    database = path.with_name(path.name.rpartition("-")[0] or path.name)
    if not (path.name.endswith(_DATABASE_PARTS) and database.is_file(follow_symlinks=False)):
        return False
    return _is_database(database)


def _is_database(path: Path) -> bool:
    with _open(path) as file:
        return file.read(len(_DATABASE_HEADER)) == _DATABASE_HEADER


@contextmanager
def _copy_of_file(path: Path) -> Iterator[IO[bytes]]:
    """Copy a file again while it changes; one that never rests, such as a log, is taken as read."""
    with SpooledTemporaryFile(_IN_MEMORY) as copy:
        for _ in range(_READINGS):
            copy.truncate(copy.seek(0))
            with _open(path) as file:
                before = os.fstat(file.fileno()).st_mtime_ns
                shutil.copyfileobj(file, copy)
                if os.fstat(file.fileno()).st_mtime_ns == before:
                    break
        yield copy


@contextmanager
def _copy_of_database(path: Path) -> Iterator[IO[bytes]]:
    """Copy a SQLite database as it is after one transaction; a damaged one as a plain file."""
    deadline = monotonic() + _LOCK_SECONDS

    def check_time(_status: int, remaining: int, total: int) -> None:
        if (remaining or not total) and monotonic() > deadline:
            raise TimeoutError(f"{path} has been locked for {_LOCK_SECONDS:g} s")

    def has_copied(name: str) -> bool:
        try:
            with (
                closing(sqlite3.connect(f"{path.as_uri()}?mode=rw", uri=True)) as source,
                closing(sqlite3.connect(name)) as target,
            ):
                source.backup(target, progress=check_time)
                _check_opened(path, list(map(int, os.listdir("/proc/self/fd"))))  # noqa: PTH208
        except sqlite3.DatabaseError as error:
            if error.sqlite_errorcode not in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                raise OSError(f"{path}: {error}") from error
            return False
        return True

    with (
        NamedTemporaryFile() as draft,
        nullcontext(draft) if has_copied(draft.name) else _copy_of_file(path) as copy,
    ):
        yield copy


@contextmanager
def _open(path: Path) -> Iterator[IO[bytes]]:
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        _check_opened(path, [file.fileno()])
        yield file


def _check_opened(path: Path, descriptors: list[int]) -> None:
    """Refuse a file behind a link, by which a task in a container has replaced one of its folders.

    Raises:
        OSError: no descriptor is that of the file at this path.
    """
    names = (str(path), f"{path} (deleted)")
    for descriptor in descriptors:
        with suppress(FileNotFoundError):
            if str(Path(f"/proc/self/fd/{descriptor}").readlink()) in names:
                return
    raise OSError(f"{path} was moved while it was read")


def _report_unreadable(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError):
        _report(f"{error.filename} cannot be read")


def _report(problem: str) -> None:
    sys.stderr.write(f"{problem}\n")


if __name__ == "__main__":
    try:
        match sys.argv[1:]:
            case ["pack", name, known, most]:
                pack(Path(name).resolve(), known, int(most))
            case ["unpack", name]:
                unpack(Path(name))
            case _:
                sys.exit(__doc__)
    except (OSError, EOFError, tarfile.TarError, zlib.error) as failure:
        sys.exit(str(failure))
