"""Copies of the folders in which tasks keep their files, as pieces of an archive.

A copy is complete while it has its last piece. That piece replaces the last one of the earlier
copy, so a dump has a whole one at any moment. A row without a stamp records that the agent has made
a copy, and stays when another agent takes the copy over.
"""

from typing import Any, NamedTuple

from flowctl.errors import Unavailable
from flowctl.state.db.database import Repository, idempotent_writing, reading
from flowctl.state.db.rows import count, delete, insert, select, update
from flowctl.state.db.value_tables import SavedFolderRow as Row


class FolderKey(NamedTuple):
    """Identifies a folder in the cluster."""

    network: str
    agent: str
    os_user: str = ""
    """The user in whose home the folder is; empty if it is in the data of the agent."""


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
    def ever_copied(self, agent: str) -> set[str]:
        """Return the networks of which an agent has made a copy, whoever has it by now."""
        rows = select(self.database, [Row.network], Row.agent == agent, Row.stamp == "")
        return {network for (network,) in rows}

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
        """Add the next piece of a copy, in place of what an interrupted attempt has left.

        Raises:
            Unavailable: another process has deleted earlier pieces.
        """
        of_copy = [*_of(key), Row.stamp == stamp]
        delete(self.database, Row, *of_copy, Row.position >= position)
        pieces = [{"stamp": stamp, "position": position, "is_last": is_last, "content": content}]

        if is_last:
            if count(self.database, Row, *of_copy) != position:
                raise Unavailable(f"another process has changed the copy of {key.network}")
            delete(self.database, Row, *_of(key), Row.is_last)
            delete(self.database, Row, *_of(key), Row.stamp == "")
            pieces.append({"stamp": "", "position": 0, "is_last": False, "content": b""})
        insert(self.database, Row, [key._asdict() | piece for piece in pieces])

    @idempotent_writing
    def remove(self, key: FolderKey) -> None:
        """Give up the copy of a folder that has become empty; `prune` deletes its pieces."""
        delete(self.database, Row, *_of(key), Row.is_last)

    def prune(self, key: FolderKey) -> None:
        """Delete the pieces of replaced and unfinished copies, in short transactions."""
        while self._delete_unused_piece(key):
            pass

    @idempotent_writing
    def _delete_unused_piece(self, key: FolderKey) -> bool:
        is_unused = [*_of(key), Row.stamp != "", Row.stamp != self.stamp(key)]
        pieces = select(self.database, [Row.stamp, Row.position], *is_unused, limit=1)
        for stamp, position in pieces:
            delete(self.database, Row, *_of(key), Row.stamp == stamp, Row.position == position)
        return bool(pieces)

    @idempotent_writing
    def take_over(self, key: FolderKey, former: FolderKey) -> None:
        """Give a folder without a copy that of another agent; only one agent gets each copy."""
        if (stamp := self.stamp(former)) and not self.stamp(key):
            delete(self.database, Row, *_of(key), Row.stamp == stamp)
            update(self.database, Row, [*_of(former), Row.stamp == stamp], agent=key.agent)


def _of(key: FolderKey) -> list[Any]:
    return [Row.network == key.network, Row.agent == key.agent, Row.os_user == key.os_user]
