"""Copy processors and networks.

A copy has their settings, sockets and inner plugs, but no messages or history.
"""

from msgspec import Struct, structs

from flowctl.base.text.environments import environment_in_name
from flowctl.errors import Conflict
from flowctl.model.addresses import address_of, has_network, socket_name, split_address
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.hidden_variables import with_references
from flowctl.model.networks.naming import links_networks, plug_name
from flowctl.recipe.changes.copies import inner_plugs
from flowctl.recipe.load.new_names import with_name, with_own_steps
from flowctl.services.control import Control
from flowctl.services.object_names import split
lazy from flowctl.services import object_names
lazy from flowctl.services.access import secret_values
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import environment_plans, network_edits, recipes


class Copied(Struct, frozen=True, kw_only=True):
    """A copy that was made."""

    network: str
    name: str
    """The processor; empty for a network."""
    plugs: dict[str, str]
    """New names of copied plugs, by the given names that are in use in the target."""
    schedules: tuple[str, ...]
    """Sockets with a schedule, which calls the copy from now on."""
    missing_secrets: tuple[str, ...]
    """Secrets that the copy uses and that have no value in its network."""
    links: tuple[str, ...] = ()
    """Plugs between the copied network and others, which are not copied."""


def copy_processor(control: Control, address: str, target: str) -> Copied:
    """Copy a processor to `NAME` in the same network, or to `NETWORK/NAME`.

    Raises:
        NotFound: there is no such processor or network.
        Conflict: the target exists.
        RecipeError: the name is invalid, or the copy needs sockets that the target network lacks.
    """
    control.refuse_readonly()
    original = processors.find(control, address)
    new_address = split(control, target)
    network = new_address.network if has_network(target) else original.network
    control.may_write(Right.DEVELOP, network)
    source = control.store.flows.spec(original.network)
    copy = with_name(original.spec, new_address.name)
    if network != original.network:  # secrets stay in their network
        copy = with_references(copy)
    renamed: dict[str, str] = {}

    def change(spec: NetworkSpec) -> NetworkSpec:
        if any(processor.name == new_address.name for processor in spec.processors):
            raise Conflict(
                f'processor "{address_of(network, new_address.name)}" exists',
                remedy="choose another name",
            )
        plugs = inner_plugs(spec, source, {original.name: new_address.name})
        given = {old: plug.name for old, plug in plugs.items() if plug.name not in ("", old)}
        renamed.update(given)
        return structs.replace(
            spec, processors=(*spec.processors, copy), plugs=(*spec.plugs, *plugs.values())
        )

    planned = network_edits.edit(control, network, change)
    recipes.apply(control, planned, "copy")
    return _copy_report(control, network, new_address.name, (copy,), renamed)


def copy_network(control: Control, name: str, target: str) -> Copied:
    """Copy a network with its processors, inner plugs and deployments.

    Settings of agents are not copied: they apply to all networks. A target such as `shop--staging`
    is a copy in an environment, whose schedules are paused, unless the source is a network of
    production with such a name.

    Raises:
        NotFound: there is no such network.
        Conflict: the target exists.
        RecipeError: the name is invalid.
    """
    control.refuse_readonly()
    source = control.store.flows.newest_spec(name)
    target = object_names.scope(control, target)
    control.may_write(Right.DEVELOP, target)
    if any(network.name == target for network in control.store.flows.networks()):
        noun = object_names.words(control, target).network
        raise Conflict(f'{noun} "{target}" exists', remedy="choose another name")

    copies = tuple(with_own_steps(with_references(spec), name) for spec in source.processors)
    inner = tuple(plug for plug in source.plugs if not links_networks(plug))
    links = tuple(plug_name(plug) for plug in source.plugs if links_networks(plug))
    desired = structs.replace(source, name=target, processors=copies, plugs=inner, agents=())

    environment = (
        None if name in control.store.environments.marked() else environment_in_name(target)
    )
    planned = network_edits.edit(
        control, target, lambda _empty: desired, may_create=True, environment=environment
    )
    environment_plans.check_needed(control, [planned.recipe])
    recipes.apply(control, planned, "copy")

    report = _copy_report(control, target, "", planned.recipe.spec.processors, {})
    return structs.replace(report, links=links)


def _copy_report(
    control: Control,
    network: str,
    name: str,
    copies: tuple[ProcessorSpec, ...],
    plugs: dict[str, str],
) -> Copied:
    missing: list[str] = []
    if secrets := {secret for spec in copies for secret in spec.all_secrets()}:
        known = secret_values.missing_secrets(control, network)
        missing = [secret for secret in known if split_address(secret)[1] in secrets]
    return Copied(
        network=network,
        name=name,
        plugs=plugs,
        schedules=tuple(
            socket_name(spec.name, socket.name)
            for spec in copies
            for socket in spec.sockets
            if socket.schedule and not socket.schedule.paused
        ),
        missing_secrets=tuple(missing),
    )
