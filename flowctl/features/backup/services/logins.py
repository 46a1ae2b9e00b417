"""Reads and restores what lets accounts log in: the servers' digests of their passwords."""

from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from flowctl.broker.rabbit.management.management import RabbitAccounts, SavedUser
from flowctl.errors import Conflict
from flowctl.services.access.accounts import configured_management
from flowctl.services.control import Control
lazy from flowctl.services import change_log


class Login(Struct, frozen=True, kw_only=True):
    """The password of an account, as the servers store it."""

    name: str
    verifier: str
    """That of Postgres."""
    broker_user: SavedUser


def read(control: Control) -> list[Login]:
    """Return the logins of the accounts that have a password at both servers.

    Raises:
        StateDenied: the owner of the tables may not read the verifiers.
    """
    users = _broker_users(control)
    logins = []
    for name, verifier in control.store.dumps.verifiers().items():
        with suppress(Conflict):  # the user is that of another installation
            if user := users.save(name):
                logins.append(Login(name=name, verifier=verifier, broker_user=user))
    return logins


def restore(control: Control, logins: Sequence[Login]) -> None:
    """Give restored accounts their passwords, and their permissions at RabbitMQ."""
    users = _broker_users(control)
    accounts = {account.name: account for account in control.store.accounts.list_accounts()}
    present = [login for login in logins if login.name in accounts]
    for login in present:
        control.store.dumps.set_verifier(login.name, login.verifier)
        users.restore(login.name, login.broker_user)
        users.put(accounts[login.name])
    if present:
        objects = tuple(f"user/{login.name}" for login in present)
        change_log.note(control, "passwd", "flowctl host recover", objects, "passwords restored")


def _broker_users(control: Control) -> RabbitAccounts:
    return RabbitAccounts(control.settings.broker, configured_management())
