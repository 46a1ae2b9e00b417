"""Changes the passwords with which the daemons log in to Postgres and RabbitMQ, while they run.

Both servers keep open connections when a password changes, so only new connections matter:

1. All hosts and both servers are checked.
2. This machine, then each host, stores the new passwords beside the present ones. Processes try
   both.
3. The servers get the new passwords.
4. Each host, then this machine, keeps only the new ones.

The accounts that `host install` has made change together with the owner of the tables. Only their
hosts store their passwords, so each run chooses new ones.

So after any step, every process has a password that its server accepts. The next run finds the
passwords of an interrupted one on this machine, and repeats all steps with them.

`base.config.passwords` stores the passwords of each login, such as `amqp://me@mq:5672`. A login has
several passwords only while a change is incomplete.
"""

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from socket import gethostname
from urllib.parse import urlsplit

import msgspec

from flowctl.base import failpoints
from flowctl.base.config import passwords, toml_source
from flowctl.base.config.addresses import with_login
from flowctl.base.config.credentials import SERVERS, read_secret
from flowctl.base.config.settings import Settings, known_contexts
from flowctl.base.system import file_locks
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import BrokerDenied, Conflict, Denied, FlowError, Refused, StateDenied
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_access import connect
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.host_logins import (
    PasswordAnswer,
    PasswordRequest,
    PasswordStep,
)
from flowctl.model.cluster.access import DAEMONS, Right, Role
from flowctl.services.control import Control
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import host_accounts, host_install, host_logins
lazy from flowctl.services import change_log
lazy from flowctl.services.access import accounts, contexts
lazy from flowctl.services.daemons import local_daemons
lazy from flowctl.state.store import open_store

READY, UNUSED, CHANGED = "ready", "not used", "changed"
"""Outcomes on a host, besides `failed`."""


def check_complete(settings: Settings) -> None:
    """Check that the URLs of the settings can be copied to hosts.

    Raises:
        Refused: their passwords may have been replaced on the servers.
    """
    urls = (settings.state, settings.broker)
    if any(len(passwords.read_passwords(settings.paths.passwords, url)) > 1 for url in urls):
        raise Refused("a change of passwords was interrupted", remedy="flowctl host passwd")


class PasswordChange:
    """New passwords for the users in the URLs of the settings, or for an account of daemons."""

    def __init__(
        self,
        control: Control,
        report: Callable[[str, str], None],
        *,
        account: str = "",
        management: str = "",
    ) -> None:
        """`management` is the URL of RabbitMQ's management API, if it is not the default one."""
        self._control = control
        self._report = report
        self._management = management

        settings = control.settings
        self._file = settings.paths.passwords
        configured = {"state": settings.state, "broker": settings.broker}

        self._account = "" if account == passwords.user_of(settings.state) else account
        """The account of daemons whose passwords change; empty for the users of the settings."""
        self.urls = {
            name: with_login(url, account, "") if self._account else url
            for name, url in configured.items()
            if settings.shared and (self._account or _has_password(url))
        }
        """The URLs whose passwords change, by setting; after `run`, with the new ones."""

        self._host_accounts: dict[str, dict[str, str]] = {}
        """For each checked host, the new password of each of its accounts."""
        self._was_interrupted = False
        self.is_changed = False
        """Whether the servers have new passwords."""

    @property
    def logins(self) -> list[str]:
        """The users and their servers, without passwords."""
        return [passwords.login_of(url) for url in self.urls.values()]

    @property
    def description(self) -> str:
        """Whose passwords change, in words."""
        count = sum(map(len, self._host_accounts.values()))
        of_hosts = [f"{plural(count, 'account')} of hosts"] if count else []
        return " and ".join([*self.logins, *of_hosts])

    @property
    def is_interrupted(self) -> bool:
        """Whether an earlier run has chosen passwords, and did not end."""
        return any(len(passwords.read_passwords(self._file, url)) > 1 for url in self.urls.values())

    def check(self, hosts: Sequence[HostAddress]) -> list[HostOutcome]:
        """Check the servers and return the state of each host; nothing is changed.

        Raises:
            Refused: there is no password to change.
            Denied: this user may not change it.
            Unavailable: a server does not answer.
        """
        if not self.urls:
            raise Refused(
                "there is no password to change: the URLs name no servers with a "
                "user and a password",
                remedy="flowctl config view",
            )

        if self._account:
            self._check_account()
        if "broker" in self.urls:
            self._broker_users().tags_of(passwords.user_of(self.urls["broker"]))

        if not self._account and self._control.store.accounts.current() is None:
            for host in hosts:
                names = host_accounts.existing(self._control, host.agent_name).values()
                self._host_accounts[host.name] = {name: secrets.token_urlsafe(24) for name in names}

        return self._on_hosts(hosts, PasswordStep.CHECK, dict.fromkeys(self.urls, ""))

    def check_all_reached(self, outcomes: Sequence[HostOutcome]) -> None:
        """Check that the new passwords will reach all known daemons that use the present ones.

        Raises:
            Refused: they will not.
        """
        if failed := [outcome.host for outcome in outcomes if outcome.error]:
            raise Refused(
                f"{first_of(failed)} cannot receive new passwords; "
                "those of the servers are not changed",
                remedy="repair the hosts and try again, or lock them out with --force",
            )

        reached = {outcome.agent for outcome in outcomes if outcome.done != UNUSED}
        local = self._local_daemons()
        if not reached and not local:
            raise Refused(
                f"no host and no daemon of `flowctl up` uses {' or '.join(self.logins)}",
                remedy="name the hosts, or the account of their daemons with --account",
            )

        unreached = {name for name, host in self._daemons() if host not in reached}
        if others := sorted(unreached - local):
            raise Refused(
                f"{first_of(others)} would not get new passwords: not on one of these hosts",
                remedy="name all hosts, remove old agents with `flowctl agent rm`, or use --force",
            )

        if other := self._other_installation():
            raise Refused(
                f"the same user also serves {other}, whose programs would be locked out",
                remedy="give each installation separate users, or use --force",
            )

        # Its own copy of a SCRAM verifier would be invalid even after the old password is set
        # again.
        if "state" in self.urls and self._control.store.connections.is_pooled():
            raise Refused(
                "all hosts are ready, but a pooler with its own list of passwords "
                "would lock them out",
                remedy="if it looks them up in Postgres (auth_query), use --force",
            )

    def run(
        self, hosts: Sequence[HostAddress], checked: Sequence[HostOutcome], *, force: bool
    ) -> list[HostOutcome]:
        """Change the passwords; with `force` also if hosts fail before the servers are changed.

        Raises:
            Conflict: another change is running on this machine.
            FlowError: a server did not take its password; all processes can still log in.
        """
        self._control.refuse_readonly()
        outcomes = {outcome.host: outcome for outcome in checked}

        with self._exclusive_lock():
            self._was_interrupted = self.is_interrupted
            new = {name: self._choose(url) for name, url in self.urls.items()}

            # Also to hosts that failed the check: some of their processes may be able to use them.
            users = [host for host in hosts if outcomes[host.name].done != UNUSED]
            offered = self._on_hosts(users, PasswordStep.OFFER, new)
            outcomes |= {
                outcome.host: outcome for outcome in offered if not outcomes[outcome.host].error
            }
            if not force and any(outcome.error for outcome in outcomes.values()):
                self._withdraw()
                return list(outcomes.values())

            failpoints.reach("passwords.offered")
            self._change_servers(new)
            failpoints.reach("passwords.changed")

            ready = [
                host for host, outcome in zip(users, offered, strict=True) if not outcome.error
            ]
            finished = self._on_hosts(ready, PasswordStep.FINISH, new)
            outcomes |= {
                outcome.host: outcome for outcome in finished if not outcomes[outcome.host].error
            }
            self._keep(new)

        return list(outcomes.values())

    def disconnect(self) -> None:
        """Close all connections of the users whose passwords were changed; daemons reconnect."""
        of_hosts = [name for names in self._host_accounts.values() for name in names]
        user = {name: [passwords.user_of(url)] for name, url in self.urls.items()}
        for name in (*user.get("state", ()), *of_hosts):
            self._control.store.accounts.disconnect(name)
        for name in (*user.get("broker", ()), *of_hosts):
            self._broker_users().disconnect(name)

    def _check_account(self) -> None:
        account = self._control.store.accounts.current()
        if account is not None and not account.may(Right.ADMINISTER):
            raise Denied(
                f"account {account.name} may not manage accounts", remedy="ask an administrator"
            )
        if accounts.find(self._control, self._account).role not in DAEMONS:
            raise Refused(
                f"{self._account} is not an account of daemons",
                remedy=f"flowctl user passwd {self._account}",
            )
        accounts.check_managed(self._control, self._account)
        self._broker_users().save(self._account)  # refuses the user of another installation

    def _other_installation(self) -> str:
        """Return another database or virtual host that the users of the URLs serve; else empty."""
        if self._account:
            return ""
        if "state" in self.urls and (databases := self._control.store.accounts.other_databases()):
            return f"database {first_of(databases)}"
        user = passwords.user_of(self.urls.get("broker", ""))
        host = user and self._broker_users().other_installation(user)
        return host and f"virtual host {host}"

    def _local_daemons(self) -> set[str]:
        """Return the daemons of `flowctl up` with these logins: they read the local passwords."""
        if self._account:
            return set()  # its passwords are not kept here
        return {
            f"agent {member.name}" if member.program == "agentd" else f"scheduler {gethostname()}"
            for member in local_daemons.alive(self._control.settings.paths)
            if set(self.logins) <= set(member.logins)
        }

    def _daemons(self) -> Iterator[tuple[str, str]]:
        """Yield the daemons that may use the logins, with their hosts; no standby schedulers."""
        store = self._control.store
        # An empty `account` is the owner of the tables, whose login daemons without an account use.
        account = self._account or store.accounts.current_name
        bound = store.accounts.hosts()
        agents = store.fleet.agents()

        # These change with the owner's login, and so count as that.
        of_hosts = {
            name
            for agent in (() if account else agents)
            for name in host_accounts.existing(self._control, agent.name).values()
        }
        for agent in agents:
            used = {name for name, host in bound if host == agent.name} - of_hosts
            if account in used if account else not used:
                yield f"agent {agent.name}", agent.name

        lease = store.scheduling.lease()
        scheduler_accounts = {
            user.name for user in store.accounts.list_accounts() if user.role is Role.SCHEDULER
        } - of_hosts
        is_user = scheduler_accounts == {account} if account else not scheduler_accounts
        if is_user and lease and lease.expires_at > self._control.clock.now():
            name = lease.holder.partition("#")[0]
            yield f"scheduler {name}", name

    @contextmanager
    def _exclusive_lock(self) -> Iterator[None]:
        self._control.settings.paths.make()
        with self._file.with_suffix(".lock").open("w") as lock:
            if not file_locks.try_lock(lock.fileno()):
                raise Conflict(
                    "another `flowctl host passwd` is running", remedy="wait until it ends"
                )
            yield

    def _choose(self, url: str) -> str:
        """Return the new password of a URL, after it is on disk."""
        known = passwords.read_passwords(self._file, url)
        password = known[-1] if len(known) > 1 else secrets.token_urlsafe(24)
        passwords.add(self._file, url, password)
        return password

    def _withdraw(self) -> None:
        """Forget the new passwords, unless an earlier run may have given them to a server."""
        if not self._was_interrupted:
            self._keep({name: passwords.password_of(url) for name, url in self.urls.items()})

    def _keep(self, chosen: Mapping[str, str]) -> None:
        for name, url in self.urls.items():
            if self._account:
                passwords.forget(self._file, url)
            else:
                passwords.replace(self._file, url, chosen[name])
            self.urls[name] = passwords.with_password(url, chosen[name])

    def _on_hosts(
        self, hosts: Sequence[HostAddress], step: PasswordStep, new: Mapping[str, str]
    ) -> list[HostOutcome]:
        logins = {passwords.login_of(self.urls[name]): text for name, text in new.items()}
        settings = self._control.settings

        def on_host(host: HostAddress) -> HostOutcome:
            of_host = {
                passwords.login_of(with_login(url, name, "")): password
                for name, password in self._host_accounts.get(host.name, {}).items()
                for url in (settings.state, settings.broker)
            }
            return self._on_host(PasswordRequest(step=step, logins=logins | of_host), host)

        return host_install.on_each(hosts, on_host, self._report)

    def _on_host(self, request: PasswordRequest, host: HostAddress) -> HostOutcome:
        with connect(host, partial(self._report, host.name)) as shell:
            facts = host_install.require_installed(shell, host)
            command = [f"{facts.path}/{plans.CURRENT}/bin/flowctl", "resident", "passwd"]

            try:
                text = shell.run_with_secrets(command, msgspec.json.encode(request))
            except Refused as error:
                if "passwd" not in error.message or "command" not in error.message:
                    raise
                raise Refused(
                    "its version of flowctl cannot receive new passwords",
                    remedy=f"flowctl host upgrade {host.address}",
                ) from error

        answer = plans.answer(text, PasswordAnswer)
        done = CHANGED if request.step is PasswordStep.FINISH else READY
        return HostOutcome(host.name, done if answer.is_used else UNUSED, agent=answer.agent)

    def _change_servers(self, new: Mapping[str, str]) -> None:
        if "state" in new:
            self._change_database(new["state"])
        failpoints.reach("passwords.database")

        user = passwords.user_of(self.urls.get("state") or self.urls["broker"])
        try:
            if "broker" in new:
                name = passwords.user_of(self.urls["broker"])
                self._broker_users().set_password(name, new["broker"])
            self._change_host_accounts()
        except FlowError as error:
            raise Refused(
                f"the change is incomplete, but nothing is locked out: {error.message}",
                remedy="run this command again",
            ) from error

        self.is_changed = True
        result = f"new passwords for {self.description}"
        change_log.note(self._control, "passwd", "flowctl host passwd", (f"user/{user}",), result)

    def _change_host_accounts(self) -> None:
        for of_host in self._host_accounts.values():
            for name, password in of_host.items():
                self._control.store.accounts.set_password_in_use(name, password)
                self._broker_users().set_password(name, password)

    def _change_database(self, password: str) -> None:
        if self._account:
            self._control.store.accounts.set_password_in_use(self._account, password)
            return
        url = self.urls["state"]
        # A new connection: it fails if another person has changed the password in the meantime.
        known = partial(passwords.read_passwords, self._file, url)
        with closing(open_store(url, passwords=known)) as store:
            store.accounts.set_own_password(password)
            try:
                host_logins.log_in(passwords.with_password(url, password))
            except StateDenied as error:
                store.accounts.set_own_password(passwords.password_of(url))
                self._withdraw()
                raise Refused(
                    "the database refuses the new password, so it has the old one again: "
                    f"{error.message}",
                    remedy="a pooler must look up passwords in Postgres (auth_query)",
                ) from error

    def _broker_users(self) -> RabbitAccounts:
        """Return the users of RabbitMQ; after an interruption it may have either password."""
        url = self._control.settings.broker
        address = urlsplit(self._management)
        if address.username == urlsplit(url).username:  # its password may be the replaced one
            address = address._replace(netloc=address.netloc.rpartition("@")[2])
        known = passwords.read_passwords(self._file, url)
        *earlier, last = [passwords.with_password(url, text) for text in known] or [url]
        for candidate in earlier:
            users = RabbitAccounts(candidate, address.geturl())
            try:
                users.check()
            except BrokerDenied:
                continue
            return users
        users = RabbitAccounts(last, address.geturl())
        users.check()
        return users


def _has_password(url: str) -> bool:
    return bool(passwords.login_of(url) and passwords.password_of(url))


def update_settings(settings: Settings, environ: Mapping[str, str]) -> Iterator[str]:
    """Write changed passwords into the files from which this user's URLs come; yield what was done.

    Where that is impossible, `flowctl.base.config.passwords` continues to replace the old ones.
    """
    renew = partial(passwords.renew_url, settings.paths.passwords)
    variables = {f"FLOWCTL_{name.upper()}" for name in SERVERS}
    values = [environ.get(name, "") for name in sorted(variables)]

    for config in dict.fromkeys((settings.paths.config, settings.config)):
        document = toml_source.read(config).document
        values += [str(document.get(name, "")) for name in SERVERS]
        values += [
            url
            for context in known_contexts(config).values()
            for url in (context.state, context.broker)
        ]
        yield from _update(config, partial(contexts.change_urls, config, renew))

    for file in dict.fromkeys(Path(value[1:]) for value in values if value.startswith("@")):
        yield from _update(file, partial(_change_url_file, file, renew))

    for name in sorted(variables):
        if renew(environ.get(name, "")) != environ.get(name, ""):
            yield (
                f"{name} contains the old password; "
                f"flowctl reads the new one from {settings.paths.passwords}"
            )


def _change_url_file(file: Path, renew: Callable[[str], str]) -> bool:
    url = read_secret(file)
    if renew(url) != url:
        host_logins.rewrite(file, f"{renew(url)}\n")
    return renew(url) != url


def _update(file: Path, change: Callable[[], bool]) -> Iterator[str]:
    try:
        if change():
            yield f"{file} updated"
    except OSError as error:
        yield f"{file} is not updated: {error.strerror}"
    except FlowError as error:
        yield f"{file} is not updated: {error.message}"
