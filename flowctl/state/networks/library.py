"""Library entries that users added; those that come with flowctl are files."""

from msgspec import structs

from flowctl.model.networks.library import LibraryEntry
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import delete, exactly, insert, load, lock_desired_state, within
from flowctl.state.db.tables import LibraryRow


class Library(Repository):
    """Versions of library entries."""

    @reading
    def entries(self, name: str = "") -> list[LibraryEntry]:
        """Return all versions of an entry, or of all, the newest of each first."""
        order = (LibraryRow.name, LibraryRow.version.desc())
        return load(
            self.database, LibraryEntry, LibraryRow, *within(LibraryRow, name=name), order=order
        )

    @writing
    def add(self, entry: LibraryEntry) -> LibraryEntry:
        """Add an entry's next version, higher than the given one; return it with its number."""
        lock_desired_state(self.database)
        known = self.entries(entry.name)
        last = max(entry.version, *(earlier.version for earlier in known), 0)
        numbered = structs.replace(entry, version=last + 1)
        insert(self.database, LibraryRow, [structs.asdict(numbered)])
        return numbered

    @writing
    def delete(self, name: str) -> int:
        """Delete an entry, and return the number of its versions."""
        return delete(self.database, LibraryRow, *exactly(LibraryRow, name=name))
