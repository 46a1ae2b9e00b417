"""The rights in a deleted network, which end when another network gets its name.

Until then they stay, so that `undo` returns the network with them.
"""

from msgspec import structs

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import address_prefix
from flowctl.model.cluster.access import Account, Right, Token
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.access import accounts

_DELETED = "~deleted"
"""A suffix that makes a name which no network can have.

The name cannot simply be removed: without any, an account or token is valid in all networks.
"""


def warnings(control: Control, network: str) -> list[str]:
    """Return the warning of a plan for a new network: the rights that `end` will end."""
    if not (logins := _former_logins(control, network)):
        return []
    names = ", ".join(logins)
    return [f"rights in the deleted network {network} will not apply to this one: {names}"]


def end(control: Control, network: str) -> None:
    """Remove the name of a network that does not exist yet from all accounts and tokens.

    Raises:
        Refused: some have it, and the user is no administrator.
        Unavailable: accounts have it, and RabbitMQ does not let them be changed.
    """
    if not (logins := _former_logins(control, network)):
        return

    store = control.store
    users = (control.token, store.accounts.current())
    if any(user and not user.may(Right.ADMINISTER) for user in users):
        raise Refused(
            f"a new network {network} would inherit the rights in a deleted one: "
            f"{first_of(logins)}",
            remedy=(
                "choose another name, undo the deletion, or let an administrator create the network"
            ),
        )
    if any(network in account.networks for account in store.accounts.list_accounts()):
        accounts.check_changeable(control)

    changed = store.journal.run_locked(lambda: _remove(control, network))
    accounts.renew_permissions(control, changed)


def _former_logins(control: Control, network: str) -> list[str]:
    """Return the accounts and tokens that would inherit rights in a new network of this name.

    There are none if the user is limited to this name, and so continues the network.
    """
    is_limited = (control.token and control.token.networks) or control.store.accounts.limits()
    return [] if is_limited else accounts.accounts_limited_to(control, network)


def _remove(control: Control, network: str) -> list[Account]:
    """Remove a network from all tokens and accounts; return the changed accounts."""
    store = control.store
    if any(present.name == network for present in store.flows.networks()):
        return []

    tokens = [token for token in store.tokens.list_tokens() if network in token.networks]
    limited = [account for account in store.accounts.list_accounts() if network in account.networks]
    changed = [_without_network(account, network) for account in limited]

    for token in tokens:
        store.tokens.limit(_without_network(token, network))
    if changed:
        store.accounts.run_locked(lambda: list(map(store.accounts.update, changed)))

    objects = (
        *(f"token/{token.name}" for token in tokens),
        *(f"user/{account.name}" for account in changed),
    )
    result = f"rights in the deleted network {network} ended"
    change_log.note(control, "update", "flowctl apply", objects, result)
    return changed


def _without_network[Login: (Account, Token)](login: Login, network: str) -> Login:
    networks = tuple(name for name in login.networks if name != network)
    sockets = tuple(name for name in login.sockets if not name.startswith(address_prefix(network)))
    if not networks:
        networks = (network + _DELETED,)
        sockets = tuple(name.replace("/", f"{_DELETED}/", 1) for name in login.sockets)
    return structs.replace(login, networks=networks, sockets=sockets)
