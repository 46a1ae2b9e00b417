"""Named pages of charts, which users pin and which are stored with a network."""

from collections.abc import Callable, Iterable
from typing import Annotated

from msgspec import Struct, structs

from flowctl.model.addresses import address_of
from flowctl.model.declarations import RecipeKey

_CHARTS = (
    "Chart of metrics: messages (of the network: calls), waiting, duration, bytes or concurrency; "
    "of a processor also versions; of a socket also cpu or memory; "
    "of a host: usage or load."
)
_VALUE = (
    "Instead of chart: the key of a number that the processor or socket returns, or emits as data; "
    "`value` for a number alone."
)
OBJECTS = ("processor", "socket", "plug", "host")
"""The fields of a pin that name its object."""


class Pin(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A chart of one object, or of the whole network if it names none."""

    chart: Annotated[str, RecipeKey(_CHARTS, "named")] = ""
    value: Annotated[str, RecipeKey(_VALUE, "some_text")] = ""
    processor: Annotated[str, RecipeKey("Processor to chart.", "named", "the whole network")] = ""
    socket: Annotated[str, RecipeKey("Socket to chart, as processor.socket.", "address")] = ""
    plug: Annotated[str, RecipeKey("Name of the plug to chart.", "plug_name")] = ""
    host: Annotated[str, RecipeKey("Name of the agent to chart.", "host")] = ""

    @property
    def name(self) -> str:
        """The name of its object; empty for the network."""
        return self.processor or self.socket or self.plug or self.host

    @property
    def kind(self) -> str:
        """The kind of its object."""
        object_field = next((field for field in OBJECTS if getattr(self, field)), "network")
        return "agent" if object_field == "host" else object_field

    def address(self, network: str) -> str:
        """Return the address of its object."""
        return self.host or (address_of(network, self.name) if self.name else network)


class Page(Struct, frozen=True, kw_only=True):
    """A named page with at least one chart."""

    name: str
    charts: tuple[Pin, ...]


def changed_pins(pages: Iterable[Page], change: Callable[[Pin], Pin | None]) -> tuple[Page, ...]:
    """Return pages with each pin replaced, or removed for None; empty pages are removed."""
    changed = []
    for page in pages:
        charts = tuple(filter(None, map(change, page.charts)))
        if charts:
            changed.append(structs.replace(page, charts=charts))
    return tuple(changed)
