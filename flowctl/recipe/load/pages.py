"""The key `pages` of a recipe. Pure.

The key has named lists of charts (`Pin`) for the monitor of the cockpit.
"""

from collections.abc import Mapping
from typing import Any

from msgspec import structs

from flowctl.model.addresses import socket_name
from flowctl.model.cluster.charts import CHARTS
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.pages import OBJECTS, Page, Pin, changed_pins
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.struct_keys import construct


def build_pages(values: Mapping[str, Any], notes: Notes) -> tuple[Page, ...]:
    """Return the pages in the order of the recipe, without empty ones and repeated charts."""
    pages = []
    for name, charts in values.items():
        pins = {n: construct(Pin, keys) for n, keys in enumerate(charts or ()) if keys is not None}
        for number, pin in pins.items():
            if not notes.has(path := f"pages.{name}[{number}]"):
                _check(path, pin, notes)
        pages.append(Page(name=name, charts=tuple(dict.fromkeys(pins.values()))))
    return tuple(page for page in pages if page.charts)


def _check(path: str, pin: Pin, notes: Notes) -> None:
    known = CHARTS[pin.kind]
    if len(given := [field for field in OBJECTS if getattr(pin, field)]) > 1:
        notes.add(path, f"{' and '.join(given)} cannot be combined", "keep one of them")
    elif bool(pin.chart) == bool(pin.value):
        notes.add(path, 'expected either "chart" or "value"', f"such as chart: {known[0]}")
    elif pin.value and pin.kind not in ("processor", "socket"):
        notes.add(f"{path}.value", "only processors and sockets have values", "name one of them")
    elif pin.chart and pin.chart not in known:
        message = f'the {given[0] if given else "network"} has no chart "{pin.chart}"'
        notes.add(f"{path}.chart", message, f"one of {', '.join(known)}")


def without_missing(spec: NetworkSpec) -> tuple[NetworkSpec, list[str]]:
    """Return a network without the charts of objects that it lacks, and a warning for each."""
    known = object_names(spec)
    missing = {
        pin: f'page {page.name} loses a chart: there is no {pin.kind} "{pin.name}"'
        for page in spec.pages
        for pin in page.charts
        if pin.kind in known and pin.name not in known[pin.kind]
    }
    pages = changed_pins(spec.pages, lambda pin: None if pin in missing else pin)
    return structs.replace(spec, pages=pages), [*dict.fromkeys(missing.values())]


def object_names(spec: NetworkSpec) -> dict[str, set[str]]:
    """Return the names of the objects of a network whose charts can be pinned, by kind."""
    return {
        "processor": {processor.name for processor in spec.processors},
        "socket": {
            socket_name(p.name, socket.name) for p in spec.processors for socket in p.sockets
        },
        "plug": set(map(plug_name, spec.plugs)),
    }
