"""A recipe while it is converted from a PYFI file, and the names and queues in it.

The tables for `Section.close` have the keys without an equivalent, each with a hint for the user.
"""

import re
import unicodedata
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.addresses import SocketName, split_socket
from flowctl.recipe.load.comments import Comments
from flowctl.recipe.pyfi.section import Section
from flowctl.recipe.syntax.functions import Function, SyntaxProblem, functions
from flowctl.recipe.syntax.units import LONGEST, duration_text

Values = dict[str, Any]
"""Values of a recipe, by key."""
ReadCode = Callable[[Values], str | None]
"""Returns the text of the module of a source; None if it cannot be read here."""

_QUEUE = {
    "expires": "flowctl keeps queues without a consumer, too",
    "durable": "all queues are durable",
}
_USUAL = ("durable: true",)


@dataclass
class ConversionDraft:
    """A recipe while it is converted."""

    network: str
    read_code: ReadCode
    comments: Comments = field(default_factory=Comments)
    processors: dict[str, Values] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    """The name of each processor in the recipe, by its name in the description."""
    sockets: dict[str, str] = field(default_factory=dict)
    """The address of each socket, by its name in the description."""
    origins: dict[str, str] = field(default_factory=dict)
    """The path of each object in the description, by its path in the recipe."""
    originals: dict[str, Any] = field(default_factory=dict)
    """The values of each processor in the description."""
    queues: dict[str, Values] = field(default_factory=dict)
    """The limits of each queue, by its name in the description."""
    doubts: dict[str, str] = field(default_factory=dict)
    """Comments about the limits of a queue, for the first object that uses it."""

    def function(self, address: str) -> Function | None:
        """Return the function of a socket, if its code can be read here."""
        processor, socket = split_socket(SocketName(address))
        values = self.processors[processor]
        text = self.read_code(values["source"])
        if text is None:
            return None
        try:
            module = functions(text, values["source"]["module"].partition(":")[2])
        except SyntaxProblem:
            return None
        return module.find(values["sockets"][socket]["task"])

    def queue(self, path: str, section: Section, renamed: str) -> Values:
        """Return the key `queue` of a socket or plug, if its queue has limits."""
        queue_section = section.section("queue", short="name")
        name = queue_section.text("name")
        queue_section.close({})
        if name and name != renamed:
            self.comments.beside(path, f"formerly queue {name}")
        if name in self.doubts:
            self.comments.above(path, self.doubts.pop(name))
        return {"queue": self.queues[name]} if self.queues.get(name) else {}


def read_queues(draft: ConversionDraft, network: Section) -> None:
    """Read the limits of the queues."""
    for name, section in network.sections("queues"):
        ttl = section.number("message_ttl") or 0
        length = section.number("max_length")
        if ttl >= 10_000 and ttl % 1000 == 0:
            # PYFI passed the number on as seconds, but people wrote milliseconds.
            meant = f"if you meant milliseconds, write `ttl: {duration_text(ttl / 1000)}`"
            section.note("message_ttl", "PYFI read this number as seconds", meant)
            draft.doubts[name] = f"PYFI read `message_ttl: {ttl}` as seconds; {meant}"
        values = {"ttl": min(ttl, int(LONGEST)), "max_length": length}
        draft.queues[name] = {key: value for key, value in values.items() if value and value > 0}
        section.close(_QUEUE, _USUAL)


def valid_name(name: str, taken: Container[str] = ()) -> str:
    """Return a name that recipes allow and that is not `taken`, similar to `name`.

    >>> valid_name("café one"), valid_name("2nd"), valid_name("price", ["price", "price-2"])
    ('cafe-one', 'n2nd', 'price-3')
    """
    plain = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    base = re.sub(r"[^A-Za-z0-9_-]+", "-", plain).strip("-")[:56] or "unnamed"
    base = base if re.match("[A-Za-z]", base) else f"n{base}"
    candidate = base
    number = 1
    while candidate in taken:
        number += 1
        candidate = f"{base}-{number}"
    return candidate
