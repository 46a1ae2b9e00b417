"""What `host install --servers` decides about a host: refusals, renewals and the name in the URLs."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers import changes, configuration, names, system_upgrade
from flowctl.features.hosts.rules.servers.facts import Certificate, ServersFacts, read_facts
from flowctl.features.hosts.rules.servers.names import PortState

NOW = datetime(2030, 1, 1, tzinfo=UTC)
FRESH = ServersFacts(
    system="debian", version="12", has_systemd=True, hostnames=("db.example.org", "db"),
    addresses=("10.0.0.5",), ports=frozenset({22}),
)  # fmt: skip
INSTALLED = replace(
    FRESH, is_begun=True, is_complete=True, url_names=("db",), ports=frozenset({22, 5432, 5671}),
    packages=("postgresql-15", "rabbitmq-server"), clusters=("flowctl",), nodes=("flowctl@localhost",),
)  # fmt: skip
VALID = Certificate(names=names.certified_names(INSTALLED, "db"), expires_at=NOW + changes.LIFETIME)


@dataclass
class Machine:
    """Knows some names; all ports of an address are in one state."""

    known: dict[str, list[str]] = field(default_factory=dict)
    ports: dict[str, PortState] = field(default_factory=lambda: {"10.0.0.5": PortState.CLOSED})
    tried: set[str] = field(default_factory=set)

    def resolve(self, name: str) -> list[str]:
        return self.known.get(name, [])

    def try_port(self, address: str, port: int) -> PortState:
        self.tried.add(address)
        return self.ports.get(address, PortState.UNREACHABLE)


def choose(other: Machine, facts: ServersFacts = FRESH, ssh_name: str = "") -> str:
    state = PortState.OPEN if facts.is_complete else PortState.CLOSED
    host = Machine({name: ["127.0.1.1"] for name in facts.hostnames})
    host.ports = dict.fromkeys(("127.0.1.1", "10.0.0.5"), state)
    return names.choose(facts, names.candidates(facts, ssh_name), host=host, others={"h2": other})


def test_facts_are_read_among_other_output() -> None:
    lines = (
        "system ubuntu", "version 24.04", "systemd /run/systemd/system", "memory 2048", "hostname DB",
        "hostname db", "address 2: eth0 inet 10.0.0.5/24 scope global eth0",
        "address 2: eth0 inet6 2001:db8::7/64 scope global temporary dynamic",
        "listening [::]:22", "listening 127.0.0.53%lo:53", "file secrets.json", "name ",
    )  # fmt: skip
    output = "Welcome to db\n" + "".join(f"flowctl-fact {line}\n" for line in lines)
    assert read_facts(output) == ServersFacts(
        system="ubuntu", version="24.04", has_systemd=True, memory=2**21, hostnames=("db",),
        addresses=("10.0.0.5",), ports=frozenset({22, 53}), is_begun=True,
    )  # fmt: skip


@pytest.mark.parametrize(
    ("facts", "difference", "message"),
    [
        (FRESH, {"system": "fedora", "version": "43"}, "it runs fedora 43"),
        (FRESH, {"system": "ubuntu", "version": "22.04"}, "it runs ubuntu 22.04"),
        (FRESH, {"has_systemd": False}, "does not run systemd"),
        (FRESH, {"packages": ("postgresql-15",)}, "the package postgresql-15"),
        (FRESH, {"clusters": ("flowctl",)}, 'the Postgres cluster "flowctl"'),
        (FRESH, {"has_rabbitmq_settings": True}, "files in /etc/rabbitmq"),
        (FRESH, {"ports": frozenset({5432})}, "its port 5432"),
        (FRESH, {"ports": frozenset({4369})}, "its port 4369"),
        (FRESH, {"is_begun": True, "clusters": ("main",)}, 'the Postgres cluster "main"'),
        (FRESH, {"is_begun": True, "nodes": ("rabbit@db",)}, 'the RabbitMQ node "rabbit@db"'),
        (INSTALLED, {"clusters": ("main",)}, "have lost their data of Postgres"),
        (INSTALLED, {"nodes": ("rabbit@db",)}, "have lost their data of RabbitMQ"),
    ],
)
def test_a_host_is_refused(facts: ServersFacts, difference: dict[str, Any], message: str) -> None:
    changes.check_host(facts)
    with pytest.raises(Refused, match=message):
        changes.check_host(replace(facts, **difference))


def test_an_interrupted_installation_is_finished() -> None:
    facts = replace(INSTALLED, is_complete=False, url_names=())
    changes.check_host(facts)
    plan = changes.make_plan(facts, "db", [VALID, VALID], NOW)
    assert plan.is_new
    assert plan.changes[0].startswith("finish installing")


def test_working_servers_are_left_alone() -> None:
    assert changes.make_plan(INSTALLED, "db", [VALID, VALID], NOW).changes == ()


def test_a_stopped_server_is_started() -> None:
    facts = replace(INSTALLED, ports=frozenset({5432}))
    assert changes.make_plan(facts, "db", [VALID, VALID], NOW).changes == ("start RabbitMQ",)


@pytest.mark.parametrize(
    ("difference", "second", "reason"),
    [
        ({}, [replace(VALID, expires_at=NOW + timedelta(days=9))], "it is valid until 2030-01-10"),
        ({}, [], "it is missing"),
        ({"addresses": ("10.0.0.6",)}, [VALID], "it lacks 10.0.0.6"),
        ({"is_renewing": True}, [VALID], "the last renewal was interrupted"),
    ],
)
def test_a_certificate_is_renewed(
    difference: dict[str, Any], second: list[Certificate], reason: str
) -> None:
    facts = replace(INSTALLED, **difference)
    assert changes.make_plan(facts, "db", [VALID, *second], NOW).renewal == reason


def test_the_names_of_earlier_urls_stay_certified() -> None:
    facts = replace(INSTALLED, hostnames=("new",), url_names=("first", "db"))
    assert {"first", "db", "new"} <= names.certified_names(facts, "new")


def test_a_name_that_all_resolve_is_preferred_to_an_address() -> None:
    assert choose(Machine({"db": ["10.0.0.5"]}), ssh_name="alias") == "db"
    assert choose(Machine()) == "10.0.0.5"


@pytest.mark.parametrize("address", ["127.0.0.1", "10.9.9.9"])
def test_a_name_of_another_machine_is_neither_tried_nor_chosen(address: str) -> None:
    other = Machine({"db": [address]})
    assert choose(other) == "10.0.0.5"
    assert other.tried == {"10.0.0.5"}


def test_the_present_name_stays_while_it_works() -> None:
    other = Machine({name: ["10.0.0.5"] for name in FRESH.hostnames}, {"10.0.0.5": PortState.OPEN})
    assert choose(other, INSTALLED, ssh_name="db.example.org") == "db"


@pytest.mark.parametrize(
    ("facts", "state"),
    [(FRESH, PortState.UNREACHABLE), (FRESH, PortState.OPEN), (INSTALLED, PortState.CLOSED)],
)
def test_a_firewall_or_a_namesake_is_refused(facts: ServersFacts, state: PortState) -> None:
    with pytest.raises(Refused, match=r"h2 does not reach port 5432 of the host at 10\.0\.0\.5"):
        choose(Machine(ports={"10.0.0.5": state}), facts)


def test_urls_name_the_authority_and_an_ipv6_address() -> None:
    servers = configuration.servers_at(
        ["2001:db8::7"], state_password="a/b", broker_password="c", authority=""
    )
    assert servers.urls("/my files/ca.pem") == (
        "postgresql://flowctl:a%2Fb@[2001:db8::7]:5432/flowctl?sslmode=verify-full&sslrootcert=/my%20files/ca.pem",
        "amqps://flowctl:c@[2001:db8::7]:5671/flowctl?cacertfile=/my%20files/ca.pem",
    )


def test_only_the_servers_of_debian_12_get_the_warning_about_its_upgrade() -> None:
    systems = (
        FRESH,
        replace(FRESH, version="13"),
        replace(FRESH, system="ubuntu", version="24.04"),
    )
    assert [len([*system_upgrade.plan_warnings(facts)]) for facts in systems] == [1, 0, 0]
    brokers = (
        "3.10.8, cluster flowctl@h1",
        "4.0.5, cluster flowctl@h1",
        "3.10.8, cluster rabbit@mq",
    )
    findings = [[*system_upgrade.check_broker(f"RabbitMQ {text}, at h1")] for text in brokers]
    assert [len(listed) for listed in findings] == [1, 0, 0]
