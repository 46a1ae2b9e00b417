"""Nodes, agents and deployments of a PYFI file: where processors run.

PYFI nests processors in agents, and agents in nodes, which are hosts. The tables for
`Section.close` have the keys without an equivalent, each with a hint for the user.
"""

from collections import defaultdict
from typing import NamedTuple

from flowctl.recipe.pyfi.draft import ConversionDraft, Values
from flowctl.recipe.pyfi.processors import add_processor
from flowctl.recipe.pyfi.section import Section

_NODE = {
    "clean": "`flowctl host` manages the files on other hosts",
    "deploy": "use `flowctl host install`",
    "ini": "agents are configured with environment variables and a configuration file",
    "polar": "rights belong to accounts: flowctl user",
    "services": "start servers with their own tools",
}
_AGENT = {
    "build": "agents build environments when they need them",
    "pool": "workers adapt it to the load",
    "size": "workers adapt it to the load",
}
_USUAL = tuple(
    f"{key}: {word}" for key in ("clean", "deploy", "build") for word in ("true", "false")
)


class _Share(NamedTuple):
    """A part of the concurrency of a processor, on one agent."""

    deployment: str
    """Its name; empty if the processor belongs to the agent."""
    agent: str
    concurrency: int


def place(draft: ConversionDraft, network: Section) -> tuple[Values, Values]:
    """Add the processors of all nodes; return the agents and the deployments of the recipe.

    A processor that runs on one agent only gets a `host` instead of a deployment.
    """
    shares = defaultdict[str, list[_Share]](list)
    agents: dict[str, Values] = {}
    for name, node in network.sections("nodes"):
        host = node.text("hostname") or name
        agents[host] = agents.get(host, {}) | _settings(node)
        draft.origins[f"agents.{host}"] = node.path
        _add_processors(draft, host, node, shares)
        node.close(_NODE, _USUAL)
    _add_deployments(draft, network, shares)
    deployments: Values = {}
    for processor, parts in shares.items():
        deployments |= _deployments(processor, draft.processors[processor], parts)
    return {host: settings for host, settings in agents.items() if settings}, deployments


def _settings(node: Section) -> Values:
    ssh = node.section("ssh")
    access = {key: text for key in ("user", "key") if (text := ssh.text(key))}
    ssh.close({})
    path = node.text("path")
    is_enabled = node.flag("enabled", default=True)
    values = {"ssh": access, "path": path, "enabled": None if is_enabled else False}
    return {key: value for key, value in values.items() if value not in ({}, "", None)}


def _add_processors(
    draft: ConversionDraft, host: str, node: Section, shares: dict[str, list[_Share]]
) -> None:
    for _, agent in node.sections("agents"):
        for name, section in agent.sections("processors"):
            processor, concurrency = add_processor(draft, name, section)
            shares[processor].append(_Share("", host, concurrency))
        agent.section("parameters").close(_AGENT)
        agent.close(_AGENT, _USUAL)


def _add_deployments(
    draft: ConversionDraft, network: Section, shares: dict[str, list[_Share]]
) -> None:
    for name, section in network.sections("deployments"):
        processor = section.text("processor")
        host = section.text("hostname")
        concurrency = section.number("cpus")
        section.close({})
        if processor in draft.names and host:
            share = _Share(name, host, 1 if concurrency is None else concurrency)
            shares[draft.names[processor]].append(share)
            draft.origins[f"deployments.{name}"] = section.path
        else:
            why = f'there is no processor "{processor}"' if host else "it has no hostname"
            section.note("", why, "it was omitted")


def _deployments(processor: str, values: Values, shares: list[_Share]) -> Values:
    """Set the concurrency of a processor and return its deployments."""
    total = sum(share.concurrency for share in shares)
    if "concurrency" in values:  # the scheduler places what the deployments leave
        values["concurrency"] = max(total, values["concurrency"])
    elif len(shares) == 1 and not shares[0].deployment:
        values |= {"concurrency": total, "host": shares[0].agent}
        return {}

    return {
        share.deployment or f"{processor}.{share.agent}": {
            "processor": processor,
            "agent": share.agent,
            "concurrency": share.concurrency,
        }
        for share in shares
        if share.concurrency > 0
    }
