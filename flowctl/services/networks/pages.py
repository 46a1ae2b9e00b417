"""Changes of the pages of charts of a network.

Each is an edit of its recipe, and returns a report.
"""

import re
from collections.abc import Callable

from msgspec.structs import replace

from flowctl.errors import Conflict, InvalidInput, NotFound
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.pages import Page, Pin
from flowctl.recipe.load.pages import object_names
from flowctl.recipe.syntax.scalars import NAME, NAMED
from flowctl.services.control import Control
lazy from flowctl.services.networks import network_edits

Pages = dict[str, tuple[Pin, ...]]
"""The charts of pages by name, in their order."""


def pin(control: Control, network: str, page: str, chart: Pin) -> str:
    """Add a chart to the end of a page, which is created if necessary.

    Raises:
        Conflict: the page contains it.
        InvalidInput: the recipe of the network does not declare its object.
    """

    def change(pages: Pages, spec: NetworkSpec) -> Pages:
        if chart.name not in object_names(spec).get(chart.kind, {chart.name}):
            raise InvalidInput(f'the recipe of {network} has no {chart.kind} "{chart.name}"')
        if chart in pages.get(page, ()):
            raise Conflict(f"page {page} already has this chart")
        return pages | {page: (*pages.get(page, ()), chart)}

    _edit(control, network, change)
    return f"chart pinned to page {page}"


def unpin(control: Control, network: str, page: str, chart: Pin) -> str:
    """Remove a chart from a page; the page is deleted with its last chart."""

    def change(pages: Pages, _spec: NetworkSpec) -> Pages:
        return pages | {page: tuple(other for other in charts_on(pages, page) if other != chart)}

    _edit(control, network, change)
    return f"chart removed from page {page}"


def rename(control: Control, network: str, page: str, new: str) -> str:
    """Rename a page.

    Raises:
        Conflict: the new name is in use.
    """

    def change(pages: Pages, _spec: NetworkSpec) -> Pages:
        charts_on(pages, page)
        if new in pages:
            raise Conflict(f'page "{new}" exists', remedy="choose another name")
        return {new if name == page else name: charts for name, charts in pages.items()}

    _edit(control, network, change)
    return f"page {page} renamed to {new}"


def delete(control: Control, network: str, page: str) -> str:
    """Delete a page."""

    def change(pages: Pages, _spec: NetworkSpec) -> Pages:
        charts_on(pages, page)
        return pages | {page: ()}

    _edit(control, network, change)
    return f"page {page} deleted"


def of(control: Control, network: str) -> Pages:
    """Return the pages of a network.

    Raises:
        NotFound: there is no such network.
    """
    return {page.name: page.charts for page in control.store.flows.pages(network)}


def charts_on(pages: Pages, page: str) -> tuple[Pin, ...]:
    """Return the charts of a page.

    Raises:
        NotFound: there is no such page.
    """
    if page not in pages:
        raise NotFound("page", page)
    return pages[page]


def _edit(control: Control, network: str, change: Callable[[Pages, NetworkSpec], Pages]) -> None:
    def edit(spec: NetworkSpec) -> NetworkSpec:
        pages = change({page.name: page.charts for page in spec.pages}, spec)
        for name in pages:
            if not re.fullmatch(NAME, name):
                raise InvalidInput(f'invalid name "{name}"', remedy=f"use {NAMED.expects}")
        kept = (Page(name=name, charts=charts) for name, charts in pages.items() if charts)
        return replace(spec, pages=tuple(kept))

    network_edits.carry_out(control, network_edits.edit(control, network, edit))
