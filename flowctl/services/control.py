"""`Control` combines what every service needs: settings, store, broker and clock.

The broker connection is opened at its first use, as many commands only read the state. Interfaces
and daemons get a `Control` from `open_control`. Interfaces only pass it to services, and never use
its store or broker: tests/house/test_interfaces.py checks this.

Two things can limit a user: a token of the HTTP API, which only this process checks, and an
account at Postgres and RabbitMQ, which these servers enforce too. The `may_...` methods check
both, and raise `Denied` instead of returning False.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, NoReturn, cast
lazy import socket

from msgspec import structs

from flowctl.base.clock import Clock, ClusterClock, SystemClock
from flowctl.base.config import passwords
from flowctl.base.config.settings import Settings
from flowctl.base.config.ssh_addresses import only_commands
from flowctl.base.forking import Lock, ProcessBound, notice
from flowctl.base.system import users
from flowctl.errors import Denied, FlowError, StateUnavailable
from flowctl.model.addresses import address_of
from flowctl.model.cluster.access import DAEMONS, Account, Right, Role, Token
from flowctl.model.cluster.journal import Author
from flowctl.model.ids import new_id
from flowctl.model.networks.commit import Checkout
lazy from flowctl.base.text import environments
lazy from flowctl.broker.connect import open_broker
lazy from flowctl.broker.network_scope import ScopedBroker
lazy from flowctl.broker.rabbit.address import is_by_network
lazy from flowctl.services import priority_broker, refused_messages, requested_queues
lazy from flowctl.state.store import open_store

if TYPE_CHECKING:
    from flowctl.broker.base import Broker
    from flowctl.state.store import Store


_PASSWORD = re.compile(r"(://[^/\s:@]+:)[^/\s@]+@")
_TIMERS = 20
"""The schema version since which delayed messages wait in the database, not in the broker."""
_FIRST_MIGRATION = 5.0
"""Seconds in which a new database reaches that version; a slower one is taken for an old one."""


class LazyBroker(ProcessBound):
    """A broker that is opened at its first use in a process and closed once."""

    def __init__(self, opener: Callable[[], Broker]) -> None:
        super().__init__()
        self._opener = opener
        self._broker: Broker | None = None
        self._lock = Lock()

    def enter(self) -> Broker:
        """Return the broker, opened if this is the first time."""
        notice()
        if (opened := self._broker) is not None:
            return opened
        with self._lock:
            if self._broker is None:
                self._broker = self._opener()
            return self._broker

    def close(self) -> None:
        """Close the broker if it was opened."""
        with self._lock:
            broker = self._broker
            self._broker = None
        if broker is not None:
            broker.close()

    def in_child(self) -> None:
        """Forget the broker of the parent: the threads that serve it do not exist here."""
        self._broker = None


@dataclass(frozen=True, repr=False, eq=False)
class Control:
    """The four things that every service needs."""

    settings: Settings
    store: Store
    lazy_broker: LazyBroker
    clock: Clock = field(default_factory=SystemClock)
    author: Author | None = None
    """The author of changes; daemons have none, and their changes are not in the history."""
    token: Token | None = None
    """Limits what this control reads and changes.

    If it is None, only the accounts at the servers limit it.
    """
    is_remote: bool = False
    """Whether the user is on another machine, and must not use this one's programs and keys."""
    environment: str = ""
    """The environment that it is limited to, and in which it resolves names; empty for none."""
    originals: tuple[str, ...] = ()
    """The networks of production, if it is limited to them."""

    @property
    def who(self) -> str:
        """The user whose changes are recorded: the account at the database server, or `user@host`.

        Empty for daemons.
        """
        if self.author is None or self.token is not None:
            return self.author.who if self.author else ""
        return self.store.accounts.current_name or self.author.who

    @property
    def is_application(self) -> bool:
        """Whether the user has that role, and lacks the right to delete records directly."""
        if self.token is not None:
            return self.token.role is Role.APPLICATION
        account = self.store.accounts.cached
        return bool(
            account and account.role is Role.APPLICATION and Right.OPERATE not in account.rights
        )

    def has_accounts(self) -> bool:
        """Return whether the database server limits some users; also if it does not respond."""
        try:
            return bool(self.store.accounts.list_accounts())
        except StateUnavailable:
            return True

    @property
    def networks(self) -> tuple[str, ...]:
        """The limits of the token within the environment; empty means all networks."""
        limits = self.token.networks if self.token else self.originals
        return environments.narrowed(limits, self.environment)

    def visible_names(self) -> tuple[str, ...]:
        """Return `networks` for `covers`, without production that is named like the environment."""
        marked = self.store.environments.last_marked() if self.environment else ()
        return (*self.networks, *(environments.EXCEPT + name for name in marked))

    def in_environment(self, name: str | None = None) -> Control:
        """Return this control for an environment, by default that of its settings.

        It finds and changes only the networks of that environment. Interfaces call this, and
        daemons never do.
        """
        name = self.settings.environment_name if name is None else name
        if not name:
            return self
        limited = replace(self, environment=name)
        store = self.store.limit_to(limited.networks, hides_logins=self.token is not None)
        return replace(limited, store=store)

    def without_copies(self) -> Control:
        """Return this control for the networks that production has or had; it finds no new one."""
        known = self.store.erasure.known_networks() - {""}
        originals = tuple(sorted(name for name in known if not self.store.environments.of(name)))
        if len(originals) == len(known):
            return self
        originals = originals or ("~",)  # no limits would mean all networks
        store = self.store.limit_to(originals, hides_logins=False)
        return replace(self, originals=originals, store=store)

    def limit_to(self, token: Token) -> Control:
        """Return this control with the rights and networks of a token."""
        if not token.networks:
            return replace(self, token=token)
        limits = environments.narrowed(token.networks, self.environment)
        selected = self.settings.network
        selected = selected if environments.covers(limits, selected) else ""
        settings = replace(self.settings, network=environments.only_network(limits) or selected)
        store = self.store.limit_to(limits)
        return replace(self, token=token, settings=settings, store=store)

    def for_user(self, interface: str, command: str = "") -> Control:
        """Return this control for one command of a user, whose changes the history records."""
        batch = new_id() if command else ""
        who = self.token.author if self.token else current_user()
        author = Author(
            who=who, interface=interface, command=_PASSWORD.sub(r"\1***@", command), batch=batch
        )
        return replace(self, author=author)

    def with_comment(self, comment: str) -> Control:
        """Return this control for changes with a comment."""
        if self.author is None:
            return self
        return replace(self, author=structs.replace(self.author, comment=comment))

    def with_checkout(self, checkout: Checkout | None) -> Control:
        """Return this control for a change of a recipe whose files have this git commit."""
        if self.author is None:
            return self
        return replace(self, author=structs.replace(self.author, checkout=checkout))

    @property
    def broker(self) -> Broker:
        """The broker, opened at the first use."""
        if not self.networks:
            return self.lazy_broker.enter()

        return cast("Broker", ScopedBroker(self.lazy_broker.enter(), self.visible_names()))

    def limits(self) -> tuple[str, ...]:
        """Return the limits of the token or account within the environment; empty means all."""
        own = (self.token and self.token.networks) or self.store.accounts.limits()
        return environments.narrowed(own, self.environment)

    def may_write(self, right: Right = Right.ADMINISTER, *networks: str) -> None:
        """Check that the user may make a change that needs a right in these networks, or in all.

        Raises:
            Denied: this is read-only mode, or the token or account lacks the right.
        """
        self.refuse_readonly()
        self._check_right(right, networks or ("",))

    def may_send(self, network: str, socket: str) -> None:
        """Check that the user may call a socket; raises as `may_write` does."""
        self._check_environment([network])
        try:
            self.may_write(Right.SEND, network)
        except Denied:
            self.refuse_readonly()
            accounts = self.store.accounts
            name = address_of(network, socket)
            # No query for each message: the broker refuses those of a caller that has lost the
            # socket.
            account = accounts.cached
            if account and name not in account.sockets:
                account = accounts.current()
            if not (account and name in account.sockets):
                raise

    def may_read_all_networks(self) -> None:
        """Raise `Denied` if the token or account is limited to networks."""
        self._check_login(Right.READ, ("",))

    def may_read_messages(self, *networks: str) -> None:
        """Check that the user may read the messages in queues of these networks, or of all.

        Raises:
            Denied: the token or account lacks the right to operate, or its payloads are hidden.
        """
        self._check_right(Right.OPERATE, networks or ("",))
        account = self.store.accounts.cached and self.store.accounts.current()
        if account and account.hides_payloads and account.role not in DAEMONS:
            raise Denied(
                f"{account.name} may not read messages",
                remedy=(
                    "an administrator can allow it: "
                    f"flowctl user update {account.name} --payloads visible"
                ),
            )

    def _check_environment(self, networks: Sequence[str]) -> None:
        for network in networks if self.environment else ():
            if (other := environments.environment_in_name(network)) != self.environment:
                raise Denied(
                    f"environment {self.environment} is selected, but this concerns "
                    f"{network or 'the whole cluster'}",
                    remedy=f"add --environment {other or environments.PRODUCTION}",
                )

    def _check_right(self, right: Right, networks: Sequence[str]) -> None:
        self._check_environment(networks)
        # No query for each message: the store of an environment finds no socket of production.
        for network in networks if self.environment and right is not Right.SEND else ():
            self.store.environments.check_free(network)
        self._check_login(right, networks)

    def _check_login(self, right: Right, networks: Sequence[str]) -> None:
        for network in networks:
            if self.token is not None and not self.token.may(right, network):
                raise Denied(
                    f"token {self.token.name} ({self.token.role}) has no right to "
                    f"{right} {_in_network(network)}",
                    remedy="use a token with another role or other networks",
                )
        self._check_own_account(right, networks)

    def _check_own_account(self, right: Right, networks: Sequence[str]) -> None:
        try:
            account = self.store.accounts.cached
        except StateUnavailable:
            if right is Right.SEND:  # needs only the broker, which checks it, too
                return
            raise
        # Only the servers limit daemons: their roles include more than these rights.
        if account is None or account.role in DAEMONS:
            return
        self.refuse_caller()
        # No query for each message: the broker refuses those of an account that has lost the right.
        if right is Right.SEND and all(account.may(right, network) for network in networks):
            return
        if account := self.store.accounts.current():
            for network in networks:
                _check_account(account, right, network)

    def refuse_caller(self) -> None:
        """Raise `Denied` for a caller, whom the database would refuse without naming its role."""
        account = self.store.accounts.cached
        if account and account.role is Role.CALLER:
            raise Denied(
                f"{account.name} may only call {', '.join(account.sockets)}",
                remedy="an administrator can allow all that an App does: "
                f"flowctl user update {account.name} --role application",
            )

    def refuse_readonly(self) -> None:
        """Raise `Denied` in read-only mode."""
        if self.settings.readonly:
            origin = self.settings.origin.get("readonly", "")
            by = f" (set by {origin})" if origin not in ("", "default") else ""
            raise Denied(
                f"flowctl is read-only{by}", remedy="use a context or host that allows changes"
            )


def _check_account(account: Account, right: Right, network: str) -> None:
    name = account.name
    if right not in account.rights:
        raise Denied(
            f'{name} lacks the right "{right}"',
            remedy=f"an administrator can grant it: flowctl user update {name} --grant {right}",
        )
    if not account.may(right, network):
        raise Denied(
            f'{name} lacks the right "{right}" {_in_network(network)}: '
            f"it is limited to {', '.join(account.networks)}",
            remedy=(
                "name one of these with --network, or use an account that is not limited to them"
            ),
        )


def _in_network(network: str) -> str:
    return f"in network {network}" if network else "in all networks"


def check_servers(control: Control) -> None:
    """Check that the database and the broker respond, and accept the user."""
    control.store.revision()
    control.broker.check()


def connect_broker(control: Control) -> None:
    """Open the connection to the broker now instead of at its first use."""
    control.broker.block_reason()


def current_revision(control: Control) -> int:
    """Return a number that grows with each change of the desired state."""
    return control.store.revision()


def current_user() -> str:
    """Return `user@host` of this process."""
    account = users.own_account()
    user = account.name if account else users.own_id()
    return f"{user}@{socket.gethostname()}"


@contextmanager
def open_control(
    settings: Settings,
    *,
    name: str = "",
    clock: Clock | None = None,
    connect_timeout: float = 15.0,
    worker_of: str = "",
) -> Iterator[Control]:
    """Open the store and (lazily) the broker for a `with` block.

    `name` identifies the connection at the broker.

    A broker that cannot be reached is an error after `connect_timeout` seconds. A worker names its
    agent in `worker_of`, and shares connections to Postgres with the other workers of that agent.
    """
    if settings.ssh:
        raise only_commands(settings.state)
    clock = clock or ClusterClock()
    newer = partial(passwords.read_passwords, settings.paths.passwords, settings.state)
    shared = settings.paths.run / f"agentd-{worker_of}.connections" if worker_of else None
    store = open_store(settings.state, clock=clock, passwords=newer, shared=shared)
    lazy_broker = LazyBroker(lambda: _open_broker(settings, name, connect_timeout, store, clock))
    try:
        yield Control(settings, store, lazy_broker, clock)
    finally:
        lazy_broker.close()
        store.close()


def without_cluster(settings: Settings) -> Control:
    """Return the control of an SSH client: only functions that are marked `on_host` can use it."""

    class NoStore:
        def __getattr__(self, _name: str) -> NoReturn:
            refuse()

    def refuse() -> NoReturn:
        raise only_commands(settings.state)

    return Control(settings, cast("Store", NoStore()), LazyBroker(refuse))


def _open_broker(
    settings: Settings, name: str, connect_timeout: float, store: Store, clock: Clock
) -> Broker:
    newer = partial(passwords.read_passwords, settings.paths.passwords, settings.broker)
    broker = open_broker(
        settings.broker,
        name=name,
        connect_timeout=connect_timeout,
        passwords=newer,
        is_ordered=partial(priority_broker.is_ordered, store),
        may_have_delayed=partial(_may_have_delayed, store),
        shrink=lambda sent, limit: refused_messages.with_stored_value(store, sent, limit),
    )
    has_switches = not settings.broker.startswith("embedded:")
    with_parts = priority_broker.PriorityBroker(broker, store, clock, has_switches=has_switches)
    broker = cast("Broker", with_parts)
    if settings.shared and is_by_network(settings.broker):
        return cast("Broker", requested_queues.RequestedQueues(broker, store, clock))
    return broker


def _may_have_delayed(store: Store) -> bool:
    """Return whether a release without timers may have used the cluster; True if unknown."""
    try:
        age = store.age_at(_TIMERS)
    except FlowError:
        return True
    return age is None or abs(age) > _FIRST_MIGRATION
