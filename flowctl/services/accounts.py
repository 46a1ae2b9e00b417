"""Accounts: users of Postgres and RabbitMQ, always changed together.

Each change begins at RabbitMQ and is complete when the database has committed it. If the database refuses,
RabbitMQ gets its previous state back. After a crash in between, the same command completes the change.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from flowctl.addresses import with_login
from flowctl.broker.rabbit.permissions import is_unlimited
from flowctl.contexts import DEFAULT, Context
from flowctl.errors import Conflict, Denied, InvalidInput, NotFound, Refused, Unavailable
from flowctl.model.access import DAEMONS, Account, Right, Role
from flowctl.recipe.scalars import NAME
from flowctl.services import change_log
from flowctl.services.control import Control, current_user

if TYPE_CHECKING:
    from flowctl.broker.rabbit.management import RabbitAccounts


def new(
    control: Control,
    name: str,
    role: Role,
    networks: Sequence[str] = (),
    *,
    granted: Sequence[Right] = (),
    revoked: Sequence[Right] = (),
    hides_payloads: bool = False,
) -> Account:
    """Return an account that does not exist yet."""
    return Account(
        name=name,
        role=role,
        networks=tuple(dict.fromkeys(networks)),
        granted=tuple(dict.fromkeys(granted)),
        revoked=tuple(dict.fromkeys(revoked)),
        hides_payloads=hides_payloads,
        created_by=control.author.who if control.author else current_user(),
        created_at=control.clock.now(),
    )


def add(control: Control, account: Account, management: str = "") -> Context:
    """Create an account, and return the context with its password, which is not stored.

    `management` is the URL of the management API of RabbitMQ, if it is not the default one.

    Raises:
        Conflict: there is an account of this name, or a user that flowctl did not create.
        InvalidInput: the account is limited in a way that its role does not support.
        NotFound: a network does not exist.
    """
    users = _users(control, management)
    if not re.fullmatch(NAME, account.name):
        raise InvalidInput(f'invalid name "{account.name}"', remedy="use letters, digits, - and _")
    if control.store.accounts.find(account.name):
        raise Conflict(
            f"account {account.name} already exists",
            remedy=f"flowctl user update {account.name}, or flowctl user passwd {account.name}",
        )
    _check(control, account)
    users.save(account.name)  # refuses to replace a user that flowctl did not create
    password = secrets.token_urlsafe(24)
    try:
        users.put(account, password)
        control.store.accounts.add(account, password)
    except BaseException:
        with suppress(Unavailable):
            users.delete(account.name)
        raise
    _note(control, "add", account.name, f"{account.role} account {account.name} added")
    return context_of(control, account, password)


def update(control: Control, account: Account, management: str = "") -> bool:
    """Change the role, networks and rights of an account; its connections are closed.

    Returns whether its present context can still send messages; if not, it needs a new password.

    Raises:
        InvalidInput: the account is limited in a way that its role does not support.
        NotFound: the account or a network does not exist.
    """
    users = _users(control, management)
    before = find(control, account.name)
    _check(control, account)
    with _kept_on_failure(users, account.name):
        users.put(account)
        control.store.accounts.update(account)
    users.disconnect(account.name)
    _note(control, "update", account.name, f"account {account.name} changed")
    return is_unlimited(account) or not is_unlimited(before)


def renew_password(control: Control, name: str, management: str = "") -> Context:
    """Give an account a new password, and return its context; its connections are closed.

    Raises:
        NotFound: the account does not exist.
    """
    users = _users(control, management)
    account, password = find(control, name), secrets.token_urlsafe(24)
    with _kept_on_failure(users, name):
        users.put(account, password)
        control.store.accounts.set_password(name, password)
    users.disconnect(name)
    _note(control, "passwd", name, f"new password for account {name}")
    return context_of(control, account, password)


def delete(control: Control, name: str, management: str = "") -> None:
    """Delete an account; its connections are closed at once.

    Raises:
        NotFound: the account does not exist.
    """
    users = _users(control, management)
    find(control, name)
    if (own := control.store.accounts.current()) and own.name == name:
        raise Refused("you cannot delete your own account", remedy="ask another administrator")
    users.save(name)  # refuses to delete a user that flowctl did not create
    users.delete(name)
    control.store.accounts.delete(name)
    _note(control, "delete", name, f"account {name} deleted")


def find(control: Control, name: str) -> Account:
    """Return an account.

    Raises:
        NotFound: it does not exist.
    """
    if (account := control.store.accounts.find(name)) is None:
        raise NotFound("account", name, remedy="flowctl user ls")
    return account


def check_logins_possible(control: Control) -> None:
    """Check that this process may read tokens and accounts, to check those of its users.

    Raises:
        Denied: it uses an account that may not.
    """
    own = control.store.accounts.current()
    if own is not None and own.role is not Role.API and not own.may(Right.ADMINISTER):
        raise Denied(
            f"account {own.name} ({own.role}) cannot check the logins of others",
            remedy="use an account with the role api",
        )


def context_of(control: Control, account: Account, password: str) -> Context:
    """Return the context with which an account uses this cluster."""
    settings = control.settings
    options = {} if is_unlimited(account) else {"exchange": "network"}
    return Context(
        name=settings.context if settings.context != DEFAULT else account.name,
        state=with_login(settings.state, account.name, password),
        broker=with_login(settings.broker, account.name, password, **options),
        network=account.networks[0] if len(account.networks) == 1 else "",
        production=settings.production,
    )


def _users(control: Control, management: str) -> RabbitAccounts:
    """Return the accounts at RabbitMQ, after checking that they can be changed.

    Raises:
        Refused: the state or the broker is a file.
    """
    control.may_write()
    own = control.store.accounts.current()
    if own is not None and not own.may(Right.ADMINISTER):
        raise Denied(f"account {own.name} may not manage accounts", remedy="ask an administrator")
    if not control.settings.shared:
        raise Refused(
            "accounts need Postgres and RabbitMQ: the only account of a SQLite file is its owner",
            remedy="move the cluster: flowctl backup, then flowctl restore with the URLs of both servers",
        )
    from flowctl.broker.rabbit.management import RabbitAccounts

    users = RabbitAccounts(control.settings.broker, management)
    users.check()
    return users


def _check(control: Control, account: Account) -> None:
    for network in account.networks:
        control.store.flows.network(network)
    if account.networks and account.role in DAEMONS:
        raise InvalidInput(
            f"an account with the role {account.role} cannot be limited to networks",
            remedy="omit --network",
        )


@contextmanager
def _kept_on_failure(users: RabbitAccounts, name: str) -> Iterator[None]:
    """Restore the user at RabbitMQ if the block fails."""
    saved = users.save(name)
    try:
        yield
    except BaseException:
        with suppress(Unavailable):
            users.restore(name, saved)
        raise


def _note(control: Control, action: str, name: str, result: str) -> None:
    change_log.note(control, action, f"flowctl user {action} {name}", (f"user/{name}",), result)
