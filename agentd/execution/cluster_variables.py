"""Variables that let programs started by an application in place send to its agent's cluster.

Only code without a sandbox gets them. They contain no password. They are not stored, because a
recovered network belongs to another cluster.

"In place" means that a Celery or Django application runs in the user's folder instead of an
uploaded copy.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress

from flowctl.base.config.cluster_use import PARENT_IN_PRODUCTION
from flowctl.base.config.contexts import DEFAULT
from flowctl.base.config.settings import Settings, known_contexts, load, redact
from flowctl.base.text import environments
from flowctl.errors import FlowError
from flowctl.model.networks.flow import ProcessorSpec, SourceKind

_OF_FILES = ("FLOWCTL_CONFIG", "FLOWCTL_DATA", "FLOWCTL_LOGS", "FLOWCTL_RUN", "FLOWCTL_CACHE")
_SELECTING = {
    *_OF_FILES,
    "FLOWCTL_HOME",
    "FLOWCTL_CONTEXT",
    "FLOWCTL_STATE",
    "FLOWCTL_BROKER",
    "FLOWCTL_SSH",
}


def of_agent(settings: Settings) -> dict[str, str]:
    """Return the folders of an agent, and the context that leads to its cluster.

    Without such a context, programs get the addresses without their passwords: a failed login is
    better than a send to the default cluster.
    """
    if settings.allowed_sources:  # this host does not trust the code
        return {}
    environment = settings.environment()
    files = {name: environment[name] for name in _OF_FILES}
    for context in _context_names(settings):
        variables = files | {"FLOWCTL_CONTEXT": context}
        with suppress(FlowError):
            if _addresses(load(variables)) == _addresses(settings):
                return variables
    return files | {"FLOWCTL_CONTEXT": DEFAULT} | _addresses(settings)


def offered_to(spec: ProcessorSpec, settings: Settings) -> dict[str, str]:
    """Return the agent's variables for an application in place, or any in a private instance."""
    is_in_place = spec.source.kind is SourceKind.PATH
    if spec.source.application and (is_in_place or settings.paths.private_mark.exists()):
        return of_agent(settings)
    return {}


def for_processor(
    spec: ProcessorSpec, offered: Mapping[str, str], declared: Collection[str]
) -> dict[str, str]:
    """Return the variables that a processor gets; none if its `declared` ones select a cluster."""
    return dict(offered) if not spec.container.image and _SELECTING.isdisjoint(declared) else {}


def of_environment(network: str, environment: str) -> dict[str, str]:
    """Return the variables that keep all senders in a task in the environment of its network.

    They replace declared ones: a developer's `.env` must not redirect the tasks of production.
    """
    if environment:
        return {environments.VARIABLE: environment}
    if environments.environment_in_name(network):
        return {environments.VARIABLE: environments.PRODUCTION, PARENT_IN_PRODUCTION: network}
    return {environments.VARIABLE: environments.PRODUCTION}


def _context_names(settings: Settings) -> list[str]:
    try:
        return [settings.context, DEFAULT, *known_contexts(settings.config)]
    except FlowError:
        return []


def _addresses(settings: Settings) -> dict[str, str]:
    return {"FLOWCTL_STATE": redact(settings.state), "FLOWCTL_BROKER": redact(settings.broker)}
