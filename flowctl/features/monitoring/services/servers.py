"""Finds the members of Postgres and RabbitMQ, and checks them all at once within a time limit.

The members are the hosts of a URL that lists several. Behind one address, they are the standbys
that the primary knows, and the nodes that the management API of RabbitMQ reports.
"""

import socket
import ssl
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from math import inf
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from msgspec import DecodeError, Struct
from msgspec.structs import replace

from flowctl.base.clock import SystemClock, within
from flowctl.base.config import passwords
from flowctl.base.config.addresses import nodes_of
from flowctl.errors import BrokerUnavailable, Denied, FlowError, StateMissing
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.servers import (
    ETCD,
    PATRONI,
    POSTGRES,
    SILENT,
    STANDBY,
    BrokerNode,
    Member,
    PostgresState,
    member_host,
)
from flowctl.services.control import Control, LazyBroker
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.features.monitoring.rules import members, server_findings
lazy from flowctl.services.queues import broker_policies, queues

QUICK = 1.5
THOROUGH = 4.0
"""Seconds in which a member must respond: while a user waits, and for `doctor` and alerts."""
_RECENT = 4.0
"""Seconds for which screens reuse a survey, which connects to all members."""
_POSTGRES_PORT = 5432
_AMQP_PORTS = {"amqp": 5672, "amqps": 5671}
_FAILOVER_PORTS = {PATRONI: 8008, ETCD: 2379}
_WORKING_REFUSALS = ("too many", "connection slots", "Hot standby mode is disabled")
"""Parts of the errors with which a server that works refuses a connection."""

_recent: WeakKeyDictionary[LazyBroker, tuple[float, tuple[Member, ...]]] = WeakKeyDictionary()
"""The time and the result of the last survey, by what all copies of a control share."""


class Survey(Struct, frozen=True, kw_only=True):
    """The servers at one moment."""

    members: tuple[Member, ...] = ()
    nodes: tuple[BrokerNode, ...] = ()
    """Those of RabbitMQ, if its management API has listed them."""
    management_error: FlowError | None = None
    """Why the management API has not listed the nodes of RabbitMQ, if it was requested to."""

    @property
    def is_management_silent(self) -> bool:
        """Whether the management API has not answered at all."""
        return self.management_error is not None and not isinstance(self.management_error, Denied)


def survey(
    control: Control, management: str | None, timeout: float, *, with_failover: bool = False
) -> Survey:
    """Return the members; those that take longer than `timeout` seconds count as missing.

    `management` is as for `doctor.examine`. `with_failover` includes Patroni and etcd if flowctl
    has installed them; firewalls often admit only the hosts of the servers to their ports.
    """
    probes = _Probes(timeout)
    finish_broker = _begin_broker(control, management, probes)
    database = _survey_database(control, probes, with_failover=with_failover)
    broker = finish_broker()
    listed = (*database, *broker.members)
    installed = {member.hostname for member in database if member.is_installed}
    listed = tuple(replace(member, is_installed=member.hostname in installed) for member in listed)
    return replace(broker, members=listed)


def quick_survey(control: Control, management: str | None) -> Survey:
    """Return the members for a user who waits; a member that may only be slow gets more time."""
    first = survey(control, management, QUICK)
    if server_findings.may_be_slow(first.members):
        return survey(control, management, THOROUGH)
    return first


def check_replicas(
    control: Control, nodes: Sequence[BrokerNode], management: str | None, timeout: float
) -> list[Finding]:
    """Return the queues of flowctl that lack a replica; none if they cannot be read in time."""
    if management is None or len(nodes) < 2:
        return []

    url = passwords.renew_url(control.settings.paths.passwords, control.settings.broker)
    try:
        replicas = RabbitAccounts(url, management, timeout).replicas()
        own = queues.model_queue_names(control)
    except FlowError, DecodeError:
        return []
    replicas = {queue: names for queue, names in replicas.items() if queue in own}
    return list(server_findings.of_replicas(replicas, [node.name for node in nodes]))


def recent_members(control: Control) -> tuple[Member, ...]:
    """Return the members for a screen that is read again and again."""
    surveyed_at, listed = _recent.get(control.lazy_broker, (-inf, ()))
    if control.clock.monotonic() - surveyed_at >= _RECENT:
        listed = quick_survey(control, None).members
        _recent[control.lazy_broker] = control.clock.monotonic(), listed
    return listed


class _Probes:
    """Runs requests in threads that do not delay the end of the process."""

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self._clock = SystemClock()

    def start[T](self, request: Callable[[], T], *, if_late: T) -> Callable[[], T]:
        """Start a request, and return the function that waits for its result."""
        outcome: Future[T] = Future()
        deadline = self._clock.monotonic() + self.timeout

        def run() -> None:
            try:
                with within(self.timeout):
                    outcome.set_result(request())
            except Exception as error:  # noqa: BLE001 - `wait` raises it
                outcome.set_exception(error)

        def wait() -> T:
            try:
                return outcome.result(max(0.0, deadline - self._clock.monotonic()))
            except TimeoutError:
                return if_late

        threading.Thread(target=run, name="member-probe", daemon=True).start()
        return wait

    def start_port(self, hostname: str, port: int, *, with_handshake: bool) -> Callable[[], bool]:
        """Start to find out whether a program serves a port."""
        return self.start(
            partial(_responds, hostname, port, self.timeout, with_handshake), if_late=False
        )


def _results[T](waits: Mapping[str, Callable[[], T]]) -> dict[str, T]:
    return {host: wait() for host, wait in waits.items()}


def _survey_database(control: Control, probes: _Probes, *, with_failover: bool) -> list[Member]:
    if not control.settings.state.startswith("postgres"):
        return []
    readers = {
        member_host(*server, _POSTGRES_PORT): read
        for server, read in control.store.replication.readers().items()
    }
    try:
        return _survey_postgres(control, readers, probes, with_failover=with_failover)
    except FlowError as error:  # some managed servers lack the functions of replication
        return [Member(service=POSTGRES, host=host, unchecked=error.message) for host in readers]


def _survey_postgres(
    control: Control,
    readers: Mapping[str, Callable[[], PostgresState]],
    probes: _Probes,
    *,
    with_failover: bool,
) -> list[Member]:
    replication = control.store.replication
    if len(readers) < 2:
        own = [Member(service=POSTGRES, host=host) for host in readers]
        return [*own, *members.of_replicas(replication.replicas())]

    primary = replication.state()
    answers = {
        host: probes.start(partial(_read_server, host, read), if_late=_silent(host))
        for host, read in readers.items()
    }
    hostnames = [Member(service=POSTGRES, host=host).hostname for host in readers]
    failover = {
        service: {name: probes.start_port(name, port, with_handshake=True) for name in hostnames}
        for service, port in _FAILOVER_PORTS.items()
        if with_failover and primary.is_installed
    }

    listed = members.of_postgres(primary, _results(answers))
    if not any(member.role == STANDBY or member.fault or member.unchecked for member in listed):
        listed += members.of_replicas(replication.replicas())  # the hosts are poolers or proxies
    for service, responses in failover.items():
        listed += members.of_ports(service, _results(responses))

    return [replace(member, is_installed=primary.is_installed) for member in listed]


def _read_server(host: str, read: Callable[[], PostgresState]) -> PostgresState | Member:
    try:
        return read()
    except FlowError as error:
        is_refused = any(words in error.message for words in _WORKING_REFUSALS)
        if is_refused or isinstance(error, Denied | StateMissing):
            return Member(service=POSTGRES, host=host, unchecked=error.message)
        return _silent(host)


def _silent(host: str) -> PostgresState | Member:
    return Member(service=POSTGRES, host=host, fault=SILENT)


def _begin_broker(
    control: Control, management: str | None, probes: _Probes
) -> Callable[[], Survey]:
    """Start the requests to RabbitMQ, and return the function that waits for them."""
    if not control.settings.broker.startswith("amqp"):
        return Survey
    urls = [urlsplit(node) for node in nodes_of(control.settings.broker)]
    responses: dict[str, Callable[[], bool]] = {}
    for url in urls:
        default_port = _AMQP_PORTS[url.scheme]
        hostname = url.hostname or "localhost"
        port = url.port or default_port
        # Other checks report the only node.
        responses[member_host(hostname, port, default_port)] = (
            probes.start_port(hostname, port, with_handshake=False)
            if len(urls) > 1
            else lambda: True
        )
    wait_for_nodes: Callable[[], list[BrokerNode] | FlowError] = list
    if management is not None and broker_policies.is_checkable(control, management):
        late = BrokerUnavailable("the management API of RabbitMQ does not answer")
        # Half of the time, so that a second host can answer if the first is silent.
        read = partial(_read_nodes, control, management, probes.timeout / 2)
        wait_for_nodes = probes.start(read, if_late=late)

    def finish() -> Survey:
        nodes = wait_for_nodes()
        if isinstance(nodes, FlowError):
            listed = members.of_broker(_results(responses), [])
            return Survey(members=tuple(listed), management_error=nodes)
        listed = members.of_broker(_results(responses), nodes)
        return Survey(members=tuple(listed), nodes=tuple(nodes))

    return finish


def _read_nodes(control: Control, management: str, timeout: float) -> list[BrokerNode] | FlowError:
    url = passwords.renew_url(control.settings.paths.passwords, control.settings.broker)
    try:
        return RabbitAccounts(url, management, timeout).nodes()
    except FlowError as error:
        return error
    except DecodeError:
        return BrokerUnavailable("the address of RabbitMQ's management API has another service")


def _responds(hostname: str, port: int, timeout: float, with_handshake: bool) -> bool:
    """Return whether a program serves a port; the system accepts connections also for a frozen one.

    No data are sent, so a certificate need not be verified. Patroni logs an error if a client
    leaves before the handshake of TLS, and RabbitMQ if it leaves right after it.
    """
    try:
        with socket.create_connection((hostname, port), timeout) as plain:
            if with_handshake:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
                _close_in_order(context.wrap_socket(plain, server_hostname=hostname))
            else:
                plain.shutdown(socket.SHUT_WR)
                plain.recv(1)
    except ssl.SSLError, ConnectionResetError:
        return True  # it has refused a client without a certificate
    except OSError, UnicodeError:
        return False

    return True


def _close_in_order(connection: ssl.SSLSocket) -> None:
    """End TLS, and then the connection; Patroni logs a traceback for any other end."""
    with connection, suppress(OSError):
        with suppress(ssl.SSLError):  # the server need not answer in kind
            connection.unwrap()

        # Unread data, such as tickets of TLS 1.3, would reset the connection.
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(4096):
            pass
