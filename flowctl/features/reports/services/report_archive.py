"""The archive of an incident report: a ZIP file of limited size with known names.

It may come from anybody. So it is checked as a whole before anything is written, and no member can
be written outside of the given folder.
"""

import os
import re
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from flowctl.errors import InvalidInput, Refused, TooLarge

MOST_BYTES = 256 * 1024 * 1024
"""The maximum size of all members together, uncompressed."""
_RESERVE = 1024 * 1024
"""Bytes that are kept for the last member, without which a report cannot be opened."""
_MOST_MEMBERS = 5_000
_NAME = re.compile(
    r"(?:(?:logs|logs/workers|recipes|graphs)/)?[\w%+@~=-][\w.%+@~=-]{0,254}", re.ASCII
)
_METHODS = frozenset({zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED})
"""Python decompresses others without a limit of memory."""
_CHUNK = 1 << 20


class ArchiveWriter:
    """Writes members one after the other, without exceeding the maximum size."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive = archive
        self._left = MOST_BYTES - _RESERVE

    def free_reserve(self) -> None:
        """Use the space that is kept for the last member."""
        self._left += _RESERVE

    def add(self, name: str, chunks: Iterable[bytes]) -> None:
        """Write a member.

        Raises:
            TooLarge: it was cut off, because the report would exceed its maximum size.
        """
        assert _NAME.fullmatch(name), name
        with self._archive.open(name, "w") as member:
            for chunk in chunks:
                if len(chunk) > self._left:
                    raise TooLarge(f"{name} is incomplete: the report has reached its maximum size")
                self._left -= len(chunk)
                member.write(chunk)


@contextmanager
def create(file: Path) -> Iterator[ArchiveWriter]:
    """Create a report that only its owner can read; it is removed if the `with` block fails.

    Raises:
        Refused: the file exists.
        InvalidInput: it cannot be written.
    """
    try:
        number = os.open(file, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError as error:
        raise Refused(f"{file} exists", remedy="choose another name: --out FILE") from error
    except OSError as error:
        raise InvalidInput(f"cannot write {file}: {error.strerror}") from error

    try:
        with (
            os.fdopen(number, "w+b") as stream,
            zipfile.ZipFile(stream, "w", zipfile.ZIP_DEFLATED) as archive,
        ):
            yield ArchiveWriter(archive)
    except OSError as error:
        file.unlink(missing_ok=True)
        raise InvalidInput(f"cannot write {file}: {error.strerror or error}") from error
    except BaseException:
        file.unlink(missing_ok=True)
        raise


def unpack(file: Path, folder: Path) -> None:
    """Write the members of a report into an empty folder.

    Raises:
        InvalidInput: the file cannot be read, is damaged, or is not a report.
    """
    try:
        with zipfile.ZipFile(file) as archive:
            members = archive.infolist()
            _check(file, members)
            for member in members:
                _extract(archive, member, folder / member.filename)
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror or error}") from error
    except (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError) as error:
        raise _unfit(file, f"it is damaged: {error}") from error


def _check(file: Path, members: list[zipfile.ZipInfo]) -> None:
    if len(members) > _MOST_MEMBERS or sum(member.file_size for member in members) > MOST_BYTES:
        raise _unfit(file, "it is larger than any report")
    names = set[str]()
    for member in members:
        name = member.filename
        if not _NAME.fullmatch(name) or name in names or member.compress_type not in _METHODS:
            raise _unfit(file, f"unexpected member {name[:80]!r}")
        names.add(name)


def _extract(archive: zipfile.ZipFile, member: zipfile.ZipInfo, target: Path) -> None:
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    # zipfile reads at most the size that was checked, whatever the compressed data contain.
    with archive.open(member) as source, target.open("xb") as copy:
        while chunk := source.read(_CHUNK):
            copy.write(chunk)


def _unfit(file: Path, why: str) -> InvalidInput:
    return InvalidInput(f"{file} is not a report of flowctl: {why}")
