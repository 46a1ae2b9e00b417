"""What `--servers` with three hosts decides: its spelling, refusals, names, and replacements."""

import re
from collections.abc import Sequence
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
import yaml
from cryptography import x509
from msgspec.structs import replace
from typer.main import get_command

from flowctl.base.config import passwords
from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput, Refused
from flowctl.features.hosts.commands import host_install, host_recover, servers_option
from flowctl.features.hosts.commands.host import app
from flowctl.features.hosts.commands.servers_option import ServersCommand
from flowctl.features.hosts.rules import recovery
from flowctl.features.hosts.rules.servers import (
    changes,
    member_files,
    member_settings,
    members,
    names,
)
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.rules.servers.facts import Certificate, ServersFacts
from flowctl.features.hosts.rules.servers.names import PortState
from flowctl.features.hosts.services import addresses
from flowctl.features.hosts.services.servers import (
    authority,
    member_scripts,
    member_setup,
    scripts,
    server_context,
    setup,
)
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts

NOW = datetime(2030, 1, 1, tzinfo=UTC)
THREE = ("h1", "h2", "h3")


def fresh(name: str, **difference: Any) -> ServersFacts:
    facts = ServersFacts(
        system="debian", version="13", has_systemd=True, hostnames=(name,),
        addresses=(f"10.0.0.{name[1]}",),
    )  # fmt: skip
    return replace(facts, **difference)


def member(name: str, **difference: Any) -> ServersFacts:
    facts = fresh(
        name, is_begun=True, is_complete=True, was_member=True, member=name, members=THREE,
        url_names=(name,), has_etcd_data=True, clusters=("flowctl",), nodes=(f"flowctl@{name}",),
        member_packages=("patroni",), ports=frozenset({2379, 5432, 5671, 8008}),
        revision=member_settings.REVISION,
    )  # fmt: skip
    return replace(facts, **difference)


SINGLE = member(
    "h1", member="", members=(), was_member=False, has_etcd_data=False, member_packages=(),
    nodes=("flowctl@localhost",), ports=frozenset({4369, 5432, 5671}),
)  # fmt: skip


def plan(*facts: ServersFacts) -> dict[str, ServersPlan]:
    hosts = {host.hostnames[0]: host for host in facts}
    for host in facts:
        changes.check_host(host, is_member=True)
    members.check_hosts(hosts)
    valid = {
        name: [Certificate(names=names.certified_names(host, name), expires_at=NOW.replace(2034))]
        for name, host in hosts.items()
    }
    certificates = {name: [*valid[name], *valid[name]] for name in hosts}
    return members.make_plans(hosts, {name: name for name in hosts}, certificates, NOW)


def parse(line: str) -> tuple[Any, list[str], list[str]]:
    """Return the context, the arguments and the values of `--servers` in a command line."""
    name, *words = line.split()
    command = cast("Any", get_command(app)).commands[name]
    assert isinstance(command, ServersCommand)
    ctx = command.make_context(name, words)
    return ctx, list(ctx.params["hosts"] or ()), list(ctx.params["servers"])


def installed_by(line: str, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str]:
    def find(_session: object, words: list[str], **_options: object) -> Any:
        expanded = [name for word in words for name in (THREE if word == "@all" else [word])]
        return addresses.resolve_among(expanded, [])

    monkeypatch.setattr(host_install, "session_of", lambda _ctx: None)
    monkeypatch.setattr(host_install, "_find_targets", find)
    hosts, servers = host_install._find_hosts(*parse(f"install {line}"), {})
    return " ".join(host.name for host in hosts), " ".join(host.address for host in servers)


@pytest.mark.parametrize(
    ("line", "hosts", "servers"),
    [
        ("h1 h2 h3 --servers h1 h2 h3", "h1 h2 h3", "h1 h2 h3"),
        ("h1 h2 h3 --servers=h1 h2 h3 --slots 4 h4", "h1 h2 h3 h4", "h1 h2 h3"),
        ("me@h1 h2 h3 --servers h1 --servers h2 --servers h3", "h1 h2 h3", "me@h1 h2 h3"),
        ("@all h4 --servers h1 h3 h4", "h1 h2 h3 h4", "h1 h3 h4"),
        ("h4 --servers h1,h2,h3", "h4", "h1 h2 h3"),
        ("h1 h2 h3 --servers h1", "h1 h2 h3", "h1"),
        ("--servers h1 h2", "h2", "h1"),
        ("--servers h1 h1 h2 h3", "h1 h2 h3", "h1"),
        ("h1 --servers h1 h2 h3", "h1 h2 h3", "h1"),
    ],
)
def test_names_after_servers_are_servers_if_they_repeat_hosts(
    line: str, hosts: str, servers: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert installed_by(line, monkeypatch) == (hosts, servers)


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("--servers h1 h2 h3", True),
        ("h4 --servers h1 h2 h3", True),
        ("h1 h2 h3 --servers h1 h2 h3", False),
        ("h1 h2 h3 --servers h1", False),
        ("--servers h1 h1 h2", False),
    ],
)
def test_three_names_that_would_give_servers_on_one_host_are_refused(
    line: str, is_refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, servers = installed_by(line, monkeypatch)
    ctx, _, _ = parse(f"install {line}")
    refusal = pytest.raises(InvalidInput, match="on one host or on three")
    with refusal if is_refused else nullcontext():
        servers_option.refuse_ambiguous(ctx, servers.split())


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("h1 h2 --servers h1 h2", "2 survive no more losses than 1"),
        ("h1 --servers h1,h2,h3,h4", "4 survive no more losses than 3"),
        ("h1 --servers h1,h2,h3,h4,h5", "exactly three"),
        ("h1 h2 --servers h1 h2 me@h2", "h2 is given twice"),
        ("h1 --servers h1,h2,", "an empty name"),
        ("h1 --servers @all", "the group @all"),
    ],
)
def test_other_lists_of_servers_are_refused(
    line: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(InvalidInput, match=message):
        installed_by(line, monkeypatch)


@pytest.mark.parametrize(
    ("line", "servers", "hosts"),
    [
        ("--servers h1 h2 h3", "h1 h2 h3", ""),
        ("h4 --servers h1 h2 h3 -y", "h1 h2 h3", "h4"),
        ("--servers h1,h2,h3 h4 h5", "h1 h2 h3", "h4 h5"),
        ("--servers h1 h4", "h1", "h4"),
    ],
)
def test_a_recovery_takes_three_names_in_a_row_as_servers(
    line: str, servers: str, hosts: str
) -> None:
    ctx, arguments, values = parse(f"recover {line}")
    assert host_recover._read_names(ctx, values, arguments) == (servers.split(), hosts.split())


@pytest.mark.parametrize(
    ("hosts", "message"),
    [
        ((SINGLE, fresh("h2"), fresh("h3")), "not replicated, and only a recovery"),
        ((fresh("h1", version="12"), fresh("h2"), fresh("h3")), "h1 runs debian 12, h2 runs"),
        ([fresh(name, version="12") for name in THREE], "cannot run on Debian 12"),
        ((fresh("h1", member_packages=("etcd-server",)),), "the package etcd-server"),
        ((fresh("h1", ports=frozenset({8008})),), "its port 8008"),
        ((member("h1", has_etcd_data=False),), "lost their data of etcd"),
        ((member("h1"), fresh("h2"), fresh("h3")), "only h1 has the data"),
        (
            (member("h1", members=("h1", "h3", "h4")), member("h2"), member("h3")),
            "h2 is not among the members that h1 knows",
        ),
    ],
)
def test_hosts_are_refused_as_members(hosts: Sequence[ServersFacts], message: str) -> None:
    with pytest.raises(Refused, match=message):
        plan(*hosts)


def test_one_host_may_have_etcd_but_must_not_be_a_member() -> None:
    changes.check_host(fresh("h1", member_packages=("etcd-server",), ports=frozenset({2379})))
    with pytest.raises(Refused, match="it is a member") as refusal:
        changes.check_host(member("h2"))
    assert refusal.value.remedy == "name all three: --servers h1,h2,h3"


def test_working_members_are_left_alone_and_stopped_servers_start() -> None:
    plans = plan(member("h3"), member("h1"), member("h2", ports=frozenset({5432, 5671, 8008})))
    assert [planned.changes for planned in plans.values()] == [(), (), ("start etcd",)]
    assert plans["h3"].members == THREE


def test_a_renewal_that_began_on_one_member_is_finished_on_all() -> None:
    plans = plan(member("h1", is_renewing=True), member("h2"), member("h3"))
    assert {planned.renewal for planned in plans.values()} == {"the last renewal was interrupted"}


def test_a_new_member_replaces_the_missing_one_and_inherits_its_name() -> None:
    plans = plan(fresh("h0"), member("h1"), member("h3"))
    assert plans["h1"].changes == ("forget the member h2 in etcd, Postgres and RabbitMQ",)
    assert "a copy of the data" in plans["h0"].changes[0]
    assert "h2" in names.certified_names(plans["h0"].facts, "h0")
    assert members.contact_of(list(plans.values())).name == "h1"
    namesake = plan(fresh("h1"), member("h2"), member("h3"))
    assert [planned.joins for planned in namesake.values()] == [True, False, False]
    assert namesake["h2"].changes == ()


def test_the_plan_warns_of_urls_that_name_a_replaced_member() -> None:
    def warnings(*facts: ServersFacts) -> list[str]:
        plans = plan(*facts).values()
        lines = [line for planned in plans for line in members.replacement_warnings(planned)]
        return [line.removeprefix("warning: ") for line in lines if line.startswith("warning")]

    others = (member("h1"), member("h3"))
    assert warnings(*others, fresh("h4")) == [
        "URLs that name h2 fail as soon as h4 has the primary"
    ]
    assert warnings(*others, fresh("h2")) == []
    assert warnings(*map(fresh, THREE)) == []


@pytest.mark.parametrize("new", [fresh("h2"), fresh("h4"), member("h2", is_complete=False)])
def test_a_replacement_ends_with_a_new_authority(
    new: ServersFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def host(facts: ServersFacts) -> Any:
        def run(script: str, *words: str) -> None:
            if script == member_scripts.TRUST and words[1] == "only":
                trusted[facts.hostnames[0]] = words[0]

        name = facts.hostnames[0]
        return SimpleNamespace(name=name, facts=facts, run=run, report=print, connect=nullcontext)

    def run(_shell: object, script: str, *_words: str, stdin: str = "") -> str:
        assert script != scripts.RECORD or len(trusted) == len(THREE)
        return msgspec.json.encode(former).decode() if script == scripts.READ_SECRETS else ""

    trusted: dict[str, str] = {}
    former = setup.new_secrets()
    monkeypatch.setattr(setup, "run", run)
    monkeypatch.setattr(member_setup, "bring_up", lambda _group, _kept: None)
    facts = (member("h1"), member("h3"), new)
    servers = ServersHosts([], print)
    servers.hosts = list(map(host, facts))
    plans = plan(*facts)
    assert "former member is refused" in " ".join(plans[new.hostnames[0]].changes)
    installed = servers.install(plans)
    assert installed.authority != former.authority.certificate
    assert trusted == dict.fromkeys(plans, installed.authority)


def test_only_members_of_an_earlier_release_get_new_settings() -> None:
    plans = plan(member("h1", revision=2), member("h2"), member("h3", revision=1000))
    assert [planned.changes for planned in plans.values()] == [(member_settings.CHANGE,), (), ()]
    assert not replace(SINGLE, revision=0).is_outdated_member


def test_members_on_debian_12_are_warned_of_its_patroni() -> None:
    assert "run Debian 12" in next(members.system_warnings(member("h1", version="12")))
    assert not list(members.system_warnings(member("h1")))


def test_existing_members_on_debian_12_can_replace_one() -> None:
    plans = plan(member("h1", version="12"), member("h2", version="12"), fresh("h4", version="12"))
    assert [name for name, planned in plans.items() if planned.joins] == ["h4"]


def test_an_update_of_a_library_restarts_no_server_of_a_member() -> None:
    text = member_files.before_packages("h1")["/etc/needrestart/conf.d/flowctl.conf"]
    (pattern,) = re.findall(r"^\$nrconf\{override_rc\}\{qr\((.*)\)\} = 0;$", text, re.MULTILINE)
    units = ("etcd", "patroni", "rabbitmq-server", "ssh")
    assert [unit for unit in units if not re.search(pattern, f"{unit}.service")] == ["ssh"]


def test_a_recovery_makes_members_of_any_former_servers() -> None:
    stopped = (replace(SINGLE, ports=frozenset()), member("h2", ports=frozenset()), fresh("h3"))
    plans = plan(*(recovery.facts_for_recovery(host, "backup", ["h1"]) for host in stopped))
    for planned in plans.values():
        assert planned.is_new
        assert not any((planned.joins, planned.facts.nodes, planned.facts.has_etcd_data))


def test_all_names_have_a_dot_or_none_has() -> None:
    def chosen(*facts: ServersFacts, unresolved: str = "") -> list[str]:
        def first(_host: str, candidates: Sequence[str]) -> str:
            return next(name for name in candidates if name != unresolved)

        hosts = {host.hostnames[0]: host for host in facts}
        return list(members.choose_names(hosts, {name: name for name in hosts}, first).values())

    assert chosen(*map(fresh, THREE)) == list(THREE)
    both = fresh("h3", addresses=("2001:db8::3", "10.0.0.3"))
    by_address = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    assert chosen(fresh("h1"), fresh("h2"), both, unresolved="h3") == by_address
    assert chosen(member("h1", member="10.0.0.1"), fresh("h2"), fresh("h3")) == by_address


def test_a_member_is_certified_for_its_address_as_a_name_too() -> None:
    pem = authority.issue_for_member(authority.create(NOW), "h1", ["h1", "10.0.0.1"], NOW)
    extensions = x509.load_pem_x509_certificate(pem.encode()).extensions
    alternatives = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert set(alternatives.get_values_for_type(x509.DNSName)) == {"h1", "10.0.0.1"}
    assert list(map(str, alternatives.get_values_for_type(x509.IPAddress))) == ["10.0.0.1"]


def test_only_members_must_reach_the_ports_between_members() -> None:
    def try_port(_address: str, port: int) -> PortState:
        return PortState.UNREACHABLE if port == 2380 else PortState.CLOSED

    machine = cast("Any", SimpleNamespace(resolve=lambda _name: ["10.0.0.1"], try_port=try_port))
    assert names.choose(fresh("h1"), ["h1"], host=machine, others={"h2": machine}) == "h1"
    with pytest.raises(Refused, match="h2 does not reach port 2380"):
        names.choose(fresh("h1"), ["h1"], host=machine, others={"h2": machine}, members=["h2"])


def test_the_servers_of_a_member_may_start_while_it_is_examined() -> None:
    machine = cast("Any", SimpleNamespace(try_port=lambda _address, _port: PortState.OPEN))
    starting = member("h1", ports=frozenset())
    assert names.choose(starting, ["10.0.0.1"], host=machine, others={}) == "10.0.0.1"


def test_only_the_present_members_can_replicate() -> None:
    settings = yaml.safe_load(member_files.patroni_settings("h1", ("h1", "h3", "h4"), fresh("h1")))
    mapped = [line.split() for line in settings["postgresql"]["pg_ident"]]
    assert [name for kind, name, _ in mapped if kind == "members"] == ["h1", "h3", "h4"]
    shared = settings["bootstrap"]["dcs"]
    assert shared["loop_wait"] + 2 * shared["retry_timeout"] <= shared["ttl"]


def test_no_lag_prevents_the_promotion_of_the_synchronous_standby() -> None:
    settings = yaml.safe_load(member_files.patroni_settings("h1", THREE, fresh("h1")))
    shared = settings["bootstrap"]["dcs"]
    assert shared["synchronous_mode_strict"]  # otherwise a lagging standby could lose commits
    assert shared["maximum_lag_on_failover"] >= 1 << 40


@pytest.mark.parametrize(("version", "section"), [("12", "etcd"), ("13", "etcd3")])
def test_a_primary_that_was_cut_off_cannot_take_over_again(version: str, section: str) -> None:
    facts = fresh("h1", version=version)
    settings = yaml.safe_load(member_files.patroni_settings("h1", THREE, facts))
    assert settings[section]["hosts"] == ["h2:2379", "h3:2379"]
    # With version 3 and this option, Patroni does not start while the first of them is down.
    assert settings[section]["use_proxies"] == (section == "etcd")
    etcd = member_files.etcd_settings("h1", THREE, facts, token="t", is_founding=True)
    assert ("ETCD_ENABLE_V2=true" in etcd) == (section == "etcd")


def test_a_context_keeps_its_changed_password_when_a_member_is_replaced(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    state = "postgresql://flowctl:old@h1:5432,h2:5432,h3:5432/flowctl?sslmode=verify-full"
    context = Context("h1", state=state, broker="amqps://flowctl:b@h1:5671,h2:5671,h3:5671/flowctl")
    settings.paths.make()
    passwords.replace(settings.paths.passwords, state, "new")
    assert server_context.urls_of(settings, context, ["h1", "h3", "h4"]) == (
        "postgresql://flowctl:new@h1:5432,h3:5432,h4:5432/flowctl?sslmode=verify-full",
        "amqps://flowctl:b@h1:5671,h3:5671,h4:5671/flowctl",
    )
