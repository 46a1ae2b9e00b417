"""Finds the newest backup that can be read: in a file, on hosts, or in a bucket."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from msgspec import Struct

from flowctl.base import decoding
from flowctl.errors import FlowError, InvalidInput, NotFound
from flowctl.features.backup.services.backup_buckets import BackupBucket
from flowctl.features.backup.services.backups import Contents
from flowctl.features.hosts.rules.automatic_backups import FOLDER
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.ssh import reach
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.hosts import Host
lazy from flowctl.features.backup.rules import file_names
lazy from flowctl.features.backup.services import backups
lazy from flowctl.features.hosts.services import addresses, host_install

Report = Callable[[str, str], None]
_LABEL = "backup"
"""In place of the name of a host in reports."""


class _Candidate(NamedTuple):
    name: str
    origin: str
    fetch: Callable[[Path], None]


class FormerAgent(Struct, frozen=True, kw_only=True):
    """The options of an agent in a backup."""

    slots: int
    labels: tuple[str, ...]


@dataclass(frozen=True)
class LocalBackup:
    """A backup on this machine that was read to its end."""

    file: Path
    origin: str
    contents: Contents

    @property
    def hosts(self) -> list[Host]:
        """The hosts of the cluster."""
        return [
            decoding.convert(row | {"roles": decoding.decode(row["roles"], list[str])}, Host)
            for row in self.contents.kept["host"]
        ]

    @property
    def agents(self) -> dict[str, FormerAgent]:
        """The agents by name."""
        agents = {}
        for row in self.contents.kept["agent"]:
            labels = decoding.decode(row["labels"], dict[str, str])
            pairs = tuple(f"{key}={value}" for key, value in labels.items())
            agents[row["name"]] = FormerAgent(slots=row["cpus"], labels=pairs)
        return agents

    @property
    def automatic(self) -> BackupRecord | None:
        """How the cluster made its automatic backups."""
        names = ("kind", "host", "bucket", "servers", "key_id")
        rows = [row for row in self.contents.kept["backup"] if row["kind"] == AUTOMATIC]
        if not rows:
            return None
        values = {name: rows[0][name] for name in names}
        return decoding.convert(values | {"since": self.contents.header.at}, BackupRecord)


def find(
    source: str,
    known: Sequence[HostAddress],
    folder: Path,
    report: Report,
    earlier: LocalBackup | None = None,
) -> LocalBackup:
    """Return the backup that `--from` names; by default the newest on the `known` hosts.

    A copy is written into `folder`. A damaged backup is reported, and the one before it is used.
    An `earlier` result is not read again.

    Raises:
        NotFound: there is none.
        InvalidInput: the only one is damaged, or no backup.
    """
    if source and Path(source).is_file():
        return earlier or _read(Path(source), source)

    candidates = sorted(_candidates(source, known, report), key=lambda candidate: candidate.name)
    while candidates:
        _, origin, fetch = candidates.pop()
        if earlier and earlier.origin == origin:
            return earlier

        report(_LABEL, f"reading {origin}")
        copy = folder / ("newer" if earlier else "backup")
        fetch(copy)
        try:
            return _read(copy, origin)
        except InvalidInput as error:
            if not candidates:
                raise
            report(_LABEL, f"warning: {error.message}; trying the one before")

    searched = source or ", ".join(host.name for host in known)
    remedy = "name it with --from: a file, a host, HOST:/FILE, or s3://BUCKET/PREFIX"
    raise NotFound("backup", searched, remedy=remedy)


def _read(file: Path, origin: str) -> LocalBackup:
    try:
        with file.open("rb") as stream:
            contents = backups.contents(stream, origin, keep=("host", "agent", "backup"))
    except OSError as error:
        raise InvalidInput(f"cannot read {origin}: {error.strerror}") from error
    if not contents.header.messages:
        raise InvalidInput(
            f"{origin} is a dump without the waiting messages",
            remedy="use a file of `flowctl backup`",
        )
    return LocalBackup(file, origin, contents)


def _candidates(source: str, known: Sequence[HostAddress], report: Report) -> Iterator[_Candidate]:
    if source.startswith("s3://"):
        bucket = BackupBucket(source)
        for name in file_names.newest_first(bucket.names()):
            yield _Candidate(name, bucket.url_of(name), partial(bucket.download, name))
        return
    if not source:
        yield from _on_any(known, report)
        return
    word, has_path, path = source.partition(":/")
    if "/" in word or word.endswith(".backup"):
        raise InvalidInput(f"cannot read {source}: there is no such file")
    (host,) = addresses.resolve_among([word], known)
    yield from [_candidate(host, f"/{path}")] if has_path else _on_host(host)


def _on_any(hosts: Sequence[HostAddress], report: Report) -> list[_Candidate]:
    candidates: list[_Candidate] = []

    def search(host: HostAddress) -> HostOutcome:
        try:
            candidates.extend(_on_host(host))
        except FlowError as error:
            report(host.name, f"not searched for backups: {error.message}")
        return HostOutcome(host.name, "done")

    host_install.on_each(hosts, search, report)
    return candidates


def _on_host(host: HostAddress) -> list[_Candidate]:
    with reach(host.address, key=host.key, report=_ignore) as shell:
        listing = shell.as_root().run(["sh", "-c", f"[ ! -d {FOLDER} ] || ls {FOLDER}"])
    names = file_names.newest_first(listing.split())
    return [_candidate(host, f"{FOLDER}/{name}") for name in names]


def _candidate(host: HostAddress, path: str) -> _Candidate:
    def fetch(file: Path) -> None:
        with reach(host.address, key=host.key, report=_ignore) as shell:
            shell.as_root().fetch(path, file)

    return _Candidate(PurePosixPath(path).name, f"{host.name}:{path}", fetch)


def _ignore(_line: str) -> None:
    """Drop a line of a host's stderr; errors are raised, too."""
