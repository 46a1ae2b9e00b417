"""Copies of processors, with the plugs between them. Pure."""

from collections.abc import Iterable, Mapping
from itertools import count

from msgspec import structs

from flowctl.model.addresses import processor_of
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load.new_names import renamed_plug, renamed_processor, with_own_steps


def free_names(names: Iterable[str], taken: Iterable[str]) -> dict[str, str]:
    """Return a name for the copy of each processor: its own, or all of them with the same number.

    >>> free_names(["parse", "store"], ["mail"])
    {'parse': 'parse', 'store': 'store'}
    >>> free_names(["parse", "parse-2"], ["parse"])
    {'parse': 'parse-3', 'parse-2': 'parse-2-3'}
    """
    copied = set(names)
    used = set(taken)
    if not copied & used:
        return {name: name for name in sorted(copied)}
    used |= copied
    number = next(
        number
        for number in count(2)
        if not used.intersection(f"{name}-{number}" for name in copied)
    )
    return {name: f"{name}-{number}" for name in sorted(copied)}


def with_copies(network: NetworkSpec, source: NetworkSpec, names: Mapping[str, str]) -> NetworkSpec:
    """Return a network with copies of processors of `source`.

    `names` maps the name of each original to that of its copy.

    Steps of copied canvases follow to copied processors; others call those of the network.
    """
    copies = [with_own_steps(spec, source.name) for spec in source.processors if spec.name in names]
    for old, new in names.items():
        copies = [renamed_processor(spec, old, new) for spec in copies]
    plugs = inner_plugs(network, source, names).values()
    return structs.replace(
        network, processors=(*network.processors, *copies), plugs=(*network.plugs, *plugs)
    )


def inner_plugs(
    network: NetworkSpec, source: NetworkSpec, names: Mapping[str, str]
) -> dict[str, PlugSpec]:
    """Return copies of the plugs between these processors, by the name of the original.

    If `network` already uses the name of a copy, the new name of its source is appended.
    """
    taken = {plug_name(plug) for plug in network.plugs}
    copies = {}
    for plug in source.plugs:
        owners = [processor_of(end) for end in (plug.source, plug.target, plug.gather) if end]
        if not names.keys() >= {*owners}:
            continue
        copy = plug
        for old, new in names.items():
            copy = renamed_plug(copy, old, new)
        if plug_name(copy) in taken:
            copy = structs.replace(copy, name=f"{plug.name}-{names[owners[0]]}")
        copies[plug_name(plug)] = copy
    return copies
