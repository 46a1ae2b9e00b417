"""A recovery moves a cluster from one servers' host to three, and back after the loss of two."""

import json
import shlex
import signal
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.bare_hosts.administrator import Administrator, manual, timed
from tests.bare_hosts.chat import Chat
from tests.bare_hosts.load import APP, Load
from tests.bare_hosts.machines import ADMIN, Site
from tests.bare_hosts.members import PAGE, SLOTS, await_health
from tests.support.cluster import until

HOSTS = ("h1", "h2", "h3")
RECIPE = """
version: 1
network: shop
processors:
  pay:
    source: {code: "def pay(order): return order + 1"}
    sockets: {pay: pay}
"""


def leave_call(admin: Administrator, order: int) -> str:
    """Let a call wait in RabbitMQ, and return its ID."""
    admin.run("stop", "processor", "shop/pay", "--wait")
    return admin.run("send", "shop/pay.pay", str(order)).stdout.strip()


def result_of(admin: Administrator, call: str) -> int:
    admin.run("start", "processor", "shop/pay", "--wait")
    return int(admin.run("result", call, "--wait").stdout)


def stop_and_back_up(admin: Administrator) -> None:
    """Run the commands of the manual that precede the recovery."""
    admin.run(*manual(PAGE, "flowctl agent stop")[1:])
    until(lambda: {item["status"] for item in admin.listing("agents")} == {"stopped"}, "stop")
    for beginning in ("ssh h3", "ssh h1"):
        admin.site.sh(ADMIN, shlex.join(manual(PAGE, beginning)))


def move_used_cluster(admin: Administrator, load: Load) -> None:
    """Install one host of the servers, and move it to three; results and the channel stay."""
    admin.run("host", "install", *HOSTS, "--servers", "h1", *SLOTS)
    admin.run("apply", APP, "--wait", folder=load.project)
    chat = Chat(admin)
    chat.subscribe()
    with load.running():
        pass
    with timed("from one host of the servers to three"):
        stop_and_back_up(admin)
        admin.run(*manual(PAGE, "flowctl host recover")[1:], "-y")
    await_health(admin, HOSTS)
    load.check()
    admin.run("alerts", "test")
    assert chat.lines("tests this channel")
    with load.running():
        admin.run("doctor")


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with closing(Site.for_members()) as made:
        yield made


def test_a_used_cluster_moves() -> None:
    with closing(Site.for_members()) as site:
        site.start(*HOSTS)
        admin = Administrator(site)
        move_used_cluster(admin, Load(admin))


def test_the_servers_move_to_three_hosts_and_back(site: Site, admin: Administrator) -> None:
    site.start(*HOSTS)
    admin.run("host", "install", *HOSTS, "--servers", "h1")
    (admin.home / "shop.yaml").write_text(RECIPE)
    admin.run("apply", "shop.yaml")
    call = leave_call(admin, 1)
    # One host cannot resolve another, so the members get their addresses as names.
    site.sh("h3", "grep -v h2 /etc/hosts > /tmp/hosts; cat /tmp/hosts > /etc/hosts")
    refused = admin.attempt("host", "install", *HOSTS, "--servers", *HOSTS)
    assert "only a recovery moves their data" in refused.stderr

    stop_and_back_up(admin)
    recover = (*manual(PAGE, "flowctl host recover")[1:], "-y")
    with timed("from one host of the servers to three, with an interruption"):
        killed = admin.attempt(*recover, FLOWCTL_FAILPOINT="servers.started:kill")
        assert killed.returncode == 128 + signal.SIGKILL, killed.stderr
        assert "their URLs name only h1" in admin.run(*recover).stderr
    status = json.loads(admin.run("status", "-o", "json").stdout)
    assert [item["fault"] for item in status["servers"]] == [""] * 6
    (note,) = [note for note in status["notes"] if "backup" in note]
    assert note.startswith("the backups are on h3")
    assert {item["host"] for item in status["servers"]} == set(map(site.address, HOSTS))
    replicas = site.sh("h1", "rabbitmq-queues quorum_status --vhost flowctl shop.pay.pay")
    assert (replicas.count("leader"), replicas.count("follower")) == (1, 2)
    assert result_of(admin, call) == 2

    call = leave_call(admin, 2)
    site.sh("h3", "systemctl start flowctl-backup")
    site.remove("h1", "h2")
    site.sh("h3", "systemctl disable --now patroni etcd rabbitmq-server")
    with timed("from the last member to a cluster"):
        admin.run("host", "recover", "--servers", "h3", "-y")
    assert result_of(admin, call) == 3
