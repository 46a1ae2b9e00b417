"""Copies of the folders in which tasks keep their files, as pieces of an archive.

A copy is complete when it has its last piece. That piece replaces the earlier copy, so a dump has
a whole one at any moment.
"""

from collections.abc import Collection
from typing import Any, NamedTuple

from flowctl.state.db.database import Repository, idempotent_writing, reading, writing
from flowctl.state.db.rows import delete, insert, select, update
from flowctl.state.db.value_tables import SavedFolderRow as Row


class FolderKey(NamedTuple):
    """Identifies a folder in the cluster."""

    network: str
    agent: str
    os_user: str = ""
    """The user of `run_as`; empty for that of the agent."""


class SavedFolders(Repository):
    """The last copy of each folder."""

    @reading
    def stamp(self, key: FolderKey) -> str:
        """Return the digest of the folder at the time of its copy; empty if it has none."""
        rows = select(self.database, [Row.stamp], *_of(key), Row.is_last)
        return str(rows[0][0]) if rows else ""

    @reading
    def copied(self) -> list[FolderKey]:
        """Return the folders that have a copy."""
        fields = [Row.network, Row.agent, Row.os_user]
        return [FolderKey(*row) for row in select(self.database, fields, Row.is_last, order=fields)]

    @reading
    def piece(self, key: FolderKey, stamp: str, position: int) -> bytes:
        """Return a piece of a copy; empty after the last one."""
        where = [*_of(key), Row.stamp == stamp, Row.position == position]
        rows = select(self.database, [Row.content], *where)
        return bytes(rows[0][0]) if rows else b""

    @idempotent_writing
    def add(
        self, key: FolderKey, stamp: str, position: int, content: bytes, *, is_last: bool
    ) -> None:
        """Add the next piece of a copy, in place of what an interrupted attempt has left."""
        delete(self.database, Row, *_of(key), Row.stamp == stamp, Row.position >= position)
        piece = {"stamp": stamp, "position": position, "is_last": is_last, "content": content}
        insert(self.database, Row, [key._asdict() | piece])

        if is_last:
            delete(self.database, Row, *_of(key), Row.stamp != stamp)

    @idempotent_writing
    def remove(self, key: FolderKey) -> None:
        """Delete the copy of a folder that has become empty."""
        delete(self.database, Row, *_of(key))

    @writing
    def take_over(self, key: FolderKey, *, except_from: Collection[str]) -> None:
        """Give a folder without a copy that of another agent; only one agent gets each copy."""
        for other in self.copied():
            is_offered = other._replace(agent=key.agent) == key and other.agent not in except_from
            if is_offered and not self.stamp(key):
                self.remove(key)
                update(self.database, Row, _of(other), agent=key.agent)


def _of(key: FolderKey) -> list[Any]:
    return [Row.network == key.network, Row.agent == key.agent, Row.os_user == key.os_user]
