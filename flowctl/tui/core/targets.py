"""The target of an action: an object by kind, name and network."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.addresses import SocketName, address_of, processor_of
from flowctl.model.calls.pointers import is_in_caught_part


@dataclass(frozen=True)
class Target:
    """One object."""

    kind: str
    """Singular."""
    name: str
    network: str = ""
    document: Mapping[str, Any] = field(default_factory=dict, compare=False, hash=False)
    """The data of its row, by which actions decide whether they apply; empty if unknown."""

    @property
    def is_failing(self) -> bool:
        """Whether it has dead letters or recent failures."""
        return bool(self.document.get("dead") or self.document.get("failures"))

    @property
    def is_caught(self) -> bool:
        """Whether it is a call whose failure a composition has handled."""
        failure = self.document.get("failure")
        if isinstance(failure, str):  # a row of a table
            return failure.startswith("caught: ")
        return bool(failure) and is_in_caught_part(self.document.get("canvas", ""))

    @property
    def address(self) -> str:
        """The name with its network, as services and commands accept it."""
        if self.network and self.kind in SCOPED:
            return address_of(self.network, self.name)
        return self.name

    @property
    def home(self) -> str:
        """The network that it is in, or that it is."""
        return self.name if self.kind == "network" else self.network

    @property
    def processor(self) -> str:
        """The name of the processor, if this is one or an object that is named after its socket."""
        return processor_of(SocketName(self.name))


SCOPED = frozenset({"processor", "socket", "plug", "deployment", "schedule"})
"""Kinds whose names are unique only within their network."""


def line(*words: str) -> str:
    """Return a command line with the words quoted for a shell.

    >>> line("flowctl", "scale", "shop/parse=4")
    'flowctl scale shop/parse=4'
    """
    return " ".join(shlex.quote(word) if word else "''" for word in words)
