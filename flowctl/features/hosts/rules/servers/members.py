"""Decides whether three hosts can be the members of replicated servers, and what is changed."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime

from msgspec.structs import replace

from flowctl.errors import InvalidInput, Refused
from flowctl.features.hosts.rules.servers import changes, names
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.rules.servers.facts import Certificate, ServersFacts
lazy from flowctl.features.hosts.rules import former_urls

COUNT = 3
MAJORITY = 2
# https://github.com/patroni/patroni/issues/2779, fixed in 3.1.0
_UNSAFE_PATRONI = "its Patroni lets a primary that was frozen take over again, which undoes commits"


def check_count(hosts: Sequence[str]) -> None:
    """Check the number of hosts in `--servers`.

    Raises:
        InvalidInput: it is neither one nor three.
    """
    if len(hosts) in (1, COUNT):
        return
    reason = "flowctl replicates the servers on exactly three"
    if len(hosts) % 2 == 0:
        reason = (
            f"they need a majority, so {len(hosts)} survive no more losses than {len(hosts) - 1}"
        )
    raise InvalidInput(
        f"--servers names {len(hosts)} hosts, {', '.join(hosts)}: {reason}",
        remedy="name one host, or three",
    )


def check_hosts(hosts: Mapping[str, ServersFacts]) -> None:
    """Check that hosts, by name, can be members of the same servers.

    Raises:
        Refused: they differ, could lose commits, belong to different servers, or too few have the
            data.
    """
    if len({facts.hostnames for facts in hosts.values()}) < len(hosts):
        raise Refused(
            f"two of {', '.join(hosts)} have the same host name",
            remedy="name three machines, each with a unique one: hostnamectl set-hostname NAME",
        )

    systems = {name: f"{facts.system} {facts.version}" for name, facts in hosts.items()}
    if len(set(systems.values())) > 1:
        listed = ", ".join(f"{name} runs {system}" for name, system in systems.items())
        raise Refused(
            f"members need the same versions of the servers, but {listed}",
            remedy="use hosts with the same release of their system",
        )

    complete = {name: facts for name, facts in hosts.items() if facts.is_complete}
    # Existing servers must still be able to replace a member.
    if not complete and any(facts.is_debian_12 for facts in hosts.values()):
        raise Refused(
            f"new replicated servers cannot run on Debian 12: {_UNSAFE_PATRONI}",
            remedy="use Debian 13 or Ubuntu 24.04 for the members, or name one host in --servers",
        )

    for name, facts in complete.items():
        for other, other_facts in complete.items():
            if facts.member not in other_facts.members:
                raise Refused(
                    f"{name} is not among the members that {other} knows: "
                    f"{', '.join(other_facts.members)}",
                    remedy="a replaced member can join again only with a fresh system",
                )

    if complete and sum(facts.has_etcd_data for facts in hosts.values()) < MAJORITY:
        raise Refused(
            f"only {', '.join(complete)} has the data of the servers, and a new member needs two",
            remedy="name two of the present members; if two are lost: "
            "flowctl host recover --servers HOST",
        )


def choose_names(
    hosts: Mapping[str, ServersFacts],
    ssh_names: Mapping[str, str],
    choose: Callable[[str, Sequence[str]], str],
) -> dict[str, str]:
    """Return the name of each host in the URLs; `choose` returns the first that reaches a host.

    A member keeps its name. Erlang connects nodes only over IPv4, and only if all their names have
    a dot, or none has.
    """

    def best(host: str, *, has_dot: bool | None) -> str:
        facts = hosts[host]
        if facts.member:
            return choose(host, [facts.member])
        possible = names.candidates(replace(facts, url_names=()), ssh_names[host])
        usable = [name for name in possible if ":" not in name and has_dot in (None, "." in name)]
        return choose(host, usable)

    present = next((facts.member for facts in hosts.values() if facts.member), "")
    chosen = {host: best(host, has_dot="." in present if present else None) for host in hosts}
    if len({"." in name for name in chosen.values()}) > 1:
        return {host: best(host, has_dot=True) for host in hosts}
    return chosen


def make_plans(
    hosts: Mapping[str, ServersFacts],
    chosen: Mapping[str, str],
    certificates: Mapping[str, Sequence[Certificate]],
    now: datetime,
) -> dict[str, ServersPlan]:
    """Return the plan for each host; all arguments are by host, and `chosen` has their names."""
    members = tuple(sorted(chosen.values()))
    recorded = {name for facts in hosts.values() for name in facts.members}
    leaving = tuple(sorted(recorded - set(members)))
    is_established = any(facts.is_complete for facts in hosts.values())
    is_renewing = any(facts.is_renewing for facts in hosts.values())
    plans = {}
    for host, facts in hosts.items():
        # With the name of its predecessor in its certificate, a new member can serve old URLs.
        earlier = [*facts.url_names, *(() if facts.is_complete else leaving)]
        inherited = dict.fromkeys(name for name in earlier if name not in members)
        assumed = replace(facts, url_names=(*inherited, chosen[host]), is_renewing=is_renewing)
        plan = changes.make_plan(assumed, chosen[host], certificates[host], now)
        joins = is_established and plan.is_new
        plans[host] = replace(plan, members=members, leaving=leaving, joins=joins)
    return plans


def replacement_warnings(plan: ServersPlan) -> Iterator[str]:
    """Yield the risks that remain if the host of a plan replaces a member, with their remedies."""
    if not plan.joins:
        return
    for name in plan.leaving:
        edit = former_urls.replacement([name, *plan.members], plan.members)
        yield f"warning: URLs that name {name} fail as soon as {plan.name} has the primary"
        yield f"try: point the name {name} at {plan.name} in DNS"
        yield f"or: change the URLs of senders and colleagues: {edit} FILE"


def system_warnings(facts: ServersFacts) -> Iterator[str]:
    """Yield the warning for an existing member that could not become one today, with its remedy."""
    if facts.is_debian_12:
        yield f"warning: the members run Debian 12, and {_UNSAFE_PATRONI}"
        yield "try: docs/guides/lost-host.md#upgrade-from-debian-12-to-13"


def contact_of(plans: Sequence[ServersPlan]) -> ServersPlan:
    """Return the member whose RabbitMQ node the others join; in new servers, it starts first."""
    return min(plans, key=lambda plan: (plan.is_new, not plan.facts.nodes, plan.name))
