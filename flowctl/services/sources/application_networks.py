"""Chooses the network of an application that is applied without a recipe.

It is the one that its senders use.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from flowctl.base.system import ssh_calls
from flowctl.base.text.environments import in_environment
from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.model.networks.flow import Source
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.services.control import Control
from flowctl.services.sources.probes import Description


class NetworkChoice(NamedTuple):
    """The network for an application, and what its user may not expect."""

    name: str
    warnings: tuple[str, ...] = ()


class _Applied(NamedTuple):
    tasks: set[str]
    folders: set[tuple[Path, str]]


@ssh_calls.on_host
def choose(control: Control, source: Source, description: Description) -> NetworkChoice:
    """Return the network for an application.

    That is the one that its settings name, or the selected one, or that of its own name.

    A selected network that contains something else is never replaced. A renamed network keeps its
    application.

    Raises:
        Refused: the selected network may have another application.
    """
    existing = {network.name for network in control.store.flows.networks()}
    applied = _applied(control, source)
    tasks = _tasks_of(description)
    folder = _folder(source)
    # Many projects have the same module, such as `config.celery`, and share the tasks of libraries.
    certain = {
        name for name, other in applied.items() if other.tasks <= tasks or folder in other.folders
    }
    # The networks that probably run this application: it has most of their tasks.
    running = {
        name for name, other in applied.items() if 2 * len(other.tasks & tasks) > len(other.tasks)
    }
    running |= certain
    environment = control.environment or control.store.environments.of(control.settings.network)
    running = {name for name in running if control.store.environments.of(name) == environment}
    history = control.store.renaming.history()

    def present(name: str) -> str:
        name = in_environment(name, control.environment)
        renamed = name_in_prefix(history.present(queue_prefix(name)))
        return renamed if renamed in running and name not in existing else name

    chosen = present(description.network)
    former = description.former_network and present(description.former_network)
    if former in running and chosen not in running:
        chosen = former
    selected = control.settings.network and present(control.settings.network)
    if selected and selected != chosen and not description.is_chosen:
        if selected in certain or selected not in existing:
            chosen = selected
        elif selected in applied:
            lost = first_of(sorted(applied[selected].tasks - tasks))
            raise Refused(
                f"the selected network {selected} may be another application: "
                f"{source.application} lacks {lost}",
                remedy=(
                    f"select {chosen}, or name {selected} in a recipe or in the "
                    "settings of the application"
                ),
            )
    warnings = _warnings(source.application, chosen, selected, set(applied), running)
    return NetworkChoice(chosen, tuple(warnings))


def _warnings(
    application: str, chosen: str, selected: str, applied: set[str], running: set[str]
) -> Iterator[str]:
    if selected and selected != chosen:
        yield f"{application} is applied to network {chosen}, not to the selected {selected}"
    if chosen in applied - running:
        yield (
            f"{application} lacks at least half of the tasks of network {chosen}, which it replaces"
        )
    if running and chosen not in running:
        yield f"network {min(running)} also runs {application}; schedules will fire in both"


def _applied(control: Control, source: Source) -> dict[str, _Applied]:
    """Return the networks that have an application of the same framework."""
    by_network: dict[str, _Applied] = {}
    for processor in control.store.flows.processors():
        other = processor.spec.source
        if (source.celery and other.celery) or (source.django and other.django):
            sockets = control.store.flows.sockets(processor.network, processor.name)
            known = by_network.setdefault(processor.network, _Applied(set(), set()))
            known.tasks.update({socket.spec.task for socket in sockets} - {OTHER_TASKS})
            known.folders.add(_folder(other))
    return by_network


def _folder(source: Source) -> tuple[Path, str]:
    """Return the folder and the name of an application; one folder may have several."""
    return Path(source.project, source.path), source.application


def _tasks_of(description: Description) -> set[str]:
    sockets = (
        keys
        for processor in description.processors.values()
        for keys in processor["sockets"].values()
    )
    return {keys["task"] for keys in sockets}
