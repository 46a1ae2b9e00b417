"""Names of objects: `name` in the selected network, or `network/name`.

In an environment, `scope` turns the name of a network into that of its copy.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from flowctl.base.config.settings import LINE
from flowctl.base.text.environments import (
    apply_command,
    in_environment,
    no_copy,
)
from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError, InvalidInput, NotFound
from flowctl.model.addresses import has_network, name_in_prefix, queue_prefix, split_name
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
lazy from flowctl.model.networks.words import OF_APPS, OF_RECIPES, only_gathers

if TYPE_CHECKING:
    from flowctl.model.networks.words import Words


class NameInNetwork(NamedTuple):
    """A name and the network it is in; an empty network means any where the name is unique."""

    network: str
    name: str


def split(control: Control, text: str) -> NameInNetwork:
    """Read an address.

    Raises:
        InvalidInput: it is empty, or has more than one slash.
    """
    network, name = split_name(text)
    if not name or (has_network(text) and not network) or "/" in network:
        raise InvalidInput(f'"{text}" is not a name', remedy="write NAME or APP/NAME")
    return NameInNetwork(scope(control, network), name)


def scope(control: Control, network: str = "") -> str:
    """Return the network that a listing is limited to; empty means all."""
    return in_environment(network, control.environment) or control.settings.network


def present_scope(control: Control) -> str:
    """Return the present name of the selected network, which may have been renamed.

    Raises:
        NotFound: there is no such network.
    """
    network = name_in_prefix(control.store.renaming.history().present(queue_prefix(scope(control))))
    control.store.flows.network(network)
    return network


def has_only_gathers(control: Control, network: str) -> bool:
    """Return whether the user of a network knows its joins only as gathers."""
    plugs = [plug.spec for plug in control.store.flows.plugs(network)]
    sockets = [socket.spec for socket in control.store.sockets.matching(network=network)]
    return only_gathers(sockets, plugs)


def words(control: Control, network: str = "") -> Words:
    """Return the words for a network; without a name, those of Apps only if all networks are."""
    return OF_APPS if control.store.sockets.are_apps(network) else OF_RECIPES


def environment_of(control: Control, network: str) -> str:
    """Return the environment of a network; empty for production."""
    return control.store.environments.of(network)


def missing_network(control: Control, name: str, near: str) -> NotFound:
    """Return the error for a network that does not exist."""
    if control.environment and environment_of(control, name) == control.environment:
        return no_copy(name)
    noun = words(control).network
    return NotFound("network", name, near=near, noun=noun, remedy=f"flowctl ls {noun}s")


def reworded(control: Control, error: NotFound) -> NotFound:
    """Return the store's error for a missing network in the user's words; any other unchanged."""
    if error.kind == "network" and not error.remedy:
        with suppress(FlowError):  # an error of this read must not hide the first one
            return missing_network(control, error.name, error.near)
    return error


def the_network(control: Control, network: str = "") -> str:
    """Return the selected network, or the only existing one.

    Raises:
        InvalidInput: none is selected and there is not exactly one.
    """
    if named := scope(control, network):
        return named
    known = [existing.name for existing in control.store.flows.networks()]
    known = control.store.environments.originals_first(known, str)
    if len(known) == 1:
        return known[0]
    if not known:
        remedy = f"apply your app first: {apply_command(control.environment)} MODULE:APP"
        raise InvalidInput("there are no apps or networks yet", remedy=remedy)
    noun = words(control).network
    raise InvalidInput(
        f"there are several {noun}s: {first_of(known)}", remedy=f"add -n {noun.upper()}"
    )


def unknown_network_error(control: Control, network: str = "") -> NotFound | None:
    """Return an error if the selected network does not exist, else None.

    Call this only after nothing was found: records of deleted networks can still be read.
    """
    named = scope(control, network)
    known = [existing.name for existing in control.store.flows.networks()] if named else []
    if not named or named in known:
        return None
    return missing_network(control, named, nearest(named, known))


def refuse_unknown(control: Control, network: str = "") -> None:
    """Check that the network given here or on the command line exists.

    A network in the settings is not checked, because it may be created later.

    Raises:
        NotFound: there is none of this name.
    """
    is_given = network or control.settings.origin.get("network") == LINE
    if is_given and (error := unknown_network_error(control, network)):
        raise error
