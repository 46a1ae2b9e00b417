"""The stored files of a release, in the folder that is named after its version.

| file | content |
|---|---|
| `sqlite.tar.xz` | the data directory as the release left it: state, embedded broker, large values, keys |
| `postgres.tar.xz` | the same for a state on Postgres, which is in `state.sql` as `pg_dump` wrote it |
| `backup`, `dump.gz` | `flowctl backup` and `flowctl db dump` of the first, if the release has them |

The files beside these folders are special cases, which `python -m tests.released` does not write:
`sqlite.sql` and `postgres.sql` are a state of 0.1.0 while its workers ran, and `schema_35.dump` has
a history of changes with a network as a processor.
"""

import tarfile
from contextlib import closing
from pathlib import Path

from tests.released.table import Release
from tests.released.work import is_since

POSTGRES_STATE = "state.sql"


def folder_of(release: Release) -> Path:
    return Path(__file__).with_name(release.version)


def has_backups(release: Release) -> bool:
    """Return whether the release has the commands `backup` and `db dump`."""
    return is_since(release, "0.2.0")


def pack(data: Path, archive: Path) -> None:
    """Write the files of a data directory into an archive, without their owners."""
    with tarfile.open(archive, "w:xz") as tar:
        for file in sorted(filter(Path.is_file, data.rglob("*"))):
            member = tarfile.TarInfo(str(file.relative_to(data)))
            member.size = file.stat().st_size
            with file.open("rb") as content:
                tar.addfile(member, content)


def unpack(release: Release, database: str) -> dict[str, bytes]:
    """Return the files of the data directory by name; `database` is sqlite or postgres."""
    files = {}
    with tarfile.open(folder_of(release) / f"{database}.tar.xz") as tar:
        for member in tar:
            content = tar.extractfile(member)
            assert content is not None
            files[member.name] = content.read()
    return files


def install(release: Release, data: Path, postgres_url: str = "") -> None:
    """Fill a data directory, and an empty Postgres database if given, as the release left them."""
    files = unpack(release, "postgres" if postgres_url else "sqlite")
    if postgres_url:
        _execute(postgres_url, files.pop(POSTGRES_STATE).decode())
    for name, content in files.items():
        write_private(data / name, content)


def write_private(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch(mode=0o600)
    file.write_bytes(content)


def _execute(url: str, script: str) -> None:
    import psycopg2

    with closing(psycopg2.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute(script)
        connection.commit()
