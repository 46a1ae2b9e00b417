"""Accounts: users of Postgres and RabbitMQ, always changed together.

Each change is a transaction of the database, whose last step changes RabbitMQ. If that or the
commit fails, RabbitMQ gets its previous state back. After a crash in between, the same command
completes the change. Roles and users belong to their whole server: those of other installations are
never changed.

The role of an account may belong to another installation on the same server (`accounts.manager`).
`store.accounts.current()` is None for a user without an account, such as the owner of the tables;
only the servers limit such a user.
"""

import os
import re
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from flowctl.base.config.addresses import with_login
from flowctl.base.config.contexts import DEFAULT, Context
from flowctl.base.text.formatting import first_of
from flowctl.broker.rabbit.management.permissions import is_unlimited
from flowctl.errors import Conflict, Denied, FlowError, InvalidInput, NotFound, Refused, Unavailable
from flowctl.model.addresses import address_of, socket_prefix
from flowctl.model.cluster.access import DAEMONS, LIMITED, RIGHTS, Account, Right, Role
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control, current_user
lazy from flowctl.base.text import environments
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.services import change_log
lazy from flowctl.services.access import callers
lazy from flowctl.services.queues import queues

if TYPE_CHECKING:
    from flowctl.broker.rabbit.management.management import SavedUser

_AFTER_UPDATE = "can send to it after an administrator has run `flowctl user update NAME`"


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
    _check(control, account)
    password = secrets.token_urlsafe(24)

    def insert() -> None:
        if control.store.accounts.find(account.name):
            raise Conflict(
                f"account {account.name} already exists",
                remedy=f"flowctl user update {account.name}, or flowctl user passwd {account.name}",
            )
        control.store.accounts.add(account, password)
        _record_in_history(
            control, "add", account.name, f"{account.role} account {account.name} added"
        )

    _change(control, users, account, password, insert)
    _declare_queues(control, account)
    return context_of(control, account, password)


def _declare_queues(control: Control, account: Account) -> None:
    """Let a limited account send before any scheduler has run: it cannot create queues itself."""
    flows = control.store.flows
    with suppress(FlowError):  # the password must be returned in any case
        for network in account.networks:
            queues.declare(control, queues.specs_of(flows.sockets(network), flows.plugs(network)))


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

    def write() -> None:
        check_managed(control, account.name)
        control.store.accounts.update(account)
        _record_in_history(control, "update", account.name, f"account {account.name} changed")

    _change(control, users, account, "", write)
    users.disconnect(account.name)
    # The broker URL of a context names the kind of exchange to publish to; see `context_of`.
    if (account.role is Role.CALLER) != (before.role is Role.CALLER):
        return False
    return is_unlimited(account) or not is_unlimited(before)


def renew_password(control: Control, name: str, management: str = "") -> Context:
    """Give an account a new password, and return its context; its connections are closed.

    Raises:
        NotFound: the account does not exist.
    """
    users = _users(control, management)
    account = find(control, name)
    password = secrets.token_urlsafe(24)

    def write() -> None:
        check_managed(control, name)
        control.store.accounts.set_password(name, password)
        _record_in_history(control, "passwd", name, f"new password for account {name}")

    _change(control, users, account, password, write)
    control.store.accounts.disconnect(name)
    users.disconnect(name)
    return context_of(control, account, password)


def delete(control: Control, name: str, management: str = "") -> str:
    """Delete an account; its connections are closed at once.

    Returns a sentence about what is kept because others use it; empty if nothing is.

    Raises:
        NotFound: the account does not exist.
    """
    users = _users(control, management)
    find(control, name)
    if (logged_in := control.store.accounts.current()) and logged_in.name == name:
        raise Refused("you cannot delete your own account", remedy="ask another administrator")

    def work() -> str:
        manager = control.store.accounts.manager(name)
        control.store.accounts.delete(name)
        _record_in_history(control, "delete", name, f"account {name} deleted")
        if manager:
            return f"its role and its RabbitMQ user are kept for the installation in {manager}"
        kept = []
        if control.store.accounts.has_role(name):
            kept.append(
                "its role is kept without a login: it has objects or privileges outside this "
                "installation, which a new account of this name would get"
            )
        if other := users.remove(name):
            kept.append(f"its RabbitMQ user is kept for the installation in virtual host {other}")
        return "; ".join(kept)

    return control.store.accounts.run_locked(work)


def check_managed(control: Control, name: str) -> None:
    """Check that no other installation manages the role of an account.

    Raises:
        Conflict: one does, as when this is a copy of it on the same server.
    """
    if manager := control.store.accounts.manager(name):
        raise Conflict(
            f"the role of account {name} belongs to the installation in {manager}",
            remedy="add an account with another name; if that installation is no longer in use, "
            "run `flowctl db drop` there",
        )


def accounts_limited_to(control: Control, network: str) -> list[str]:
    """Return the accounts and tokens that are limited to a network, if the user may develop it."""
    return control.store.accounts.limited_to(network)


def follow_network(control: Control, network: str) -> str:
    """Let the accounts of a renamed network use its queues.

    Returns what is left to do, or an empty text.
    """
    logged_in = control.store.accounts.current()
    if control.token or (logged_in and not logged_in.may(Right.ADMINISTER)):
        if not logged_in:
            return ""
        return f"accounts that are limited to it {_AFTER_UPDATE}; `flowctl doctor` lists them"
    limited = [
        account for account in control.store.accounts.list_accounts() if network in account.networks
    ]
    return renew_permissions(control, limited)


def follow_processor(control: Control, network: str, name: str) -> None:
    """Let the callers of a renamed processor use its queues, if the user may.

    Otherwise `problems` reports their outdated permissions.
    """
    logged_in = control.store.accounts.current()
    if not control.token and (logged_in is None or logged_in.may(Right.ADMINISTER)):
        prefix = socket_prefix(address_of(network, name))
        callers = [
            account
            for account in control.store.accounts.list_accounts()
            if any(socket.startswith(prefix) for socket in account.sockets)
        ]
        renew_permissions(control, callers)


def check_changeable(control: Control) -> None:
    """Check that RabbitMQ, if it is the broker, lets its users be changed now."""
    if control.settings.shared:
        _users(control, configured_management())


def has_developers(control: Control) -> bool:
    """Return whether somebody else than the owner of the tables can deploy code."""
    people = [user for user in control.store.accounts.list_accounts() if user.role not in DAEMONS]
    return any(Right.DEVELOP in person.rights for person in people) or any(
        Right.DEVELOP in RIGHTS[token.role] for token in control.store.tokens.list_tokens()
    )


def allow_monitoring(control: Control, name: str) -> None:
    """Let an account read the state of RabbitMQ's nodes, and all its connections."""
    _users(control, configured_management()).allow_monitoring(name)


def configured_management() -> str:
    """Return the address of RabbitMQ's management API for commands without `--management`."""
    return os.environ.get("FLOWCTL_MANAGEMENT", "").strip()


def renew_permissions(control: Control, accounts: Sequence[Account]) -> str:
    """Give accounts the permissions at RabbitMQ that match their rights.

    Returns what is left to do.
    """
    if not accounts or not control.settings.shared:
        return ""

    try:
        users = _users(control, configured_management())
    except Unavailable as error:
        return (
            f"{first_of([account.name for account in accounts])} {_AFTER_UPDATE}: {error.message}"
        )

    unchanged = []
    for account in accounts:
        try:
            check_managed(control, account.name)
            if users.save(account.name):
                users.put(account)
                users.disconnect(account.name)
        except Conflict, InvalidInput, Unavailable:
            unchanged.append(account.name)

    return f"{first_of(unchanged)} {_AFTER_UPDATE}" if unchanged else ""


def problems(control: Control, management: str = "") -> Iterator[tuple[str, str]]:
    """Yield what keeps accounts from working or from being changed, each with its remedy."""
    store = control.store
    logged_in = control.store.accounts.current()
    is_administrator = logged_in is None or logged_in.may(Right.ADMINISTER)
    if not control.settings.shared or not is_administrator or not store.accounts.list_accounts():
        return
    if statement := store.accounts.missing_grant():
        problem = (
            "the owner of the tables lacks ADMIN OPTION to delete accounts or set their passwords"
        )
        yield problem, f"as a superuser of Postgres: {statement}"
    managers = {
        account: store.accounts.manager(account.name) for account in store.accounts.list_accounts()
    }
    for manager in sorted(set(managers.values()) - {""}):
        names = first_of([account.name for account in managers if managers[account] == manager])
        problem = f"the roles of {names} belong to the installation in {manager}"
        yield problem, "add accounts with other names"
    managed = [account for account in managers if not managers[account]]
    if outdated := RabbitAccounts(control.settings.broker, management).outdated_accounts(managed):
        problem = f"the permissions of {first_of(outdated)} at RabbitMQ do not match their rights"
        yield problem, "for each: flowctl user update NAME"


def list_accounts(control: Control) -> list[Account]:
    """Return all accounts."""
    return list(control.store.accounts.list_accounts())


def current(control: Control) -> Account | None:
    """Return the account that the database server authenticated.

    Returns None for the owner and for other roles.
    """
    return control.store.accounts.current()


def current_if_known(control: Control) -> Account | None:
    """Return the same as `current`; for a user without an account, query the database only once."""
    return current(control) if control.store.accounts.cached else None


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
    logged_in = control.store.accounts.current()
    if (
        logged_in is not None
        and logged_in.role is not Role.API
        and not logged_in.may(Right.ADMINISTER)
    ):
        raise Denied(
            f"account {logged_in.name} ({logged_in.role}) cannot check the logins of others",
            remedy="use an account with the role api",
        )


def context_of(control: Control, account: Account, password: str) -> Context:
    """Return the context with which an account uses this cluster."""
    settings = control.settings
    # Moving messages needs their content, so the scheduler does it for those who may not see that.
    is_direct = is_unlimited(account) and (account.role in DAEMONS or not account.hides_payloads)
    options: dict[str, str] = {}
    if not is_direct:
        options["exchange"] = "socket" if account.role is Role.CALLER else "network"
    return Context(
        name=settings.context if settings.context != DEFAULT else account.name,
        state=with_login(settings.state, account.name, password),
        broker=with_login(settings.broker, account.name, password, **options),
        network=environments.only_network(account.networks),
        production=settings.production,
    )


def _users(control: Control, management: str) -> RabbitAccounts:
    """Return the accounts at RabbitMQ, after checking that they can be changed.

    Raises:
        Refused: the state or the broker is a file.
    """
    control.may_write()
    logged_in = control.store.accounts.current()
    if logged_in is not None and not logged_in.may(Right.ADMINISTER):  # that of a daemon
        raise Denied(
            f"account {logged_in.name} may not manage accounts", remedy="ask an administrator"
        )
    if not control.settings.shared:
        raise Refused(
            "accounts need Postgres and RabbitMQ: the only account of a SQLite file is its owner",
            remedy=(
                "move the cluster: flowctl backup FILE, "
                "then flowctl recover FILE with the URLs of both servers"
            ),
        )

    users = RabbitAccounts(control.settings.broker, management)
    users.check()
    return users


def _check(control: Control, account: Account) -> None:
    """Check that the networks of an account exist, and that its role supports its limits."""
    callers.check_limits(control, account.networks)
    if account.networks and account.role in DAEMONS:
        raise InvalidInput(
            f"an account with the role {account.role} cannot be limited to networks",
            remedy="omit --network",
        )
    if Right.DEVELOP in account.rights and Right.OPERATE not in account.rights:
        raise InvalidInput(
            'the right "develop" needs "operate": whoever changes an app can also stop it',
            remedy="add --grant operate, or --revoke develop",
        )
    if account.role in LIMITED and (account.granted or account.hides_payloads):
        raise InvalidInput(
            f"the role {account.role} cannot be combined with --grant or --payloads hidden",
            remedy="use a second account; in `user update`, add --revoke or --payloads visible",
        )


def _change(
    control: Control,
    users: RabbitAccounts,
    account: Account,
    password: str,
    write: Callable[[], None],
) -> None:
    """Change an account in the database by `write`, then its user at RabbitMQ.

    An empty `password` keeps the present one.
    """
    saved: list[SavedUser | None] = []

    def work() -> None:
        write()
        saved.append(users.save(account.name))
        users.put(account, password)

    try:
        control.store.accounts.run_locked(work)
    except BaseException:
        if saved:
            with suppress(Unavailable):
                users.restore(account.name, saved[0])
        raise


def _record_in_history(control: Control, action: str, name: str, result: str) -> None:
    change_log.note(control, action, f"flowctl user {action} {name}", (f"user/{name}",), result)
