"""Each fault of a member is reported once, whatever the URL and the servers call it."""

import re

import pytest

from flowctl.features.monitoring.jobs.server_members import member_readings
from flowctl.features.monitoring.rules import members, server_findings
from flowctl.features.monitoring.services import servers, status
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.servers import ETCD, POSTGRES, RABBITMQ, SILENT, BrokerNode, Member
from flowctl.services.control import Control
from tests.support import scheduler_fixtures, stores

clock = scheduler_fixtures.clock
control = scheduler_fixtures.control


def texts(listed: list[Member]) -> list[str]:
    findings = (*server_findings.of_members(listed), *server_findings.unchecked(listed))
    return [finding.text for finding in findings]


def nodes(*, stopped: str = "") -> list[BrokerNode]:
    return [
        BrokerNode(name=f"rabbit@{host}", is_running=host != stopped, disk_free=7)
        for host in ("mq1", "mq2", "mq3")
    ]


def test_a_stopped_node_is_named_once() -> None:
    by_name = {"mq1.example.org": True, "mq2.example.org": False, "mq3.example.org": True}
    by_address = {"10.0.0.1": True, "10.0.0.2": False, "10.0.0.3": True}
    assert texts(members.of_broker(by_name, nodes(stopped="mq2"))) == [
        "RabbitMQ on mq2.example.org does not respond"
    ]
    assert texts(members.of_broker(by_address, nodes(stopped="mq2"))) == [
        "RabbitMQ on 10.0.0.2 does not respond"
    ]
    assert texts(members.of_broker({"balancer": True}, nodes(stopped="mq2"))) == [
        "RabbitMQ on rabbit@mq2 is not running"
    ]
    assert texts(members.of_broker({"balancer": True}, nodes())) == []


def test_a_partition_is_named() -> None:
    node = BrokerNode(name="rabbit@mq1", is_running=True, partitions=("rabbit@mq2",))
    assert texts(members.of_broker({"mq1": True, "mq2": True}, [node])) == [
        "RabbitMQ on mq1 is cut off from rabbit@mq2"
    ]


def test_ports_behind_a_firewall_are_unknown_and_change_no_alert() -> None:
    assert texts(members.of_ports(ETCD, {"h1": True, "h2": False})) == [
        "etcd on h2 does not respond"
    ]
    hidden = members.of_ports(ETCD, {"h1": False, "h2": False})
    assert texts(hidden) == [f"not checked: etcd on h1, h2: {members.CLOSED_PORTS}"]
    assert [value for _, (value, _) in member_readings(hidden, [])] == [None, None]


def test_the_disk_of_a_broker_without_an_agent_is_measured() -> None:
    node = BrokerNode(name="flowctl@localhost", is_running=True, disk_free=7)
    readings = dict(member_readings(members.of_broker({"h1": True}, [node]), []))
    assert readings["server", "", "rabbitmq.h1", "disk_free"] == (7, "")


def test_only_a_member_that_is_down_is_to_be_started() -> None:
    faults = (SILENT, members.NOT_RECEIVING, members.SECOND_PRIMARY)
    listed = [Member(service=POSTGRES, host="db2", fault=fault) for fault in faults]
    findings = server_findings.of_members(listed)
    assert [finding.remedy.startswith("start it") for finding in findings] == [True, False, False]


def installed(*, postgres: str, rabbitmq: str) -> list[Member]:
    """Return the members on h1, h2 and h3; the arguments name the hosts on which each is silent."""
    return [
        Member(service=service, host=host, fault=SILENT * (host in silent), is_installed=True)
        for service, silent in ((POSTGRES, postgres), (RABBITMQ, rabbitmq))
        for host in ("h1", "h2", "h3")
    ]


def test_a_dead_member_is_a_problem_whose_remedy_fits_the_installation() -> None:
    findings = list(server_findings.of_members(installed(postgres="h1 h2", rabbitmq="h1")))
    assert [finding.is_problem for finding in findings] == [True] * 3
    assert [re.split("[,;]", finding.remedy)[0] for finding in findings] == [
        "boot h1",
        "on h2: systemctl start patroni",
        "boot h1",
    ]


def test_a_node_that_is_cut_off_is_to_be_restarted() -> None:
    node = Member(service=RABBITMQ, host="h2", fault="is cut off from h1", is_installed=True)
    (finding,) = server_findings.of_members([node])
    assert finding.remedy.endswith("systemctl restart rabbitmq-server")


def test_status_and_an_alert_give_the_forced_boot_with_its_risk() -> None:
    listed = installed(postgres="h1", rabbitmq="h1 h2 h3")
    waiting, *others = server_findings.of_members(listed)
    assert waiting.text == "RabbitMQ on h2 and h3 does not start, and may be waiting for h1"
    assert re.match("boot h1.*rabbitmqctl force_boot.*Risk: ", waiting.remedy)
    assert [finding.text for finding in others] == [
        "Postgres on h1 does not respond",
        "RabbitMQ on h1 does not respond",
    ]
    readings = dict(member_readings(listed, []))
    assert readings["server", "", "rabbitmq", "missing"] == (1.0, waiting.sentence)
    assert readings["server", "", "rabbitmq.h2", "missing"][1] == f"RabbitMQ on h2 {SILENT}"


def test_ports_behind_a_firewall_are_no_sign_that_a_host_runs() -> None:
    hidden = members.of_ports(ETCD, dict.fromkeys(("h1", "h2", "h3"), False))
    assert server_findings.waiting_broker([*installed(postgres="h1", rabbitmq="h1 h2 h3"), *hidden])


def test_status_fails_while_the_leader_misses_an_etcd(control: Control) -> None:
    etcd = Member(service=ETCD, host="h2", fault=SILENT, is_installed=True)
    readings = dict(member_readings([*installed(postgres="", rabbitmq=""), etcd], []))
    _, sentence = readings["server", "", etcd.name, "missing"]
    missing = Alert(
        rule="server-missing",
        kind="server",
        network="",
        object=etcd.name,
        severity="critical",
        at=control.clock.now(),
        value=1.0,
        sentence=sentence,
    )
    term = control.store.scheduling.acquire("me", 60).term
    control.store.alerts.change([missing], [], term=term)
    expected = "etcd on h2 does not respond; on h2: systemctl start etcd"
    assert any(problem.startswith(expected) for problem in status.read(control).problems)


@pytest.mark.parametrize(
    ("postgres", "rabbitmq", "is_reported"),
    [("h2", "", False), ("h1 h2 h3", "h1 h2 h3", False), ("h2", "h2", True)],
)
def test_status_waits_longer_for_a_member_that_may_be_slow(
    control: Control,
    monkeypatch: pytest.MonkeyPatch,
    postgres: str,
    rabbitmq: str,
    is_reported: bool,
) -> None:
    by_timeout = {
        servers.QUICK: servers.Survey(members=(*installed(postgres=postgres, rabbitmq=rabbitmq),)),
        servers.THOROUGH: servers.Survey(members=(*installed(postgres="", rabbitmq=""),)),
    }
    monkeypatch.setattr(servers, "survey", lambda *arguments: by_timeout[arguments[-1]])
    assert any(SILENT in problem for problem in status.read(control).problems) == is_reported


@pytest.mark.parametrize(("rabbitmq", "expected"), [("h2", "suspect"), ("", "running")])
def test_the_agent_of_a_silent_host_is_suspect_after_one_missed_heartbeat(
    control: Control, monkeypatch: pytest.MonkeyPatch, rabbitmq: str, expected: str
) -> None:
    survey = servers.Survey(members=(*installed(postgres="h2", rabbitmq=rabbitmq),))
    monkeypatch.setattr(servers, "survey", lambda *_arguments: survey)
    stores.beat(control.store, "h2")
    control.clock.pass_(4)
    stores.beat(control.store, "h1")
    assert [agent.status for agent in status.read(control).agents] == ["running", expected]


@pytest.mark.parametrize(("postgres", "rabbitmq"), [("", "h1 h2 h3"), ("h1", "h1 h2")])
def test_no_forced_boot_if_all_hosts_run_or_a_node_works(postgres: str, rabbitmq: str) -> None:
    assert server_findings.waiting_broker(installed(postgres=postgres, rabbitmq=rabbitmq)) is None


def test_queues_that_lack_a_replica_are_named_with_the_node_to_add() -> None:
    replicas = {"a": ["n1", "n2", "n3"], "b": ["n1", "n2"], "c": ["n1", "n2", "removed"]}
    for names in (["n1", "n2", "n3"], ["n1", "n2", "n3", "n4", "n5"]):
        (finding,) = server_findings.of_replicas(replicas, names)
        assert finding.text == "no replica on n3 for 2 queues: b, c"
        assert finding.remedy.endswith("rabbitmq-queues grow n3 all")
    assert not list(server_findings.of_replicas(replicas, ["n1", "n2"]))


def test_a_member_that_refuses_the_login_is_not_left_out() -> None:
    listed = [
        Member(service=POSTGRES, host="db1", role="primary"),
        Member(service=POSTGRES, host="db2", unchecked="password authentication failed"),
        Member(service=POSTGRES, host="db3", fault=SILENT),
    ]
    summary = server_findings.describe_working(listed)
    assert summary == "Postgres on db1 (primary), db2 (not checked)"
