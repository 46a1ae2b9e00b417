"""The files of uploaded projects. Each network has its own blobs, so its rights apply to them.

The content of each file and the listing of each folder is stored as a blob, under its digest. A
snapshot of a project is named by the digest of its top folder.
"""

import re
import zlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.networks import snapshots
from flowctl.model.networks.snapshots import Blobs
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import delete, exactly, lock_desired_state, select, update
from flowctl.state.db.tables import LibraryRow, ProcessorRow, ProjectBlobRow, RolloutRow
from flowctl.state.db.traffic_tables import JournalRow

_BATCH = 500
_SNAPSHOT = re.compile(r'"snapshot":"([0-9a-f]{64})"')


class ProjectFiles(Repository):
    """Blobs of snapshots. A network that has the top folder of a snapshot has all of its blobs."""

    @writing
    def add(self, network: str, blobs: Mapping[str, bytes]) -> None:
        """Store the blobs that a network lacks; call it in the transaction that refers to them."""
        lock_desired_state(self.database)  # against `delete_unused`
        known = {row[0] for row in _rows(self.database, network, blobs, ProjectBlobRow.digest)}
        for digest in blobs.keys() - known:
            row = (network, digest, zlib.compress(blobs[digest], 3))
            insert_new(self.database, "project_blob", ("network", "digest", "content"), [row])

    @reading
    def read(self, network: str, digests: Collection[str]) -> Blobs:
        """Return blobs of a network.

        Raises:
            NotFound: one is missing.
            InvalidInput: one is damaged.
        """
        rows = _rows(self.database, network, digests, ProjectBlobRow.digest, ProjectBlobRow.content)
        blobs = {digest: _content(digest, packed) for digest, packed in rows}
        for digest in set(digests) - blobs.keys():
            raise NotFound("uploaded code", digest[:12], remedy="apply the project again")
        return blobs

    @reading
    def network_with(self, snapshot: str, preferred: str) -> str:
        """Return a network that has a snapshot, `preferred` if possible; empty if there is none."""
        rows = select(self.database, [ProjectBlobRow.network], ProjectBlobRow.digest == snapshot)
        networks = [network for (network,) in rows]
        return preferred if preferred in networks else next(iter(networks), "")

    @reading
    def blobs_of(self, network: str, snapshot: str) -> Blobs:
        """Return all blobs of a snapshot. For errors, see `read`."""
        entries = snapshots.entries(snapshot, partial(self.read, network))
        return self.read(network, {snapshot, *(entry.digest for entry in entries.values())})

    @writing
    def provide(self, network: str, snapshot: str) -> None:
        """Copy a snapshot into a network that lacks it, from another one that the account can read.

        Raises:
            NotFound: none has it.
        """
        if (owner := self.network_with(snapshot, network)) != network:
            self.add(network, self.blobs_of(owner, snapshot))

    @writing
    def rename(self, old: str, new: str) -> None:
        """Assign a network's blobs to its new name, where a deleted one may have left some."""
        for batch in _batches(self._digests(new)):
            where = ProjectBlobRow.network == old, ProjectBlobRow.digest.in_(batch)
            delete(self.database, ProjectBlobRow, *where)
        update(self.database, ProjectBlobRow, exactly(ProjectBlobRow, network=old), network=new)

    @writing
    def delete_unused(self, network: str = "") -> None:
        """Delete the blobs (of a network) that no processor, version or library entry refers to."""
        owners = ProjectBlobRow.select(ProjectBlobRow.network).distinct()
        for owner in {row[0] for row in self.database.rows(owners) if network in ("", row[0])}:
            lock_desired_state(self.database)
            stored = self._digests(owner)
            for batch in _batches(stored - self._used(owner, stored)):
                where = ProjectBlobRow.network == owner, ProjectBlobRow.digest.in_(batch)
                delete(self.database, ProjectBlobRow, *where)

    def _digests(self, network: str) -> set[str]:
        rows = select(self.database, [ProjectBlobRow.digest], ProjectBlobRow.network == network)
        return {digest for (digest,) in rows}

    def _used(self, network: str, stored: set[str]) -> set[str]:
        specs = ProcessorRow.spec, ProcessorRow.stable
        in_progress = RolloutRow.network == network, RolloutRow.ended_at.is_null()
        users = (
            select(self.database, specs, ProcessorRow.network == network),
            select(self.database, [JournalRow.differences], JournalRow.network == network),
            select(self.database, [RolloutRow.deferred], *in_progress),
            select(self.database, [LibraryRow.recipe]),
        )

        level = set(_SNAPSHOT.findall(encode(users))) & stored
        folders = set[str]()
        files = set[str]()
        while level:
            folders |= level
            blobs = self.read(network, level).values()
            entries = [entry for blob in blobs for entry in snapshots.folder_entries(blob).values()]
            files |= {entry.digest for entry in entries}
            level = {entry.digest for entry in entries if entry.kind == "folder"} - folders
        return folders | files


def _batches(digests: Collection[str]) -> Iterator[list[str]]:
    ordered = sorted(digests)
    return (ordered[start : start + _BATCH] for start in range(0, len(ordered), _BATCH))


def _rows(
    database: Database, network: str, digests: Collection[str], *fields: Any
) -> Iterator[tuple[Any, ...]]:
    for batch in _batches(digests):
        where = ProjectBlobRow.network == network, ProjectBlobRow.digest.in_(batch)
        yield from select(database, fields, *where)


def _content(digest: str, packed: bytes) -> bytes:
    with suppress(zlib.error):
        content = zlib.decompressobj().decompress(packed, snapshots.MAX_SIZE + 1)
        if snapshots.digest_of(content) == digest:
            return content
    raise InvalidInput(f"the uploaded file {digest[:12]} does not match its checksum")
