"""The sockets that a token or an account with the role `caller` is limited to."""

from collections.abc import Sequence

from msgspec import structs

from flowctl.base.text.environments import check_pattern, is_pattern
from flowctl.errors import InvalidInput
from flowctl.model.addresses import Address, has_socket, network_in
from flowctl.model.cluster.access import Account, Role, Token
from flowctl.services.control import Control
from flowctl.services.object_names import split
lazy from flowctl.services import task_lookup


def limited_to[Login: (Account, Token)](
    control: Control, login: Login, names: Sequence[str]
) -> Login:
    """Return a token or an account with the full names of these sockets, and with their networks.

    Raises:
        InvalidInput: sockets and role do not go together.
        NotFound: a socket does not exist.
    """
    if login.role is not Role.CALLER:
        if names:
            message = f"the role {login.role} cannot be limited to tasks"
            raise InvalidInput(message, remedy="use --role caller")
        return structs.replace(login, sockets=())
    if not names and login.sockets:
        return _with_sockets(login, login.sockets)
    if not names:
        raise InvalidInput("a caller needs tasks", remedy="add --task APP/TASK")
    addresses = [_address(control, name) for text in names for name in text.split(",")]
    return _with_sockets(login, addresses)


def check_limits(control: Control, limits: Sequence[str]) -> None:
    """Check the networks to which a token or an account is to be limited.

    Raises:
        NotFound: a network does not exist.
        InvalidInput: a pattern is invalid, or matches a network of production.
    """
    for limit in limits:
        if is_pattern(limit):
            check_pattern(limit, control.store.environments.marked())
        else:
            control.store.flows.network(limit)
            _refuse_production(control, limit)


def _refuse_production(control: Control, network: str) -> None:
    """Refuse a login for an environment, if the name of its copy belongs to production."""
    if control.settings.environment_name:
        control.store.environments.check_free(network)


def _address(control: Control, text: str) -> Address:
    network, name = split(control, text)
    _refuse_production(control, network)
    task = None if has_socket(name) else task_lookup.named(control, network, name)
    return (task or control.store.flows.socket(name, network)).address


def _with_sockets[Login: (Account, Token)](login: Login, sockets: Sequence[str]) -> Login:
    networks = dict.fromkeys(network_in(Address(name)) for name in sockets)
    return structs.replace(login, sockets=tuple(dict.fromkeys(sockets)), networks=tuple(networks))
