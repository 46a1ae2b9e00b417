"""The hosts of `--servers`, as installations and recoveries use them; these know no other details.

The hosts themselves keep the passwords, the authority and the progress. So a run from any machine
continues an interrupted one, and returns the same URLs.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial

from msgspec.structs import replace

from flowctl.base.clock import SystemClock
from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers import changes, configuration, members, names
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.rules.servers.configuration import POSTGRES_PORT, Servers
from flowctl.features.hosts.rules.servers.facts import ServersFacts
from flowctl.features.hosts.rules.servers.names import Machine, PortState
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.servers.machines import RemoteMachine, ThisMachine
from flowctl.features.hosts.services.servers.member_setup import Member
from flowctl.features.hosts.services.servers.servers_host import ServersHost
from flowctl.features.hosts.services.servers.setup import ServersIdentity, ServersSecrets
lazy from flowctl.features.hosts.services import ssh
lazy from flowctl.features.hosts.services.servers import authority, member_setup, setup

Plans = Mapping[str, ServersPlan]
"""The plan for each host of the servers, by its name."""


def url_names(plans: Plans) -> list[str]:
    """Return the names in the URLs of planned servers."""
    return sorted(plan.name for plan in plans.values())


class ServersHosts:
    """The one host that has Postgres and RabbitMQ or will get them, or the three members."""

    def __init__(
        self, addresses: Sequence[HostAddress], report: Callable[[str, str], None]
    ) -> None:
        """Look at the hosts; nothing is changed.

        Raises:
            FlowError: one does not answer, or the login cannot become root.
        """
        self._report = report
        self.hosts = [ServersHost(address, report) for address in addresses]

    @property
    def name(self) -> str:
        """The hosts as `--servers` takes them."""
        return ",".join(sorted(host.name for host in self.hosts))

    @property
    def is_replicated(self) -> bool:
        """Whether there are several hosts."""
        return len(self.hosts) > 1

    def is_named(self, hostname: str) -> bool:
        """Return whether one is the machine with a host name, whatever `ssh` calls it."""
        return any(hostname.lower() in host.facts.hostnames for host in self.hosts)

    def members_among(self, surveyed: Mapping[str, SurveyedHost]) -> list[str]:
        """Return the names of those hosts that are members of replicated servers."""
        if not self.is_replicated:
            return []
        return [name for name, host in surveyed.items() if self.is_named(host.hostname)]

    def has_other_database(self, name: str) -> bool:
        """Return whether Postgres answers on the host with a name, and that is none of these."""
        here = ThisMachine()
        others = set(here.resolve(name))
        for host in self.hosts:
            ssh_name, _ = ssh.destination(host.address.address)
            others -= {*host.facts.addresses, *here.resolve(ssh_name)}
        return any(here.try_port(address, POSTGRES_PORT) is PortState.OPEN for address in others)

    def plan(
        self,
        clients: Iterable[HostAddress],
        assume: Callable[[ServersFacts], ServersFacts] = lambda facts: facts,
    ) -> Plans:
        """Return the plans for servers that these clients reach; `assume` may adapt the facts.

        Raises:
            Refused: a host cannot carry the servers, has others, or is not reachable for all.
        """
        facts = {}
        for host in self.hosts:
            with host.named_in_errors():
                facts[host.name] = assume(host.facts)
                changes.check_host(facts[host.name], is_member=self.is_replicated)
        if self.is_replicated:
            members.check_hosts(facts)

        chosen = self._choose_names(facts, clients)
        certificates = {
            name: list(filter(None, map(authority.read, facts[name].certificates)))
            for name in facts
        }
        now = SystemClock().now()

        if self.is_replicated:
            return members.make_plans(facts, chosen, certificates, now)
        name = self.name
        return {name: changes.make_plan(facts[name], chosen[name], certificates[name], now)}

    def install(self, plans: Plans, recovered: ServersSecrets | None = None) -> Servers:
        """Carry out plans, and return how to reach the servers; a recovery gives their secrets.

        Raises:
            Refused: a step failed; another run continues there.
        """
        # A new member is recorded last, so that no complete member is unknown to another.
        hosts = sorted(self.hosts, key=lambda host: plans[host.name].is_new)
        group = [Member(host, plans[host.name]) for host in hosts]
        kept = self._share_secrets(group, recovered)

        if self.is_replicated:
            member_setup.bring_up(group, kept)
            if any(member.plan.joins for member in group):
                kept = self._revoke_former_member(group, kept)
        else:
            with hosts[0].connect() as shell:
                setup.bring_up(shell, group[0].plan, kept)

        for member in group:
            if member.plan.changes and self.is_replicated:
                member_setup.record_names(member)
            if member.plan.changes:
                with member.host.connect() as shell:
                    setup.record(shell, member.plan)

        # In a recovery, the daemons of the hosts have the passwords of the lost servers.
        current = kept if recovered else self._with_changed_passwords(group, kept)
        return configuration.servers_at(
            url_names(plans),
            state_password=current.state_password,
            broker_password=current.broker_password,
            authority=kept.authority.certificate,
        )

    def end_recovery(self) -> None:
        """Remove the marks of a recovery, which is complete."""
        for host in self.hosts:
            with host.connect() as shell:
                setup.end_recovery(shell)

    def prepare_backups(self) -> ServersIdentity:
        """Let backups read the verifiers of passwords; return what else a recovery needs."""
        primary = member_setup.find_primary(self.hosts) if self.is_replicated else self.hosts[0]
        with primary.connect() as shell:
            setup.share_verifiers(shell)
            kept = setup.read_secrets(shell)
        histories = sorted(self._read_url_names(), key=lambda history: history[-1])
        present = tuple(history[-1] for history in histories)
        earlier = [name for history in histories for name in history if name not in present]
        return ServersIdentity(
            authority=kept.authority,
            url_names=(*dict.fromkeys(earlier), *present),
            members=present if self.is_replicated else (),
        )

    def _revoke_former_member(
        self, group: Sequence[Member], kept: ServersSecrets
    ) -> ServersSecrets:
        """Replace the key of the authority, and return the secrets with the new one.

        etcd accepts each certificate of the authority, and Patroni knows the primary only by its
        name. So a replaced host that returns could become a second primary. This needs all three
        members; the new one is recorded only afterwards, so an interrupted run is repeated.
        """
        kept = replace(kept, authority=authority.successor(kept.authority, SystemClock().now()))
        for member in group:
            with member.host.connect() as shell:
                setup.replace_secrets(shell, kept)
        renewed = [Member(member.host, member.plan.with_new_authority()) for member in group]
        member_setup.renew(renewed, kept)
        return kept

    def _read_url_names(self) -> Iterator[tuple[str, ...]]:
        for host in self.hosts:
            with host.connect() as shell:
                history = setup.examine(shell).url_names
            yield history

    def _choose_names(
        self, facts: Mapping[str, ServersFacts], clients: Iterable[HostAddress]
    ) -> dict[str, str]:
        """Return the name in the URLs for each host."""
        here = ThisMachine()
        hosts = {host.name: host for host in self.hosts}
        addresses = {client.name: client for client in clients}
        addresses |= {host.name: host.address for host in self.hosts}
        destinations = {name: ssh.destination(addresses[name].address) for name in hosts}
        ssh_names = {name: ssh_name for name, (ssh_name, _) in destinations.items()}
        with ExitStack() as stack:
            machines: dict[str, Machine] = {"this machine": here}
            for name, address in addresses.items():
                machines[name] = RemoteMachine(stack.enter_context(self._reach(address)))

            def choose(name: str, candidates: Sequence[str]) -> str:
                ssh_name, is_direct = destinations[name]
                with hosts[name].named_in_errors():
                    return names.choose(
                        facts[name],
                        candidates,
                        host=machines[name],
                        others={other: machines[other] for other in machines if other != name},
                        members=hosts.keys() - {name},
                        public_addresses=here.resolve(ssh_name) if is_direct else (),
                    )

            if self.is_replicated:
                return members.choose_names(facts, ssh_names, choose)
            name = self.name
            return {name: choose(name, names.candidates(facts[name], ssh_names[name]))}

    def _reach(self, address: HostAddress) -> AbstractContextManager[ssh.Shell]:
        report = partial(self._report, address.name)
        return ssh.reach(address.address, key=address.key, report=report)

    def _share_secrets(
        self, group: Sequence[Member], recovered: ServersSecrets | None
    ) -> ServersSecrets:
        """Give all hosts the same secrets, and return these."""
        present = self._read_secrets(group)
        # After an interruption, only some may have the newest key of the authority.
        newest = max(present.values(), key=lambda kept: len(kept.authority.links), default=None)
        kept = newest or recovered or setup.new_secrets()
        if any(member.plan.replaces_authority for member in group):
            kept = replace(kept, authority=authority.successor(kept.authority, SystemClock().now()))

        for member in group:
            recovering = member.plan.facts.recovering
            with member.host.connect() as shell:
                if member.host.facts.recovering != recovering:
                    setup.begin_recovery(shell, recovering, kept)
                elif present.get(member.host.name, kept) != kept:
                    setup.replace_secrets(shell, kept)

            if member.plan.is_new and self.is_replicated:
                member_setup.record_names(member)
            if member.plan.is_new:
                with member.host.connect() as shell:
                    setup.keep_secrets(shell, kept)

        return kept

    def _read_secrets(self, group: Sequence[Member]) -> dict[str, ServersSecrets]:
        """Return the secrets of the hosts that keep theirs, by name."""
        present = {}
        for member in group:
            facts = member.host.facts
            if facts.is_begun and facts.recovering == member.plan.facts.recovering:
                with member.host.connect() as shell:
                    present[member.host.name] = setup.read_secrets(shell)
        if len({kept.state_password for kept in present.values()}) > 1:
            raise Refused(
                f"{', '.join(present)} belong to different installations; nothing was changed",
                remedy="a host can join other servers only with a fresh system",
            )
        return present

    def _with_changed_passwords(
        self, group: Sequence[Member], kept: ServersSecrets
    ) -> ServersSecrets:
        """Return the secrets with the passwords that the daemons of a host have for the owner.

        `flowctl host passwd` changes these, and not the first ones.
        """
        known = {name for member in group for name in member.plan.facts.url_names}
        for member in group:
            if not member.plan.is_new:
                with member.host.connect() as shell:
                    kept = setup.with_passwords_of_daemons(shell, kept, known)
        return kept
