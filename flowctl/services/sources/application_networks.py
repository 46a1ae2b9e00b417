"""Chooses the network of an application that is applied without a recipe: the one that its senders use."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from flowctl.errors import Refused
from flowctl.model.networks.flow import Source
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.services.control import Control
from flowctl.services.sources.probes import Description


class NetworkChoice(NamedTuple):
    """The network for an application, and what its user may not expect."""

    name: str
    warnings: tuple[str, ...] = ()


def choose(control: Control, source: Source, found: Description) -> NetworkChoice:
    """Return the network that the settings of an application name, or the selected one, or that of its own name.

    A selected network that contains something else is never replaced. A renamed network keeps its application.

    Raises:
        Refused: the selected network and that of its own name both have other applications.
    """
    existing = {network.name for network in control.store.flows.networks()}
    applied = _applied_tasks(control, source)
    own = _tasks_of(found)
    # Many projects have the same module, such as `config.celery`, and share the tasks of libraries.
    running = {name for name, tasks in applied.items() if 2 * len(tasks & own) > len(tasks)}
    running |= {name for name, tasks in applied.items() if not tasks}
    history = control.store.renaming.history()

    def present(name: str) -> str:
        renamed = history.present(f"{name}.").removesuffix(".")
        return renamed if renamed in running and name not in existing else name

    chosen = present(found.network)
    selected = control.settings.network and present(control.settings.network)
    if selected and selected != chosen and not found.is_chosen:
        if selected in running or selected not in existing:
            chosen = selected
        elif {selected, chosen} <= applied.keys() - running:
            raise Refused(
                f"the networks {selected} and {chosen} both have other tasks than {source.application}",
                remedy="name its network in the settings of the application, or apply a recipe",
            )
    warnings = _warnings(source.application, chosen, selected, set(applied), running)
    return NetworkChoice(chosen, tuple(warnings))


def _warnings(
    application: str, chosen: str, selected: str, applied: set[str], running: set[str]
) -> Iterator[str]:
    if selected and selected != chosen:
        yield f"{application} is applied to network {chosen}, not to the selected {selected}"
    if chosen in applied - running:
        yield f"{application} lacks at least half of the tasks of network {chosen}, which it replaces"
    if running and chosen not in running:
        yield f"network {min(running)} also runs {application}; schedules will fire in both"


def _applied_tasks(control: Control, source: Source) -> dict[str, set[str]]:
    """Return the tasks of each network that has an application of the same framework."""
    tasks: dict[str, set[str]] = {}
    for processor in control.store.flows.processors():
        other = processor.spec.source
        if (source.celery and other.celery) or (source.django and other.django):
            sockets = control.store.flows.sockets(processor.network, processor.name)
            names = {socket.spec.task for socket in sockets} - {OTHER_TASKS}
            tasks.setdefault(processor.network, set()).update(names)
    return tasks


def _tasks_of(found: Description) -> set[str]:
    sockets = (keys for item in found.processors.values() for keys in item["sockets"].values())
    return {keys["task"] for keys in sockets}
