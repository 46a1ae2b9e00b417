"""Let a release write its stored files: `python -m tests.released VERSION`.

It needs the history of the repository, Postgres, and the commit of the release in
docs/reference/releases.md. The delays of the stored work end within three minutes; until then, its
tests wait for them.
"""

import argparse
import gzip
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

from tests.released import files
from tests.released.installation import Installation, make_environment
from tests.released.table import RELEASES, Release
from tests.servers import postgres


def write_sqlite(release: Release, python: Path, scratch: Path, target: Path) -> None:
    installation = Installation(release, python, scratch / "sqlite")
    installation.fill()
    files.pack(installation.data, target / "sqlite.tar.xz")
    if files.has_backups(release):
        installation.flowctl("backup", str(target / "backup"))
        dump = installation.flowctl("db", "dump")
        (target / "dump.gz").write_bytes(gzip.compress(dump.encode(), mtime=0))


def write_postgres(release: Release, python: Path, scratch: Path, target: Path) -> None:
    with closing(postgres.PostgresServer()) as server:
        server.start()
        url = server.database()
        installation = Installation(release, python, scratch / "postgres", url)
        installation.fill()
        (installation.data / files.POSTGRES_STATE).write_text(_pg_dump(url))
    files.pack(installation.data, target / "postgres.tar.xz")


def _pg_dump(url: str) -> str:
    """Return plain SQL that any owner can execute, on any supported version of Postgres."""
    programs = postgres.programs()
    assert programs is not None
    words = [programs / "pg_dump", "--inserts", "--no-owner", "--no-privileges", url]
    script = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    omitted = ("\\restrict ", "\\unrestrict ", "SET transaction_timeout ")
    return "".join(line for line in script.splitlines(True) if not line.startswith(omitted))


def main() -> None:
    releases = {release.version: release for release in RELEASES}
    parser = argparse.ArgumentParser(prog="python -m tests.released", description=__doc__)
    parser.add_argument("version", choices=releases)
    release = releases[parser.parse_args().version]
    # Tracebacks and the history record this path, so it is the same on every machine.
    scratch = Path(f"/tmp/flowctl-{release.version}")
    scratch.mkdir(mode=0o700)
    try:
        python = make_environment(release, scratch / "venv")
        target = scratch / "files"
        target.mkdir()
        write_sqlite(release, python, scratch, target)
        write_postgres(release, python, scratch, target)
        shutil.copytree(target, files.folder_of(release), dirs_exist_ok=True)
    finally:
        shutil.rmtree(scratch)
    print(f"wrote {files.folder_of(release)}")


if __name__ == "__main__":
    main()
