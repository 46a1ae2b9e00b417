"""The files and applications that describe networks, and which of them belong together."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from flowctl.errors import Problem, RecipeError
from flowctl.recipe.load.variables import Outside, Variables
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import MappingNode, Scalar, child


@dataclass(frozen=True)
class Layer:
    """One file or application. The layers of a network are merged in their order."""

    document: MappingNode
    source: str
    folder: str
    """Where its relative paths start."""
    text: str = ""
    """Empty if a program has made it; its problems then have no lines."""
    problems: tuple[Problem, ...] = ()
    """Those of its text, such as duplicate keys."""

    @property
    def written_name(self) -> str:
        """Its key `network` as it is written; empty if it has none."""
        name = child(self.document, "network")
        return name.text if isinstance(name, Scalar) else ""

    def name(self, outside: Outside) -> str:
        """Return the name of its network, as far as its own variables decide it."""
        if "${" not in self.written_name:
            return self.written_name
        variables = Variables(child(self.document, "variables"), outside, Notes())
        entries = tuple(entry for entry in self.document.entries if entry.key == "network")
        name = child(variables.insert(replace(self.document, entries=entries)), "network")
        return name.text if isinstance(name, Scalar) else ""


def by_network(positions: Iterable[Sequence[Layer]], outside: Outside) -> list[list[Layer]]:
    """Return the layers of each network; a place has several layers if it is a folder.

    A single file without `network` refines the network of the place before it.

    Raises:
        RecipeError: it is not clear which network a file refines.
    """
    networks: dict[str, list[Layer]] = {}
    by_written_name: dict[str, str] = {}
    previous: list[str] = []

    for layers in positions:
        names = []
        for layer in layers:
            name = layer.name(outside)
            if "${" in name:  # an earlier file may define the variable
                name = by_written_name.get(layer.written_name, name)
            if not name and len(layers) == 1 and previous:
                name = _refined(layer, previous)
            name = name or f"/{layer.source}"  # `read` reports the missing name

            by_written_name[layer.written_name] = name
            networks.setdefault(name, []).append(layer)
            names.append(name)
        previous = list(dict.fromkeys(names))

    return list(networks.values())


def _refined(layer: Layer, candidates: Sequence[str]) -> str:
    if candidates[1:]:
        position = layer.document.position
        remedy = f"name the one that this file refines: {', '.join(candidates)}"
        problem = Problem('"network" is missing', position.line, position.column, remedy=remedy)
        raise RecipeError((problem,), source=layer.source)
    return candidates[0]
