"""Chooses the network of an application that is applied without a recipe: the one that its senders use."""

from __future__ import annotations

from collections.abc import Callable

from flowctl.model.networks.flow import Source
from flowctl.services.control import Control
from flowctl.services.sources.probes import Description


def choose(
    control: Control, source: Source, found: Description, warn: Callable[[str], None]
) -> str:
    """Return the network that the settings of an application name, or the selected one, or that of its own name.

    A selected network that contains something else is never replaced. A renamed network keeps its application.
    """
    flows = control.store.flows
    existing = {network.name for network in flows.networks()}
    running = {item.network for item in flows.processors() if _is_same(item.spec.source, source)}
    history = control.store.renaming.history()

    def present(name: str) -> str:
        renamed = history.present(f"{name}.").removesuffix(".")
        return renamed if renamed in running and name not in existing else name

    chosen = present(found.network)
    selected = control.settings.network and present(control.settings.network)
    if selected in running or (selected and selected not in existing):
        chosen = chosen if found.is_chosen else selected
    if selected and selected != chosen:
        warn(f"{source.application} is applied to network {chosen}, not to the selected {selected}")
    if others := sorted(running) if chosen not in running else []:
        warn(f"network {others[0]} also runs {source.application}; schedules will fire in both")
    return chosen


def _is_same(first: Source, second: Source) -> bool:
    """Return whether two sources are the same application; `shop` and `shop.celery:app` are."""
    return bool(first.application) and _package(first) == _package(second)


def _package(source: Source) -> str:
    return source.application.replace(":", ".").partition(".")[0]
