"""Entries of the library: processors with the plugs between them, to insert into networks."""

from datetime import datetime

from msgspec import Struct

from flowctl.model.networks.flow import NetworkSpec

BUILT_IN = frozenset(
    {"chart", "csv-files", "http-request", "json-lines", "send-email", "webhook"}
    | {"postgres-query", "sqlite-query"}
)
"""The entries that come with flowctl."""


class LibraryEntry(Struct, frozen=True, kw_only=True):
    """One version of an entry. Versions do not change."""

    name: str
    version: int
    description: str
    recipe: NetworkSpec
    """The processors and plugs; the network has the name of the entry."""
    created_by: str = "flowctl"
    created_at: datetime | None = None
    """None for entries that come with flowctl."""

    @property
    def address(self) -> str:
        """Its name with the version."""
        return f"{self.name}@{self.version}"


class Origin(Struct, frozen=True):
    """The processor of a library entry that a processor of a network was made from."""

    entry: str
    processor: str
    version: int

    def __str__(self) -> str:
        """Return the value of the recipe key `library`."""
        return f"{self.entry}/{self.processor}@{self.version}"


class Outdated(Struct, frozen=True, kw_only=True):
    """A processor for which the library has a newer version."""

    address: str
    """`network/processor`."""
    origin: Origin
    newest: int

    @property
    def text(self) -> str:
        """The notice for users."""
        made = f"{self.address} was made from {self.origin.entry}@{self.origin.version}"
        return f"{made}, version {self.newest} exists"

    @property
    def remedy(self) -> str:
        """The command that updates the processor."""
        return f"flowctl library update {self.address}"


def is_built_in(text: str) -> bool:
    """Return whether the recipe key `library` names an entry that comes with flowctl."""
    return text.partition("/")[0] in BUILT_IN


def origin(text: str) -> Origin | None:
    """Read the recipe key `library`; None if a processor does not come from the library.

    >>> origin("etl/parse@3")
    Origin(entry='etl', processor='parse', version=3)
    """
    entry, slash, rest = text.partition("/")
    processor, at, version = rest.partition("@")
    if not (slash and at and version.isascii() and version.isdigit()):
        return None
    return Origin(entry, processor, int(version))
