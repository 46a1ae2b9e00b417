"""Groups of hosts: `@NAME` on the command line.

A group is the hosts whose agents have a label, or a personal list in `hosts.toml`, beside the
configuration file.
"""

from collections.abc import Mapping, Sequence

from flowctl.base.config import toml_source
from flowctl.base.config.settings import Settings
from flowctl.base.config.toml_source import Written
from flowctl.errors import NotFound
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import addresses

FILE = "hosts.toml"
ALL = "all"
"""The group of all hosts of the cluster."""


def read_groups(settings: Settings) -> dict[str, tuple[str, ...]]:
    """Return the groups of `hosts.toml`.

    Raises:
        Misconfigured: the file is not a list of host names for each group.
    """
    written = toml_source.read(settings.paths.config.parent / FILE)
    return {name: _names(written, name, value) for name, value in written.document.items()}


def _names(written: Written, group: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list) or not all(isinstance(name, str) and name for name in value):
        raise written.wrong(
            [group],
            f'group "{group}" is not a list of hosts',
            remedy=f'{group} = ["host1", "host2"]',
        )
    return tuple(value)


def members(control: Control, words: Sequence[str]) -> list[str]:
    """Return host names with each `@GROUP` replaced by its hosts, each once.

    Raises:
        NotFound: there is no such group.
    """
    if not any(word.startswith("@") for word in words):
        return list(words)

    groups = read_groups(control.settings)
    known = addresses.known_addresses(control)

    by_name: dict[str, str] = {}
    waiting = list(words)
    expanded = set[str]()

    while waiting:
        word = waiting.pop(0)
        if not word.startswith("@"):
            by_name.setdefault(addresses.resolve(word, known).name, word)
        elif word not in expanded:  # groups may contain groups
            expanded.add(word)
            waiting = [*_hosts(control, word[1:], groups), *waiting]

    return list(by_name.values())


def _hosts(control: Control, group: str, groups: Mapping[str, Sequence[str]]) -> Sequence[str]:
    if group in groups:
        return groups[group]

    known = addresses.listed_addresses(control)
    if group == ALL and known:
        return [host.address for host in known]

    labels = {name: agent.labels for name, agent in control.store.hosts.agents().items()}
    key, _, value = group.partition("=")
    labelled = [
        host.address
        for host in known
        if key in (host_labels := labels.get(host.agent_name, {}))
        and value in ("", host_labels[key])
    ]

    if not labelled:
        near = nearest(
            group, [*groups, *{key for host_labels in labels.values() for key in host_labels}]
        )
        raise NotFound(
            "group",
            group,
            near=near,
            remedy="give hosts this label (flowctl host install HOST --label "
            f"{key}={value or 'yes'}),"
            f' or list them in {control.settings.paths.config.parent / FILE}: {group} = ["host1"]',
        )
    return labelled
