"""Installs replicated servers on three members, keeps them running, and replaces a member.

Each step acts on what the hosts have, so that another run continues an interrupted one. Patroni and
RabbitMQ fail over by themselves; nothing here runs then.
"""

import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import sha256

from flowctl.base import failpoints
from flowctl.base.clock import SystemClock
from flowctl.errors import Unavailable
from flowctl.features.hosts.rules.servers import (
    configuration,
    member_files,
    member_settings,
    members,
    names,
)
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.servers.authority import Authority
from flowctl.features.hosts.services.servers.servers_host import ServersHost
from flowctl.features.hosts.services.servers.setup import ServersSecrets
lazy from flowctl.features.hosts.services import host_install
lazy from flowctl.features.hosts.services.servers import authority, member_scripts, scripts, setup

_PACKAGES = "postgresql rabbitmq-server etcd-client etcd-server patroni python3-etcd"


@dataclass(frozen=True)
class Member:
    """A host of replicated servers, with its plan."""

    host: ServersHost
    plan: ServersPlan

    @property
    def node(self) -> str:
        """The name of its RabbitMQ node."""
        return member_files.node_of(self.plan.name)


def record_names(member: Member) -> None:
    """Store the name of a member, and those of the others, on its host."""
    plan = member.plan
    lists = (" ".join(plan.facts.url_names), " ".join(plan.members))
    member.host.run(member_scripts.NAME_MEMBER, plan.name, *lists)


def bring_up(group: Sequence[Member], kept: ServersSecrets) -> None:
    """Carry out the plans of all members.

    Raises:
        Refused: a step failed; another run continues there.
    """
    new = [member for member in group if member.plan.is_new]
    _on_each(new, _install_packages)
    if new:
        failpoints.reach("servers.packages")

    # A new member that has joined must trust the others during an interrupted renewal, too.
    joined = [member for member in group if member not in new or member.plan.facts.has_etcd_data]
    renew([member for member in joined if member.plan.renewal], kept)

    for member in new:
        member.host.report("configuring the servers for TLS")
        member.host.run(member_scripts.TRUST, kept.authority.certificate, "only")
        _put_certificates(member, kept.authority)

    is_changing = any(member.plan.is_new or member.plan.leaving for member in group)
    if is_changing or any(member.plan.stopped for member in group):
        _start_present(group)
    if is_changing:
        _form(group, kept)
    elif any(member.plan.stopped for member in group):
        _on_each(group, _await_postgres)

    for member in group:
        if member.plan.is_new or member.plan.facts.is_outdated_member:
            update_settings(member.host, member.plan.name, member.plan.members)


def update_settings(host: ServersHost, name: str, all_names: Sequence[str]) -> None:
    """Give the member with a name the settings of this release; no server restarts.

    Raises:
        Refused: a step failed; another run continues there.
    """
    with host.connect() as shell:
        shell.report("updating the settings of the member")
        setup.write_files(shell, member_settings.files(name, member_files.PATRONI_FILE))
        if host.facts.is_outdated_member:
            patroni = member_files.patroni_settings(name, all_names, host.facts)
            setup.run(shell, member_scripts.CONFIGURE_PATRONI, stdin=patroni)
        setup.run(shell, member_scripts.ADD_SHARED_SETTINGS, *member_settings.shared_changes())
        setup.run(shell, member_scripts.ENABLE_KHEPRI)
        setup.run(shell, member_scripts.END_UPDATE)


def find_primary(hosts: Sequence[ServersHost]) -> ServersHost:
    """Return the member whose Postgres accepts changes.

    Raises:
        Unavailable: there is none.
    """
    for host in hosts:
        if "flowctl-primary" in host.run(member_scripts.ROLE).split():
            return host
    raise Unavailable("no member has the primary of Postgres", remedy="repeat this command")


def _install_packages(member: Member) -> None:
    with member.host.connect() as shell:
        shell.report("installing the packages of Postgres, Patroni, etcd and RabbitMQ")
        setup.install_packages(shell, member_files.before_packages(member.plan.name), _PACKAGES)


def renew(renewed: Sequence[Member], kept: ServersSecrets) -> None:
    """Give members new certificates; at each moment, each accepts those of the others."""
    plans = [member.plan for member in renewed]
    may_have_new_key = any(plan.replaces_authority or plan.facts.is_renewing for plan in plans)

    # All members must trust a new key of the authority before any has a certificate from it.
    for member in renewed:
        member.host.report("renewing the certificate of the servers")
        member.host.run(member_scripts.BEGIN_RENEWAL)
        if may_have_new_key:
            member.host.run(member_scripts.TRUST, kept.authority.certificate, "also")
            member.host.run(member_scripts.RELOAD)

    for member in renewed:
        _put_certificates(member, kept.authority)

    if may_have_new_key:
        for member in renewed:
            member.host.run(member_scripts.TRUST, kept.authority.certificate, "only")
            # Patroni reads the authority again only together with a new certificate.
            _put_certificates(member, kept.authority)

    for member in renewed:
        member.host.run(member_scripts.END_RENEWAL)


def _put_certificates(member: Member, issuer: Authority) -> None:
    now = SystemClock().now()
    certified = names.certified_names(member.plan.facts, member.plan.name)
    subject = member_files.common_name(member.plan.name)
    for_members = authority.issue_for_member(issuer, subject, certified, now)
    for_clients = authority.issue(issuer, certified, now)
    with member.host.connect() as shell:
        for user, file in member_files.PEMS.items():
            setup.write_private(shell, file, user, for_members)
        setup.write_private(shell, configuration.POSTGRES_PEM, "postgres", for_clients)
        setup.write_private(shell, configuration.RABBITMQ_PEM, "rabbitmq", for_clients)
        setup.run(shell, member_scripts.RELOAD)


def _start_present(group: Sequence[Member]) -> None:
    """Start the servers that have data, and wait for the RabbitMQ of complete members."""
    for member in group:
        facts = member.plan.facts
        if facts.is_complete and member.plan.stopped:
            member.host.report(f"starting {' and '.join(member.plan.stopped)}")
        if facts.has_etcd_data:
            broker = ("rabbitmq-server",) if facts.nodes else ()
            database = ("patroni",) if facts.is_complete else ()
            member.host.run(member_scripts.START, "etcd", *database, *broker)
    for member in group:
        if not member.plan.is_new:
            member.host.run(member_scripts.AWAIT_RABBITMQ, "")


def _form(group: Sequence[Member], kept: ServersSecrets) -> None:
    """Let the servers have exactly these members."""
    contact_plan = members.contact_of([member.plan for member in group])
    contact = next(member for member in group if member.plan is contact_plan)
    is_first_time = contact.plan.is_new
    with_data = [member for member in group if member.plan.facts.has_etcd_data]
    is_founding = len(with_data) < members.MAJORITY

    # A host with the name of a lost member must not start before the others have forgotten that.
    if contact.plan.facts.nodes:
        contact.host.run(member_scripts.AWAIT_RABBITMQ, "")
        staying = [member.node for member in group if member.plan.facts.nodes]
        contact.host.run(member_scripts.FORGET_NODES, " ".join(staying))
    if not is_founding:
        _replace_in_etcd(group, with_data)

    for member in group:
        _configure_database(member, kept, is_founding=is_founding)
        _configure_broker(member, contact, kept, creates_user=is_first_time and member is contact)
    _start_databases([member for member in group if member.plan.is_new])
    failpoints.reach("servers.members")

    _form_broker(group, contact)
    _on_each(group, _await_postgres)

    if contact.plan.leaving:
        for member in with_data:
            member.host.run(member_scripts.RESTART_PATRONI)
        find_primary([member.host for member in group]).run(member_scripts.NAME_STANDBY)

    if is_first_time:
        with find_primary([member.host for member in group]).connect() as shell:
            setup.create_database(shell, kept)
        _configure_broker(contact, contact, kept, creates_user=False)
    failpoints.reach("servers.started")


def _replace_in_etcd(group: Sequence[Member], with_data: Sequence[Member]) -> None:
    staying = " ".join(member_files.peer_url(member.plan.name) for member in with_data)
    joining = next((member.plan.name for member in group if member not in with_data), "")
    arguments = (staying, joining, member_files.peer_url(joining))
    with_data[0].host.run(member_scripts.REPLACE_IN_ETCD, *arguments)


def _configure_database(member: Member, kept: ServersSecrets, *, is_founding: bool) -> None:
    plan = member.plan
    token = sha256(f"{plan.facts.recovering} {kept.authority.certificate}".encode()).hexdigest()
    etcd = member_files.etcd_settings(
        plan.name, plan.members, plan.facts, token=token, is_founding=is_founding
    )
    patroni = member_files.patroni_settings(plan.name, plan.members, plan.facts)
    with member.host.connect() as shell:
        setup.run(shell, member_scripts.CONFIGURE_PATRONI, stdin=patroni)
        setup.write_private(shell, member_files.ETCD_FILE, "etcd", etcd)


def _configure_broker(
    member: Member, contact: Member, kept: ServersSecrets, *, creates_user: bool
) -> None:
    # A node that starts alone by mistake must not accept messages, so nobody knows its password.
    password = kept.broker_password if creates_user else secrets.token_hex(24)
    cluster = member_files.rabbitmq_cluster(member.plan.name, contact.plan.name)
    settings = configuration.rabbitmq_settings(password, member.plan.facts.addresses, cluster)
    cookie_file = (member_files.COOKIE_FILE, "rabbitmq:rabbitmq", "400")
    cookie = member_files.cookie(kept.broker_password)
    with member.host.connect() as shell:
        setup.run(shell, scripts.WRITE_FILE, *cookie_file, stdin=cookie)
        setup.write_private(shell, configuration.RABBITMQ_FILE, "rabbitmq", settings)


def _start_databases(new: Sequence[Member]) -> None:
    for member in new:
        member.host.report("starting etcd, Postgres and RabbitMQ")
        member.host.run(member_scripts.DROP_PARTIAL_COPY)
        member.host.run(member_scripts.START, "etcd")
    for member in new:
        member.host.run(member_scripts.AWAIT_NEW_ETCD)
    for member in new:
        member.host.run(member_scripts.START, "patroni")


def _form_broker(group: Sequence[Member], contact: Member) -> None:
    """Start the new nodes one after the other, and give them a replica of each queue."""
    if contact.plan.is_new:
        contact.host.run(member_scripts.START, "rabbitmq-server")
        contact.host.run(member_scripts.AWAIT_RABBITMQ, "")
    for member in group:
        if member.plan.is_new and member is not contact:
            member.host.run(member_scripts.START, "rabbitmq-server")
            member.host.run(member_scripts.AWAIT_RABBITMQ, contact.node)
        if member.plan.joins:
            member.host.report("copying the queues and the database")
            member.host.run(member_scripts.GROW_QUEUES, member.node)


def _await_postgres(member: Member) -> None:
    member.host.run(member_scripts.AWAIT_POSTGRES)


def _on_each(group: Sequence[Member], act: Callable[[Member], None]) -> None:
    """Run a step on members at once, and raise the first error when all have ended."""
    by_name = {member.host.name: member for member in group}

    def one(address: HostAddress) -> HostOutcome:
        act(by_name[address.name])
        return HostOutcome(address.name, "done")

    addresses = [member.host.address for member in group]
    for outcome in host_install.on_each(addresses, one, lambda _name, _line: None):
        if outcome.error:
            raise outcome.error
