"""The accounts of hosts: each daemon of an installed host has one, with the rights of its role.

Whoever breaks into a daemon can read its URLs, so these must not be those of the owner of the
tables. Only a host stores the passwords of its accounts.
"""

import re
import threading
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from hashlib import sha256

from flowctl.base.config import passwords
from flowctl.base.config.addresses import with_login
from flowctl.errors import Conflict, Denied, FlowError, Unavailable
from flowctl.features.hosts.rules.host_install import DaemonUrls, HostConfig
from flowctl.model.cluster.access import Role
from flowctl.services.control import Control
from flowctl.state.accounts.accounts import LONGEST_NAME
lazy from flowctl.features.hosts.services import host_logins
lazy from flowctl.services.access import accounts

ROLES = {"agentd": Role.AGENT, "schedulerd": Role.SCHEDULER, "api": Role.API}
"""The role of each daemon."""
_changing = threading.Lock()
"""The hosts of one command take turns here, because the lock of the database has a time limit."""


def name_of(database: str, host: str, role: Role) -> str:
    """Return the name of an account; that of the database separates clusters on the same servers.

    >>> name_of("flowctl", "h1", Role.AGENT), name_of("flowctl", "h1.example.org", Role.API)
    ('flowctl-h1-agent', 'flowctl-h1_example_org-api')
    """
    name = re.sub(r"[^A-Za-z0-9_-]", "_", f"{database}-{host}")
    if not name[0].isalpha() or name.startswith("pg_"):  # Postgres reserves these
        name = f"db-{name}"
    room = LONGEST_NAME - len(f"-{Role.SCHEDULER}")
    if len(name) > room:
        digest = sha256(name.encode()).hexdigest()[:8]
        name = f"{name[: room - len(digest)]}{digest}"
    return f"{name}-{role}"


def existing(control: Control, host: str) -> dict[str, str]:
    """Return the names of the accounts that the cluster has for a host, by daemon."""
    roles = {account.name: account.role for account in control.store.accounts.list_accounts()}
    if not roles:
        return {}
    database = control.store.accounts.database_name()
    names = {program: name_of(database, host, role) for program, role in ROLES.items()}
    return {program: name for program, name in names.items() if roles.get(name) is ROLES[program]}


def provide(
    control: Control,
    host: str,
    programs: Iterable[str],
    config: HostConfig,
    present: HostConfig | None,
) -> dict[str, DaemonUrls]:
    """Return the URLs of a configuration with a working account for each of these daemons.

    Accounts keep the passwords that the host has in its `present` configuration, if the servers
    accept them. Otherwise they get new ones.

    Raises:
        FlowError: the servers do not allow accounts, or do not answer.
    """
    database = control.store.accounts.database_name()
    provided = {}
    for program in programs:
        name = name_of(database, host, ROLES[program])
        urls = present.accounts.get(program) if present else None
        if urls is None or not _can_log_in(control, name, urls):
            # Before the lock, or each host would wait in turn for an API that does not answer.
            accounts.check_changeable(control)
            with _changing:
                urls = _set_up(control, name, ROLES[program])
        provided[program] = _with_account(config.urls, name, urls)
    return provided


def allow_monitoring(control: Control) -> None:
    """Let the schedulers read the state of RabbitMQ's nodes, for the alert about their disks.

    That shows the connections of all applications, so it is only for servers of flowctl.
    """
    with suppress(Unavailable):  # the next installation does it
        for account in control.store.accounts.list_accounts():
            if account.role is Role.SCHEDULER:
                accounts.allow_monitoring(control, account.name)


def delete(
    control: Control, host: str, *, report: Callable[[str], None], kept: Collection[str] = ()
) -> None:
    """Delete the accounts of a host, except those of the daemons in `kept`; report what remains."""
    names = [name for program, name in existing(control, host).items() if program not in kept]
    for name in names:
        try:
            with _changing:
                accounts.delete(control, name, accounts.configured_management())
        except FlowError as error:
            report(f"warning: account {name} can still log in: {error.message}")
            report(f"try: flowctl user delete {name}")


def _with_account(addresses: DaemonUrls, name: str, secrets: DaemonUrls) -> DaemonUrls:
    """Return the `addresses` with the user `name`, and the passwords in `secrets`."""
    return DaemonUrls(
        state=with_login(addresses.state, name, passwords.password_of(secrets.state)),
        broker=with_login(addresses.broker, name, passwords.password_of(secrets.broker)),
    )


def _can_log_in(control: Control, name: str, urls: DaemonUrls) -> bool:
    if control.store.accounts.find(name) is None:
        return False
    here = DaemonUrls(state=control.settings.state, broker=control.settings.broker)
    try:
        for url in _with_account(here, name, urls).both:
            host_logins.log_in(url)
    except Denied:
        return False
    return True


def _set_up(control: Control, name: str, role: Role) -> DaemonUrls:
    """Create an account, or give it a new password."""
    management = accounts.configured_management()
    account = control.store.accounts.find(name)
    if account is None:
        context = accounts.add(control, accounts.new(control, name, role), management)
    elif account.role is role:
        context = accounts.renew_password(control, name, management)
    else:
        raise Conflict(
            f"account {name} has the role {account.role} instead of {role}",
            remedy=f"flowctl user delete {name}",
        )
    return DaemonUrls(state=context.state, broker=context.broker)
